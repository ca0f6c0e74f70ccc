# The test deploys these objects with server-side apply, and removes the lines marked `removed` after the recovery.
apiVersion: v1
kind: ConfigMap
metadata: {name: applied}
data:
  release: first
  debug: "true" # removed
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: default}
imagePullSecrets: [{name: registry}]
