# The smallest objects of each built-in kind. `status` is a merge patch of the status, and `subresources` are read, or posted
# to if they have a body. An object is named "one" unless it has metadata.
- {kind: v1/Namespace, object: {}, status: {conditions: [&condition {type: Mine, status: 'True'}]}}
- {kind: v1/ServiceAccount, object: {metadata: {name: default}, secrets: [{}], imagePullSecrets: []}, subresources: {token: {spec: {audiences: [a]}}}}
- {kind: v1/ConfigMap, object: {metadata: {name: one, labels: {}, finalizers: []}, data: {}, immutable: false}}
- {kind: v1/Secret, object: {data: {a: ''}}}
- {kind: v1/Node, object: {}, status: {conditions: [*condition], images: [{}], runtimeHandlers: [{}]}}
- {kind: v1/Event, object: {involvedObject: {namespace: default}, series: {}}}
- {kind: v1/Endpoints, object: {subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 1}]}]}}
- {kind: v1/LimitRange, object: {}}
- {kind: v1/PodTemplate, object: {template: {spec: &pod {containers: [{name: c, image: 'i:1'}]}}}}
- kind: v1/Pod
  object:
    spec:
      automountServiceAccountToken: false
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1}]}}
      volumes: [{name: a}, {name: b, projected: {}}, {name: c, ephemeral: {volumeClaimTemplate: {spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}]
      containers:
      - name: c
        image: 'i:1'
        args: []
        env: [{name: A, value: ''}, {name: B, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}]
        livenessProbe: {grpc: {port: 1}}
        lifecycle: {preStop: {sleep: {}}}
  status: {conditions: [*condition], containerStatuses: [{name: c, state: {running: {}}, lastState: {terminated: {}}}]}
  subresources: {eviction: {apiVersion: policy/v1, kind: Eviction, metadata: {name: one}, deleteOptions: {dryRun: [All]}}, resize: null, ephemeralcontainers: null}
- {kind: v1/ReplicationController, object: {spec: {replicas: 0, template: &template {metadata: {labels: {a: b}}, spec: *pod}}}, status: {conditions: [*condition]}, subresources: {scale: null}}
- {kind: v1/Service, object: {spec: {clusterIP: None}}, status: {conditions: [&full_condition {type: Mine, status: 'True', reason: R, lastTransitionTime: '2026-01-01T00:00:00Z'}]}}
- {kind: v1/Service, object: {metadata: {name: alias}, spec: {type: ExternalName, externalName: example.com}}}
- {kind: v1/PersistentVolume, object: {spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /x}}}, status: {message: ''}}
- {kind: v1/PersistentVolumeClaim, object: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, dataSource: {kind: PersistentVolumeClaim, name: a}}}, status: {conditions: [*condition]}}
- {kind: v1/ResourceQuota, object: {}, status: {used: {}}}
- {kind: apps/v1/Deployment, object: {spec: &selecting {selector: {matchLabels: {a: b}}, template: *template}}, status: {replicas: 0, conditions: [*condition]}, subresources: {scale: null}}
- {kind: apps/v1/ReplicaSet, object: {spec: *selecting}, status: {conditions: [*condition]}, subresources: {scale: null}}
- {kind: apps/v1/DaemonSet, object: {spec: *selecting}, status: {conditions: [*condition]}}
- {kind: apps/v1/StatefulSet, object: {spec: {selector: {matchLabels: {a: b}}, template: *template, ordinals: {}, volumeClaimTemplates: [{metadata: {name: a}, spec: *claim}]}}, status: {conditions: [*condition]}, subresources: {scale: null}}
- {kind: apps/v1/ControllerRevision, object: {data: {a: null, b: []}}}
- {kind: batch/v1/Job, object: {spec: &job {template: {spec: {restartPolicy: Never, containers: [{name: c, image: 'i:1'}]}}}}, status: {conditions: [*condition], uncountedTerminatedPods: {}}}
- {kind: batch/v1/CronJob, object: {spec: {schedule: '0 3 * * *', jobTemplate: {spec: *job}}}, status: {active: []}}
- {kind: autoscaling/v2/HorizontalPodAutoscaler, object: {spec: &autoscaler {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}, status: {conditions: [*condition]}}
- {kind: autoscaling/v1/HorizontalPodAutoscaler, object: {metadata: {name: older}, spec: *autoscaler}, status: {currentReplicas: 1}}
- {kind: policy/v1/PodDisruptionBudget, object: {}, status: {conditions: [*full_condition]}}
- {kind: coordination.k8s.io/v1/Lease, object: {}}
- {kind: events.k8s.io/v1/Event, object: {metadata: {name: newer}, eventTime: '2026-01-01T00:00:00.000000Z', type: Normal, action: A, reason: R, reportingController: example.com/a, reportingInstance: a, regarding: {namespace: default}}}
- {kind: discovery.k8s.io/v1/EndpointSlice, object: {addressType: IPv4, endpoints: []}}
- {kind: discovery.k8s.io/v1/EndpointSlice, object: {metadata: {name: two}, addressType: IPv4, endpoints: [{addresses: [192.0.2.1]}], ports: [{}]}}
- {kind: networking.k8s.io/v1/Ingress, object: {spec: {rules: [{}], tls: [{}]}}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1, ports: [{port: 1, protocol: TCP}]}]}}}
- {kind: networking.k8s.io/v1/IngressClass, object: {spec: {controller: example.com/a, parameters: {kind: A, name: a}}}}
- {kind: networking.k8s.io/v1/NetworkPolicy, object: {spec: {ingress: [{}], egress: []}}}
- {kind: networking.k8s.io/v1/ServiceCIDR, object: {spec: {cidrs: [10.1.0.0/16]}}, status: {conditions: [*full_condition]}}
- {kind: networking.k8s.io/v1/IPAddress, object: {metadata: {name: 192.0.2.1}, spec: {parentRef: {resource: services, name: a}}}}
- {kind: rbac.authorization.k8s.io/v1/Role, object: {rules: []}}
- {kind: rbac.authorization.k8s.io/v1/ClusterRole, object: {}}
- {kind: rbac.authorization.k8s.io/v1/RoleBinding, object: {roleRef: {kind: Role, name: a}, subjects: [{kind: ServiceAccount, name: a}]}}
- {kind: rbac.authorization.k8s.io/v1/ClusterRoleBinding, object: {roleRef: {kind: ClusterRole, name: a}, subjects: []}}
- {kind: scheduling.k8s.io/v1/PriorityClass, object: {}}
- {kind: node.k8s.io/v1/RuntimeClass, object: {handler: a, overhead: {}, scheduling: {}}}
- {kind: storage.k8s.io/v1/StorageClass, object: {provisioner: example.com/a}}
- {kind: storage.k8s.io/v1/CSIDriver, object: {}}
- {kind: storage.k8s.io/v1/CSINode, object: {}}
- {kind: storage.k8s.io/v1/CSINode, object: {metadata: {name: two}, spec: {drivers: [{name: a.example.com, nodeID: a}]}}}
- {kind: storage.k8s.io/v1/CSIStorageCapacity, object: {storageClassName: a}}
- {kind: storage.k8s.io/v1/VolumeAttachment, object: {spec: {attacher: a.example.com, nodeName: a, source: {persistentVolumeName: v}}}, status: {attachError: {}}}
- {kind: storage.k8s.io/v1/VolumeAttributesClass, object: {driverName: a.example.com, parameters: {a: b}}}
- {kind: certificates.k8s.io/v1/CertificateSigningRequest, object: {spec: {signerName: example.com/a, usages: [client auth], request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1HNENBUUF3RERFS01BZ0dBMVVFQXd3QllUQlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCSG1QYjFQODdqZVRxaitpZ043a3U5bWEwUWlyQ2N4YnA5WEVVdnBtS3VxdHh4UzEybE90UkRWeEpaNUwydkRYCklYOHNRckgzT2dJM2Vma3ptblRpT2VTZ0FEQUtCZ2dxaGtqT1BRUURBZ05KQURCR0FpRUE3UlZ1UDJxTk54ZC8Ka0NTRWMya29tRFdMNTFUc05lK1UvT0lPQVFzVkxDd0NJUUNJYUVZSUZTT2toelV6blc5RVR6SHkrd3lLVkRncApDVTJ2cTJKK0tXWFhrdz09Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=}}, status: {conditions: [{type: Failed, status: 'True'}]}}
- {kind: flowcontrol.apiserver.k8s.io/v1/PriorityLevelConfiguration, object: {spec: {type: Limited, limited: {limitResponse: {type: Reject}}}}, status: {conditions: [*condition]}}
- {kind: flowcontrol.apiserver.k8s.io/v1/FlowSchema, object: {spec: {priorityLevelConfiguration: {name: one}}}}
- {kind: resource.k8s.io/v1/DeviceClass, object: {}}
- {kind: resource.k8s.io/v1/ResourceClaim, object: {}, status: {allocation: {}}}
- {kind: resource.k8s.io/v1/ResourceClaimTemplate, object: {}}
- {kind: resource.k8s.io/v1/ResourceSlice, object: {spec: {driver: a.example.com, allNodes: true, pool: {name: a, resourceSliceCount: 1}}}}
- {kind: admissionregistration.k8s.io/v1/ValidatingWebhookConfiguration, object: {webhooks: &webhooks [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {namespace: a, name: a}}}]}}
- {kind: admissionregistration.k8s.io/v1/MutatingWebhookConfiguration, object: {webhooks: *webhooks}}
- kind: admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy
  object: {spec: {matchConstraints: {resourceRules: [{apiGroups: [a], apiVersions: [v1], resources: [a], operations: [CREATE]}]}, validations: [{expression: 'true'}]}}
  status: {typeChecking: {}}
