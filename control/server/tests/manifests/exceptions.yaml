# Differences between our answers and those of kube-apiserver 1.34.3: JSON patches that turn recorded answers into ours.

- why: default and warning of a later release
  manifests:
    service-old-fields:
    - {op: add, path: /warnings/2, value: spec.externalIPs is deprecated and may no longer be implemented in some clusters}
    - {op: add, path: /changed/2, value: spec.externalIPs is deprecated and may no longer be implemented in some clusters}
    stateful-set-old-fields:
    - {op: add, path: /object/spec/updateStrategy/rollingUpdate/maxUnavailable, value: 1}
    horizontal-pod-autoscaler:
    - {op: add, path: /object/metadata/generation, value: 1}
- why: Kubernetes forgets these sources, which work as little as in a pod
  manifests:
    persistent-volume-flocker:
    - {op: add, path: /warnings/0, value: "spec.flocker: deprecated in v1.22, non-functional in v1.25+"}
    persistent-volume-quobyte:
    - {op: add, path: /warnings/0, value: "spec.quobyte: deprecated in v1.22, non-functional in v1.25+"}
- why: the path in Kubernetes' warning does not exist
  manifests:
    stateful-set-old-fields:
    - {op: replace, path: /warnings/8, value: 'spec.volumeClaimTemplates[0].spec.resources.requests[storage]: fractional byte value "1500m" is invalid, must be an integer'}
    - {op: replace, path: /warnings/9, value: 'spec.volumeClaimTemplates[0].spec.resources.limits[storage]: fractional byte value "2500m" is invalid, must be an integer'}
    - {op: replace, path: /changed/8, value: 'spec.volumeClaimTemplates[0].spec.resources.requests[storage]: fractional byte value "1500m" is invalid, must be an integer'}
    - {op: replace, path: /changed/9, value: 'spec.volumeClaimTemplates[0].spec.resources.limits[storage]: fractional byte value "2500m" is invalid, must be an integer'}
