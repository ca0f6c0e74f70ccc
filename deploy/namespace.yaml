---
apiVersion: v1
kind: Namespace
metadata:
  labels:
    app.kubernetes.io/name: druid
    pod-security.kubernetes.io/enforce: restricted
  name: druid-system
