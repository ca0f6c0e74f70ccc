{{- /* The operator creates the policies of the members. */ -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: druid
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "druid.selector" . | nindent 6 }}
  policyTypes:
  - Ingress
  ingress:
  {{- with .Values.networkPolicy.monitoring }}
  - from:
    {{- toYaml . | nindent 4 }}
    ports:
    - port: {{ include "druid.port" $ }}
  {{- end }}
  {{- if eq (include "druid.protects" .) "true" }}
  # Open to all sources, because a selector cannot match the API server.
  - ports:
    - port: {{ include "druid.webhookPort" . }}
  {{- end }}
{{- end }}
