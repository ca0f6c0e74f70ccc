# Selects druid's images for all members and Jobs, for etcd 3.4 to 3.7.
#
#   memberImages:
#     repository: registry.example/druid  # has a tag etcd-VERSION for each version in files/etcd-versions.txt
#     tagSuffix: -r2                      # optional; selects tags such as etcd-3.5.27-r2
#
# A released chart names its own images by digest, and `repository` selects a mirror of them. They are its default,
# unless image.repository is set, or imageVectorOverwrite does more than add etcd versions. Otherwise, and with
# `repository: ""`, members use etcd-druid's images, which support neither upgrades nor recovery. An upgrade is refused
# if a default would replace the images.
memberImages: {}

# The operator's image. Default: the image of memberImages, or of the release, with etcd 3.5.37.
image:
  # repository: registry.example/druid
  # tag: etcd-3.5.37
  imagePullPolicy: IfNotPresent

# Registry credentials, as in any pod: `[{ name: regcred }]`. Members and Jobs use Secrets of the same names in
# their own namespaces, unless operatorConfig.imagePullSecrets is set.
imagePullSecrets: []

# The number of operator replicas. One is active and the others are on standby. More than one replica requires
# operatorConfig.leaderElection.enabled and adds a PodDisruptionBudget.
replicas: 1

# Resource requests and limits of the operator's container.
resources:
  limits:
    memory: 256Mi
  requests:
    cpu: 50m
    memory: 64Mi

# Scheduling constraints of the operator's pods.
nodeSelector: {}
affinity: {}
tolerations: []
topologySpreadConstraints: []

# The PriorityClass of the operator's pods.
priorityClassName: ""

# Annotations and additional labels of the operator's pods.
podAnnotations: {}
podLabels: {}

# The operator's service account. The chart creates it and grants it the RBAC permissions in files/rules.yaml.
serviceAccount:
  name: druid
  annotations: {}

# Lets the built-in ClusterRole `view` read Etcds and their tasks, and lets `edit` and `admin` also write them.
aggregateRoles: true

# Restricts the operator to these namespaces, with a Role in each. The namespaces must exist. Default: all namespaces,
# with a ClusterRole.
namespaces: []

# NetworkPolicies that restrict ingress to the operator and to the members of every Etcd. The operator, and the members
# and Jobs in an Etcd's namespace, can reach all ports. List other peers here, in the format of a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  clients: [{ podSelector: {} }]  # etcd clients. Default: all pods in the Etcd's namespace
  monitoring: []  # Prometheus, and the API server for `kubectl druid`; they reach the ports that serve metrics

# Feature gates, which override operatorConfig.featureGates. `UpgradeEtcdVersion: true` upgrades all Etcds from etcd
# 3.4.34 to 3.5.27, and `false` rolls them back. If the gate is unset, each Etcd keeps its current version, and a new Etcd
# gets the latest patch of 3.5.
featureGates: {}

# Overrides or adds single member images. Each entry has a name, and either ref or repository and tag. It replaces the
# entry of the same name that memberImages.repository selects. An entry etcd-wrapper-VERSION adds an etcd version, and
# keeps the images of a released chart.
#
#   imageVectorOverwrite:
#     images:
#     - { name: etcd-wrapper-3.5.35, ref: "registry.example/druid:etcd-3.5.35" }
imageVectorOverwrite: {}

# Installs alerts, a ServiceMonitor, a PodMonitor and a Grafana dashboard. Requires the Prometheus operator's CRDs
# (monitoring.coreos.com/v1). Grafana's dashboard sidecar loads the dashboard.
monitoring:
  enabled: false
  labels: {}  # labels by which your Prometheus selects monitors and rules
  runbookURL: ""  # the URL of docs/runbooks/alerts.md in your repository or on your site, for the annotation runbook_url

# The operator's configuration file (etcd-druid's OperatorConfiguration), without apiVersion and kind. Changing it
# restarts the operator.
# Four settings have secure defaults unless you set them. `localStores: {}` and `sidecars: {}` omit those of a section:
# - controllers.etcd.secureDefaults, with which a new Etcd gets managed TLS and never starts empty by itself: true
# - localStores.hostPaths, the node directories that Local stores may use: /etc/gardener/local-backupbuckets
# - localStores.isolateNamespaces, which reserves each of those stores for one namespace: true
# - sidecars.requireClientCertificate: true
operatorConfig:
  clientConnection:
    qps: -1  # no client-side rate limit; relies on API Priority and Fairness
  leaderElection:
    enabled: true
  server:
    metrics:
      port: 8080
  controllers:
    etcd:
      enableEtcdSpecAutoReconcile: true
      backupVerificationSchedule: ""  # restore tests for all Etcds, such as "0 3 * * *"; see docs/guides/restore-tests.md
    compaction:
      enabled: true  # a Job merges delta snapshots into a full snapshot after 1,000,000 events
    etcdCopyBackupsTask:
      enabled: true
  webhooks:
    etcdComponentProtection:
      enabled: false  # if true, only the operator and exempt accounts can change the resources of an Etcd
      exemptServiceAccounts:
      - system:serviceaccount:kube-system:generic-garbage-collector
  # See featureGates above.
  featureGates: {}
  logging:
    logLevel: info
    logFormat: json
