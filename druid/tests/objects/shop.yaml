# The content of the namespace that the test deletes and recovers.
apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, labels: {app: web}}
  spec:
    selector: &selector {matchLabels: {app: web}}
    strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 50%}}
    template: &template
      metadata: {labels: {app: web}}
      spec:
        automountServiceAccountToken: false
        securityContext: {runAsUser: 0, supplementalGroups: [0, 7]}
        volumes: [{name: a, emptyDir: {}}, {name: b, configMap: {name: settings, optional: false}}]
        containers: &containers
        - {name: a, image: a, args: [""], readinessProbe: {httpGet: {port: http}}, resources: {limits: {cpu: 100m}}}
- {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: 0, selector: *selector, template: *template}}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent}, spec: {selector: *selector, template: *template}}
- {apiVersion: v1, kind: ReplicationController, metadata: {name: old}, spec: {replicas: 0, selector: {a: b}, template: {metadata: {labels: {a: b}}, spec: {containers: *containers}}}}
- {apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: &job {backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: *containers}}}}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: "@yearly", suspend: true, jobTemplate: {spec: *job}}}
- {apiVersion: v1, kind: Pod, metadata: {name: bare}, spec: {containers: *containers}}
- {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80}]}}
- {apiVersion: v1, kind: Service, metadata: {name: fixed}, spec: {type: NodePort, ports: [{name: a, port: 80, nodePort: 30001}, {name: b, port: 81}]}}
- {apiVersion: v1, kind: Service, metadata: {name: external}, spec: {clusterIP: None}}
- {apiVersion: v1, kind: Endpoints, metadata: {name: external}, subsets: [{addresses: [{ip: 192.0.2.1}]}]}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
- {apiVersion: v1, kind: Secret, metadata: {name: token, annotations: {kubernetes.io/service-account.name: web}}, type: kubernetes.io/service-account-token}
- {apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {password: swordfish, empty: ""}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {color: blue, url: "postgres://a:b@c/d"}, binaryData: {a: /wA=}}
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: web}, rules: [{apiGroups: [""], resources: [pods], verbs: ["*"]}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: web}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: web}, subjects: [{kind: ServiceAccount, name: web}]}
- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {podSelector: {}, ingress: [{}]}}
- {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 0, selector: {}}}
- {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: db}, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}}}
- {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: web}, spec: {renewTime: "2026-01-02T03:04:05.678000Z"}}
- {apiVersion: v1, kind: LimitRange, metadata: {name: a}, spec: {limits: [{type: Container, max: {cpu: "1"}}]}}
- {apiVersion: v1, kind: ResourceQuota, metadata: {name: a}, spec: {hard: {services: "9"}}}
