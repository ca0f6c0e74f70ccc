# The image of the operator. What `cargo xtask image` or the Containerfile makes, pushed to a registry of
# yours.
image:
  repository: druid.local/druid
  tag: etcd-3.5.27
  imagePullPolicy: IfNotPresent

# Registry credentials, as in any pod: `[{ name: regcred }]`. Members and Jobs use Secrets of the same names in
# their own namespaces, unless operatorConfig.imagePullSecrets is set.
imagePullSecrets: []

# How many operators there are. One works, the others are ready to: more than one needs
# operatorConfig.leaderElection.enabled, and gets a PodDisruptionBudget.
replicas: 1

# What the container of the operator may use.
resources:
  limits:
    memory: 256Mi
  requests:
    cpu: 50m
    memory: 64Mi

# On which nodes the operator runs, as in any pod.
nodeSelector: {}
affinity: {}
tolerations: []
topologySpreadConstraints: []

# Annotations of the operator's pods.
podAnnotations: {}

# The account of the operator. The chart makes it, with the rights that the operator needs.
serviceAccount:
  name: druid

# The namespaces whose Etcds the operator works on, and has rights in: a Role in each of them, which have to
# be there. None named: all Etcds, with a ClusterRole.
namespaces: []

# NetworkPolicies that say who may talk to the operator, and to the members of Etcds in `namespaces`: members,
# Jobs and the operator to all of a member, others only if they are listed here, as in `from` of a NetworkPolicy.
networkPolicy:
  enabled: false
  clients: [{ podSelector: {} }]  # who may talk to etcd: all pods in the namespace of the Etcd
  monitoring: []  # who may read numbers, and get to sidecars as `kubectl druid` does through the API server

# Feature gates by name, in place of those in operatorConfig.featureGates: `UpgradeEtcdVersion: true`
# takes all Etcds from etcd 3.4.34 to 3.5.27, `false` back. Not named, each keeps the release that it runs.
featureGates: {}

# Images in place of those that are built in: a list of name, and ref or repository and tag. Those that are
# built in are etcd-druid's, whose sidecar verifies no snapshot for an upgrade and knows no recovery. With
# `druid` from a registry of yours, in every place:
#
#   imageVectorOverwrite:
#     images:
#     - { name: etcd-wrapper, ref: "registry.example/druid:etcd-3.4.34", etcdVersion: 3.4.34 }
#     - { name: etcd-wrapper-next, ref: "registry.example/druid:etcd-3.5.27", etcdVersion: 3.5.27 }
#     - { name: etcd-backup-restore, ref: "registry.example/druid:etcd-3.4.34", etcdVersion: 3.4.34 }
#     - { name: etcd-backup-restore-next, ref: "registry.example/druid:etcd-3.5.27", etcdVersion: 3.5.27 }
#     - { name: alpine, ref: "registry.example/druid:etcd-3.5.27", etcdVersion: 3.5.27 }
imageVectorOverwrite: {}

# Alerts, a dashboard, and where Prometheus reads numbers: for clusters with the Prometheus operator, whose
# kinds (monitoring.coreos.com/v1) have to be there, and with Grafana's sidecar for dashboards.
monitoring:
  enabled: false
  labels: {}  # what your Prometheus selects monitors and rules by

# The operator's configuration file, without apiVersion and kind: the fields of etcd-druid's
# OperatorConfiguration. A change of it restarts the operator. Two are safe in a new installation, and as they were
# in one from before there were such: `localStores.hostPaths`, the directories of nodes that Local stores may be in
# (/etc/gardener/local-backupbuckets, or any), and `sidecars.requireClientCertificate` (true, or false).
operatorConfig:
  clientConnection:
    qps: -1  # no limit of ours: the API server is fair to everybody by itself
  leaderElection:
    enabled: true
  server:
    metrics:
      port: 8080
  controllers:
    etcd:
      enableEtcdSpecAutoReconcile: true
    compaction:
      enabled: true  # one snapshot of many, by a Job, after 1,000,000 events
    etcdCopyBackupsTask:
      enabled: true
  webhooks:
    etcdComponentProtection:
      enabled: false  # true: nobody else changes what belongs to an Etcd
      exemptServiceAccounts:
      - system:serviceaccount:kube-system:generic-garbage-collector
  # UpgradeEtcdVersion: true takes all Etcds from etcd 3.4.34 to 3.5.27, false back. Not named, each keeps the
  # release that it runs.
  featureGates: {}
  logging:
    logLevel: info
    logFormat: json
