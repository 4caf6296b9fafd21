apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {PGHOST: db, PGUSER: postgres, PGPASSWORD: open sesame}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{name: postgres, port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      containers:
      - name: postgres
        image: postgres:test
        ports: [{name: postgres, containerPort: 5432}]
        env:
        - name: POSTGRES_PASSWORD
          valueFrom: {secretKeyRef: {name: db, key: PGPASSWORD}}
        - {name: PGDATA, value: /var/lib/postgresql/data/pgdata}
        readinessProbe:
          exec: {command: [pg_isready, -U, postgres, -t, '60']}
          timeoutSeconds: 60
        livenessProbe:
          exec: {command: [pg_isready, -U, postgres, -t, '60']}
          initialDelaySeconds: 30
          timeoutSeconds: 60
          failureThreshold: 15
        resources:
          requests: {cpu: 100m, memory: 64Mi}
          limits: {memory: 256Mi}
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql/data}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 1Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
      - name: migrate
        image: postgres:test
        envFrom: [{secretRef: {name: db}}]
        command: [sh, -c]
        args:
        - |
          until pg_isready; do sleep 1; done
          psql --set ON_ERROR_STOP=1 <<SQL
          CREATE TABLE fruits (name text PRIMARY KEY, pieces int NOT NULL);
          INSERT INTO fruits VALUES ('apple', 12);
          SQL
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup}
spec:
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: dump
            image: postgres:test
            envFrom: [{secretRef: {name: db}}]
            command: [sh, -c, "pg_dump --inserts | tee /backups/$(date +%F).sql"]
            volumeMounts:
            - {name: backups, mountPath: /backups}
          volumes:
          - name: backups
            persistentVolumeClaim: {claimName: backups}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
# Follows every log of the namespace, except its own, as collectors do.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: collector}
spec:
  selector:
    matchLabels: {app: collector}
  template:
    metadata:
      labels: {app: collector}
    spec:
      tolerations: [{operator: Exists}]
      terminationGracePeriodSeconds: 0
      containers:
      - name: collector
        image: postgres:test
        command: [sh, -c]
        args:
        - |
          cd /var/log/containers
          while sleep 0.5; do
            for log in *_"$NAMESPACE"_*.log; do
              case "$log $followed" in '*'*|collector-*|*" $log "*) continue ;; esac
              followed="$followed $log "
              echo "following $log"
              tail -n +1 -F "$log" &
            done
          done
        env:
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        volumeMounts:
        - {name: logs, mountPath: /var/log, readOnly: true}
      volumes:
      - name: logs
        hostPath: {path: /var/log}
