apiVersion: kustomize.config.k8s.io/v1alpha1
configMapGenerator:
- files:
  - dashboard.json
  name: druid-dashboard
  namespace: druid-system
  options:
    disableNameSuffixHash: true
    labels:
      # Grafana's dashboard sidecar selects ConfigMaps by this label.
      grafana_dashboard: "1"
kind: Component
resources:
- monitors.yaml
- rules.yaml
