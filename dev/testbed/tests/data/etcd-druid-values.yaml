# The default values of etcd-druid's v0.37 chart, restated for this test.
image:
  repository: europe-docker.pkg.dev/gardener-project/public/gardener/etcd-druid
  tag: v0.37.1
  imagePullPolicy: IfNotPresent
replicas: 1
resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { cpu: 300m, memory: 512Mi }
nodeSelector: {}
affinity: {}
tolerations: []
topologySpreadConstraints: []
featureGates: {}
serviceAccount:
  name: etcd-druid
webhookPKI:
  caPath: webhook-pki/ca.crt
  serverCertPath: webhook-pki/server.crt
  serverKeyPath: webhook-pki/server.key
enabledOperatorConfig: true
operatorConfig:
  clientConnection:
    qps: 100
    burst: 150
    contentType: ""
    acceptContentType: ""
  leaderElection:
    enabled: false
    leaseDuration: 15s
    renewDeadline: 10s
    retryPeriod: 2s
    resourceLock: leases
    resourceName: druid-leader-election
  server:
    webhooks: { bindAddress: "", port: 9443, serverCertDir: /etc/webhook-server-tls }
    metrics: { bindAddress: "", port: 8080 }
  controllers:
    etcd:
      concurrentSyncs: 3
      enableEtcdSpecAutoReconcile: false
      disableEtcdServiceAccountAutomount: false
      etcdStatusSyncPeriod: 15s
      etcdMember: { notReadyThreshold: 5m, unknownThreshold: 1m }
    compaction:
      enabled: true
      concurrentSyncs: 3
      eventsThreshold: 1000000
      triggerFullSnapshotThreshold: 3000000
      activeDeadlineDuration: 3h
      metricsScrapeWaitDuration: 0s
    etcdCopyBackupsTask: { enabled: true, concurrentSyncs: 3 }
    secret: { concurrentSyncs: 10 }
    etcdOpsTask: { concurrentSyncs: 3, requeueInterval: 15s }
  webhooks:
    etcdComponentProtection:
      enabled: false
      exemptServiceAccounts:
      - system:serviceaccount:kube-system:generic-garbage-collector
  logConfiguration:
    logLevel: info
    logFormat: json
controllerManager:
  server: { webhook: { port: 9443 } }
controllers:
  etcd: { workers: 3 }
webhooks:
  etcdComponentProtection: { enabled: false }
