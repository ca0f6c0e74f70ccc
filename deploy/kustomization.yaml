apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# webhook.yaml is optional and applied separately. See docs/guides/security.md.
resources:
- namespace.yaml
- crds.yaml
- access.yaml
- config.yaml
- operator.yaml
