{{- /* Only the rule for CRDs requires cluster scope. */ -}}
{{- $clusterScoped := list -}}
{{- $namespaced := list -}}
{{- range .Files.Get "files/rules.yaml" | fromYamlArray -}}
{{- if has "apiextensions.k8s.io" .apiGroups -}}
{{- $clusterScoped = append $clusterScoped . -}}
{{- else -}}
{{- $namespaced = append $namespaced . -}}
{{- end -}}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Values.serviceAccount.name | quote }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "druid.clusterRole" . }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
rules:
{{ .Values.namespaces | empty | ternary (.Files.Get "files/rules.yaml" | trim) (toYaml $clusterScoped) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "druid.clusterRole" . }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "druid.clusterRole" . }}
subjects:
- kind: ServiceAccount
  name: {{ .Values.serviceAccount.name | quote }}
  namespace: {{ .Release.Namespace }}
{{- if .Values.namespaces }}
{{- $leader := list (dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") "verbs" (list "create" "get" "update")) }}
{{- $roles := list (dict "name" "druid-leader" "namespace" .Release.Namespace "rules" $leader) }}
{{- range .Values.namespaces }}
{{- $roles = append $roles (dict "name" "druid-operator" "namespace" . "rules" $namespaced) }}
{{- end }}
{{- range $roles }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .name }}
  namespace: {{ .namespace }}
  labels:
    {{- include "druid.labels" $ | nindent 4 }}
rules:
{{ toYaml .rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .name }}
  namespace: {{ .namespace }}
  labels:
    {{- include "druid.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ .name }}
subjects:
- kind: ServiceAccount
  name: {{ $.Values.serviceAccount.name | quote }}
  namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
{{- if .Values.aggregateRoles }}
{{- $suffix := include "druid.clusterRole" . | trimPrefix "druid-operator" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: druid-view{{ $suffix }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
- apiGroups: [druid.gardener.cloud]
  resources: [etcdcopybackupstasks, etcdopstasks, etcds]
  verbs: [get, list, watch]
- apiGroups: [druid.gardener.cloud]
  resources: [etcds/scale]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: druid-edit{{ $suffix }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
# Writing these resources equals creating pods, which both roles allow. The operator acts on the status, so only the
# operator may write it.
- apiGroups: [druid.gardener.cloud]
  resources: [etcdcopybackupstasks, etcdopstasks, etcds]
  verbs: [create, delete, deletecollection, patch, update]
- apiGroups: [druid.gardener.cloud]
  resources: [etcds/scale]
  verbs: [patch, update]
{{- end }}
