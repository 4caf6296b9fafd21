apiVersion: bireme.dev/v1
kind: Plugin
metadata:
  name: go-scheduler
spec:
  artifact: 127.0.0.1:5000/go-scheduler:v1
  settings: {label: rating}
  # With the default, Fail, no pod is scheduled while the plugin is broken or cannot be pulled.
  failurePolicy: Ignore
  scheduling:
    weight: 10
