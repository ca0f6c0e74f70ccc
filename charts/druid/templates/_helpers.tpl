{{/* Labels of every object. */}}
{{- define "druid.labels" -}}
{{ include "druid.selector" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* Pod labels. They must not change, because a Deployment's selector is immutable. */}}
{{- define "druid.selector" -}}
app.kubernetes.io/name: druid
{{- end }}

{{/* The operator's configuration file. */}}
{{- define "druid.config" -}}
{{- $config := deepCopy (.Values.operatorConfig | default dict) -}}
{{- $_ := set $config "apiVersion" "config.druid.gardener.cloud/v1alpha1" -}}
{{- $_ := set $config "kind" "OperatorConfiguration" -}}
{{- if and .Values.imagePullSecrets (not (hasKey $config "imagePullSecrets")) -}}
{{- $_ := set $config "imagePullSecrets" .Values.imagePullSecrets -}}
{{- end -}}
{{- with .Values.featureGates -}}
{{- $gates := $config.featureGates | default dict -}}
{{- /* `merge` would treat `false` as unset. */ -}}
{{- range $gate, $on := . -}}
{{- $_ := set $gates $gate $on -}}
{{- end -}}
{{- $_ := set $config "featureGates" $gates -}}
{{- end -}}
{{- with dig "etcdComponentProtection" nil ($config.webhooks | default dict) -}}
{{- if not (or .serviceAccountInfo .reconcilerServiceAccountFQDN) -}}
{{- $_ := set . "serviceAccountInfo" (dict "name" $.Values.serviceAccount.name "namespace" $.Release.Namespace) -}}
{{- end -}}
{{- end -}}
{{- $_ := set $config "networkPolicy" (include "druid.memberPolicy" . | fromJson) -}}
{{- /* This default is not in values.yaml, which `helm upgrade --reuse-values` ignores. It affects only new Etcds. */ -}}
{{- $controllers := $config.controllers | default dict -}}
{{- $etcd := $controllers.etcd | default dict -}}
{{- if not (hasKey $etcd "secureDefaults") -}}
{{- $_ := set $etcd "secureDefaults" true -}}
{{- $_ := set $controllers "etcd" $etcd -}}
{{- $_ := set $config "controllers" $controllers -}}
{{- end -}}
{{- /* These secure defaults are not applied to a section that is set to `{}`. */ -}}
{{- $defaults := dict
  "localStores" (dict "hostPaths" (list "/etc/gardener/local-backupbuckets") "isolateNamespaces" true)
  "sidecars" (dict "requireClientCertificate" true)
-}}
{{- range $name, $fields := $defaults -}}
{{- $section := get $config $name | default dict -}}
{{- $optsOut := and (hasKey $config $name) (not $section) -}}
{{- range $field, $value := $fields -}}
{{- if and (not $optsOut) (not (hasKey $section $field)) -}}
{{- $_ := set $section $field $value -}}
{{- $_ := set $config $name $section -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $config -}}
{{- end }}

{{/* The section `networkPolicy` of the operator's configuration, as JSON. */}}
{{- define "druid.memberPolicy" -}}
{{- $policy := dict "enabled" false -}}
{{- if .Values.networkPolicy.enabled -}}
{{- $operator := dict
  "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" .Release.Namespace))
  "podSelector" (dict "matchLabels" (include "druid.selector" . | fromYaml))
-}}
{{- $policy = dict
  "enabled" true
  "operator" (list $operator)
  "clients" (.Values.networkPolicy.clients | default list)
  "monitoring" (.Values.networkPolicy.monitoring | default list)
-}}
{{- end -}}
{{- toJson $policy -}}
{{- end }}

{{/* The ClusterRole's name. Each release that is restricted to namespaces has its own ClusterRole. */}}
{{- define "druid.clusterRole" -}}
druid-operator{{ with .Values.namespaces }}-{{ $.Release.Namespace }}{{ end }}
{{- end }}

{{/* `true` if the component protection webhook is enabled. */}}
{{- define "druid.protects" -}}
{{- $webhooks := (.Values.operatorConfig | default dict).webhooks | default dict -}}
{{- with ($webhooks.etcdComponentProtection | default dict).enabled }}true{{ end -}}
{{- end }}

{{/* The port of the webhook. */}}
{{- define "druid.webhookPort" -}}
{{- $server := (.Values.operatorConfig | default dict).server | default dict -}}
{{- ($server.webhooks | default dict).port | default 9443 -}}
{{- end }}

{{/* `true` if leader election is enabled. */}}
{{- define "druid.elected" -}}
{{- with dig "leaderElection" "enabled" false (.Values.operatorConfig | default dict) }}true{{ end -}}
{{- end }}

{{/* The port for health checks and metrics. */}}
{{- define "druid.port" -}}
{{- dig "server" "metrics" "port" 8080 (.Values.operatorConfig | default dict) -}}
{{- end }}

{{/* Rejects values that would be ignored or harmful. */}}
{{- define "druid.check" -}}
{{- $refused := dict
  "controllerManager" "move it to operatorConfig (leaderElection, server, logging)"
  "controllers" "move it to operatorConfig.controllers"
  "enabledOperatorConfig" "remove it, because the operator always reads operatorConfig"
  "webhookPKI" "remove it, because the operator generates the webhook certificate"
  "webhooks" "move it to operatorConfig.webhooks"
-}}
{{- range $name, $instead := $refused -}}
{{- if hasKey $.Values $name -}}
{{- fail (printf "%s: unsupported value; %s" $name $instead) -}}
{{- end -}}
{{- end -}}
{{- if hasKey (.Values.podLabels | default dict) "app.kubernetes.io/name" -}}
{{- fail "podLabels: app.kubernetes.io/name is the selector of the operator's Deployment; remove the label" -}}
{{- end -}}
{{- $config := .Values.operatorConfig | default dict -}}
{{- if hasKey $config "logConfiguration" -}}
{{- fail "operatorConfig.logConfiguration: unknown field (etcd-druid ignores it); move it to operatorConfig.logging" -}}
{{- end -}}
{{- if hasKey $config "networkPolicy" -}}
{{- fail "operatorConfig.networkPolicy: the chart sets this section; move it to networkPolicy" -}}
{{- end -}}
{{- if hasKey ($config.clientConnection | default dict) "acceptContentType" -}}
{{- fail "operatorConfig.clientConnection.acceptContentType: unknown field (etcd-druid ignores it); rename it to acceptContentTypes, or remove it" -}}
{{- end -}}
{{- if and (gt (int .Values.replicas) 1) (ne (include "druid.elected" .) "true") -}}
{{- fail (printf "replicas: %d replicas require operatorConfig.leaderElection.enabled: true; without leader election they would conflict" (int .Values.replicas)) -}}
{{- end -}}
{{- end }}
