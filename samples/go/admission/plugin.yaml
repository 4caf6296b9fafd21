apiVersion: bireme.dev/v1
kind: Plugin
metadata:
  name: go-admission
spec:
  artifact: 127.0.0.1:5000/go-admission:v1
  settings: {label: team}
  admission:
    matchConstraints:
      # Namespaces opt in: kubectl label namespace NAME go-admission=enabled
      namespaceSelector:
        matchLabels: {go-admission: enabled}
      # The control plane creates this ConfigMap in every namespace, and pods cannot start without it.
      excludeResourceRules:
      - {apiGroups: [""], apiVersions: ["*"], resources: [configmaps], resourceNames: [kube-root-ca.crt], operations: ["*"]}
      resourceRules:
      - {apiGroups: [""], apiVersions: ["*"], resources: [configmaps], operations: [CREATE, UPDATE]}
