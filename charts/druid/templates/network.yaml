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
{{- range .Values.namespaces }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: druid-members
  namespace: {{ . }}
  labels:
    {{- include "druid.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/managed-by: etcd-druid
      app.kubernetes.io/component: etcd-statefulset
  policyTypes:
  - Ingress
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/managed-by: etcd-druid
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: {{ $.Release.Namespace }}
      podSelector:
        matchLabels:
          {{- include "druid.selector" $ | nindent 10 }}
    {{- with $.Values.networkPolicy.monitoring }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $.Values.networkPolicy.clients }}
  - from:
    {{- toYaml . | nindent 4 }}
    ports:
    - port: client
  {{- end }}
{{- end }}
{{- end }}
