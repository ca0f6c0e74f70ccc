# RBAC permissions of the operator. They include the permissions that it grants to members, because Kubernetes
# prevents an account from granting permissions that it does not hold.

# The etcd configuration of each Etcd.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [create, delete, get, list, patch, update, watch]

# The operator records its own Events and reads the Events of PVCs, StatefulSets and Jobs.
- apiGroups: [""]
  resources: [events]
  verbs: [create, list, patch]

# Quorum recovery deletes a member's PVC if the task requests new volumes. Volume expansion patches the PVC.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [delete, get, list, patch, watch]

# A member is restarted by deleting its pod, or by patching the pod if only its images changed.
- apiGroups: [""]
  resources: [pods]
  verbs: [delete, get, list, patch, watch]

# Secrets that an Etcd references get a finalizer. Only `spec.tls.managed` creates Secrets and changes their data.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create, get, list, patch, watch]

# The ServiceAccount of each Etcd's members.
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [create, delete, get, list, patch, update, watch]

# The client and peer Services of each Etcd.
- apiGroups: [""]
  resources: [services]
  verbs: [create, delete, get, list, patch, update, watch]

# Shows whether a pod differs from the current revision only in its images.
- apiGroups: [apps]
  resources: [controllerrevisions]
  verbs: [get]

# The StatefulSet of each Etcd.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [create, delete, get, list, patch, update, watch]

# Jobs that process backups, such as snapshot compaction and backup copies.
- apiGroups: [batch]
  resources: [jobs]
  verbs: [create, delete, get, list, patch, update, watch]

# Member and snapshot Leases, leader election, and the owners of host paths.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create, delete, get, list, patch, update, watch]

# Shows which members receive traffic from a Service.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]

# Users create EtcdCopyBackupsTasks; the operator runs them.
- apiGroups: [druid.gardener.cloud]
  resources: [etcdcopybackupstasks]
  verbs: [get, list, patch, update, watch]
- apiGroups: [druid.gardener.cloud]
  resources: [etcdcopybackupstasks/finalizers]
  verbs: [update]
- apiGroups: [druid.gardener.cloud]
  resources: [etcdcopybackupstasks/status]
  verbs: [get, patch, update]

# The operator also creates EtcdOpsTasks itself, such as the snapshot before an upgrade.
- apiGroups: [druid.gardener.cloud]
  resources: [etcdopstasks]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [druid.gardener.cloud]
  resources: [etcdopstasks/finalizers]
  verbs: [update]
- apiGroups: [druid.gardener.cloud]
  resources: [etcdopstasks/status]
  verbs: [get, patch, update]

# The user owns the spec of an Etcd. The operator changes only the finalizer, annotations and status.
- apiGroups: [druid.gardener.cloud]
  resources: [etcds]
  verbs: [get, list, patch, update, watch]
- apiGroups: [druid.gardener.cloud]
  resources: [etcds/finalizers]
  verbs: [update]
- apiGroups: [druid.gardener.cloud]
  resources: [etcds/status]
  verbs: [get, patch, update]

# Earlier operator versions record Events in this group. Without the rule, an image rollback would lose them.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]

# The NetworkPolicy of each Etcd, which the operator creates with `networkPolicy.enabled`, and otherwise deletes.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [create, delete, get, list, patch, watch]

# The PodDisruptionBudget of each Etcd.
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [create, delete, get, list, patch, update, watch]

# The Role and RoleBinding of each Etcd's members.
- apiGroups: [rbac.authorization.k8s.io]
  resources: [rolebindings]
  verbs: [create, delete, get, list, patch, update, watch]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles]
  verbs: [create, delete, get, list, patch, update, watch]

# The operator checks the installed CRDs. This is the only rule that requires cluster scope.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames:
  - etcds.druid.gardener.cloud
  - etcdopstasks.druid.gardener.cloud
  - etcdcopybackupstasks.druid.gardener.cloud
  verbs: [get]
