apiVersion: v1
kind: ConfigMap
metadata:
  name: druid-config
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
data:
  # See operatorConfig in charts/druid/values.yaml, and docs/reference/configuration.md.
  config.yaml: |
    {{- include "druid.config" . | nindent 4 }}
{{- with include "druid.imageVector" . }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: druid-images
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "druid.labels" $ | nindent 4 }}
  {{- with include "druid.memberRepository" $ }}
  annotations:
    druid.gardener.cloud/member-images: {{ quote . }}
  {{- end }}
data:
  images.yaml: |
    {{- . | nindent 4 }}
{{- end }}
