apiVersion: apps/v1
kind: Deployment
metadata:
  name: chat
spec:
  # Each replica would be a chat room of its own.
  replicas: 1
  selector:
    matchLabels: {app: chat}
  template:
    metadata:
      labels: {app: chat}
    spec:
      containers:
      - name: server
        image: websocket:v1
        # A Wasm program may listen on its declared ports. It needs no other grant.
        ports:
        - containerPort: 8080
        readinessProbe:
          tcpSocket: {port: 8080}
          periodSeconds: 2
        resources:
          limits: {memory: 128Mi}
---
apiVersion: v1
kind: Service
metadata:
  name: chat
spec:
  selector: {app: chat}
  ports:
  - {port: 80, targetPort: 8080}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: chat
spec:
  rules:
  - host: chat.localhost
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: chat, port: {number: 80}}}}
