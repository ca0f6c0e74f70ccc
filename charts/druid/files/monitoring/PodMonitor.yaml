# Both containers have a port named `server`, so each endpoint keeps one container. Each Etcd has its own CA, so
# Prometheus does not verify the sidecars' certificates. It sends no credentials.
namespaceSelector:
  any: true
podMetricsEndpoints:
# etcd without TLS
- interval: 30s
  path: /metrics
  port: client
  relabelings:
  - { action: keep, regex: etcd, sourceLabels: [__meta_kubernetes_pod_container_name] }
  - { action: drop, regex: https, sourceLabels: [__meta_kubernetes_pod_annotation_druid_gardener_cloud_etcd_scheme] }
  - { sourceLabels: [__meta_kubernetes_namespace], targetLabel: etcd_namespace }
  - { sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_part_of], targetLabel: etcd }
# The sidecar
- interval: 30s
  path: /metrics
  port: server
  tlsConfig: { insecureSkipVerify: true }
  relabelings:
  - { action: keep, regex: backup-restore, sourceLabels: [__meta_kubernetes_pod_container_name] }
  - { regex: (https), sourceLabels: [__meta_kubernetes_pod_annotation_druid_gardener_cloud_sidecar_scheme], targetLabel: __scheme__ }
  - { sourceLabels: [__meta_kubernetes_namespace], targetLabel: etcd_namespace }
  - { sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_part_of], targetLabel: etcd }
# etcd with TLS, through the sidecar
- interval: 30s
  path: /member/metrics
  port: server
  tlsConfig: { insecureSkipVerify: true }
  relabelings:
  - { action: keep, regex: backup-restore, sourceLabels: [__meta_kubernetes_pod_container_name] }
  - { action: keep, regex: https, sourceLabels: [__meta_kubernetes_pod_annotation_druid_gardener_cloud_etcd_scheme] }
  - { regex: (https), sourceLabels: [__meta_kubernetes_pod_annotation_druid_gardener_cloud_sidecar_scheme], targetLabel: __scheme__ }
  - { replacement: etcd, targetLabel: container }
  - { sourceLabels: [__meta_kubernetes_namespace], targetLabel: etcd_namespace }
  - { sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_part_of], targetLabel: etcd }
selector:
  matchLabels:
    app.kubernetes.io/component: etcd-statefulset
    app.kubernetes.io/managed-by: etcd-druid
