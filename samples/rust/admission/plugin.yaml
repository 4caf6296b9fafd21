apiVersion: bireme.dev/v1
kind: Plugin
metadata:
  name: rust-admission
spec:
  artifact: 127.0.0.1:5000/rust-admission:v1
  settings: {label: team}
  admission:
    matchConstraints:
      # Namespaces opt in: kubectl label namespace NAME rust-admission=enabled
      namespaceSelector:
        matchLabels: {rust-admission: enabled}
      # The control plane creates this ConfigMap in every namespace, and pods cannot start without it.
      excludeResourceRules:
      - {apiGroups: [""], apiVersions: ["*"], resources: [configmaps], resourceNames: [kube-root-ca.crt], operations: ["*"]}
      resourceRules:
      - {apiGroups: [""], apiVersions: ["*"], resources: [configmaps], operations: [CREATE, UPDATE]}