- {kind: admissionregistration.k8s.io/v1/ValidatingAdmissionPolicyBinding, object: {spec: {policyName: a, validationActions: [Deny], matchResources: {}}}}
- {kind: apiregistration.k8s.io/v1/APIService, object: {metadata: {name: v1.a.example.com}, spec: {group: a.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 100}}}
- kind: apiextensions.k8s.io/v1/CustomResourceDefinition
  object:
    metadata: {name: ships.example.com}
    spec:
      group: example.com
      scope: Cluster
      names: {plural: ships, kind: Ship}
      versions:
      - {name: v1, storage: true, subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, required: [], properties: {a: {type: array, nullable: false, items: {type: string}}}}}}
- {kind: authentication.k8s.io/v1/TokenReview, object: {metadata: {}, spec: {token: a}}}
- {kind: authentication.k8s.io/v1/SelfSubjectReview, object: {metadata: {}}}
- {kind: authorization.k8s.io/v1/SubjectAccessReview, object: {metadata: {}, spec: {user: a, resourceAttributes: {}}}}
- {kind: authorization.k8s.io/v1/LocalSubjectAccessReview, object: {metadata: {}, spec: {user: a, resourceAttributes: {namespace: default}}}}
- {kind: authorization.k8s.io/v1/SelfSubjectAccessReview, object: {metadata: {}, spec: {resourceAttributes: {}}}}
- {kind: authorization.k8s.io/v1/SelfSubjectRulesReview, object: {metadata: {}, spec: {namespace: default}}}
