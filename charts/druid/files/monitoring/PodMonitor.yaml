# Scrapes etcd and the sidecar without TLS. An Etcd with TLS needs its own PodMonitor in the namespace of its Secret,
# with the same relabelings. Both containers have a port named `server`, so each endpoint keeps one container.
namespaceSelector:
  any: true
podMetricsEndpoints:
- interval: 30s
  path: /metrics
  port: client
  relabelings:
  - action: keep
    regex: etcd
    sourceLabels:
    - __meta_kubernetes_pod_container_name
  - sourceLabels:
    - __meta_kubernetes_namespace
    targetLabel: etcd_namespace
  - sourceLabels:
    - __meta_kubernetes_pod_label_app_kubernetes_io_part_of
    targetLabel: etcd
- interval: 30s
  path: /metrics
  port: server
  relabelings:
  - action: keep
    regex: backup-restore
    sourceLabels:
    - __meta_kubernetes_pod_container_name
  - sourceLabels:
    - __meta_kubernetes_namespace
    targetLabel: etcd_namespace
  - sourceLabels:
    - __meta_kubernetes_pod_label_app_kubernetes_io_part_of
    targetLabel: etcd
selector:
  matchLabels:
    app.kubernetes.io/component: etcd-statefulset
    app.kubernetes.io/managed-by: etcd-druid
