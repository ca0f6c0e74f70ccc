apiVersion: kustomize.config.k8s.io/v1alpha1
# The generated name contains a hash, so changing images.yaml restarts the operator.
configMapGenerator:
- files:
  - images.yaml
  name: druid-images
  namespace: druid-system
kind: Component
patches:
- path: operator.yaml
