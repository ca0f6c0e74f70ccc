{{- if .Values.monitoring.enabled }}
{{- range $kind, $name := dict "ServiceMonitor" "druid" "PodMonitor" "druid-members" "PrometheusRule" "druid" }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "druid.labels" $ | nindent 4 }}
    {{- with $.Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* Runbook commands name the default namespace; substitute the release's namespace. */}}
  {{- $spec := $.Files.Get (printf "files/monitoring/%s.yaml" $kind) | replace "druid-system" $.Release.Namespace }}
  {{- with $.Values.monitoring.runbookURL }}
  {{- $spec = replace "docs/runbooks/alerts.md#" (print . "#") $spec }}
  {{- end }}
  {{- /* Releases that are restricted to namespaces share a Prometheus, so each watches only its own pods. */}}
  {{- with $.Values.namespaces }}
  {{- if eq $kind "PodMonitor" }}
  {{- $spec = replace "any: true" (print "matchNames: " (toJson .)) $spec }}
  {{- end }}
  {{- $spec = replace "etcddruid_build_info)" (printf "etcddruid_build_info{namespace=%q})" $.Release.Namespace) $spec }}
  {{- end }}
  {{- $spec | nindent 2 }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: druid-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  dashboard.json: |
    {{- .Files.Get "files/monitoring/dashboard.json" | nindent 4 }}
{{- end }}
