# The API: a Spin application. Its replicas share the default key-value store and database.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jobs
spec:
  replicas: 2
  selector:
    matchLabels: {app: jobs}
  template:
    metadata:
      labels: {app: jobs}
    spec:
      containers:
      - name: api
        image: registry.example.com/me/jobs:v1
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /.well-known/spin/health, port: http}
---
apiVersion: v1
kind: Service
metadata:
  name: jobs
spec:
  selector: {app: jobs}
  ports:
  - {name: http, port: 80, targetPort: http}
---
# The worker: a Linux container. Any program that speaks HTTP can take its place.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jobs-worker
spec:
  selector:
    matchLabels: {app: jobs-worker}
  template:
    metadata:
      labels: {app: jobs-worker}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: worker
        image: busybox:1.37
        command:
        - sh
        - -c
        - |
          set -o pipefail
          while true; do
            job=$(wget -qO- --post-data=x http://jobs/claims)
            if [ -n "$job" ] && checksum=$(wget -qO- "http://jobs/jobs/$job/text" | sha256sum | cut -d ' ' -f 1); then
              wget -qO- --post-data="$checksum" "http://jobs/jobs/$job/result" && echo "finished job $job"
            else
              sleep 1
            fi
          done
