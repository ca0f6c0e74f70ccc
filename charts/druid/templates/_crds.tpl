{{/*
The fields of the chart's CRDs that the cluster's CRDs would prune, separated by spaces. Helm neither replaces nor updates
a CRD, so the cluster can have those of etcd-druid or of an earlier version.
*/}}
{{- define "druid.prunedFields" -}}
{{- range .Files.Get "crds/crds.yaml" | splitList "\n---\n" | rest -}}
{{- $crd := fromYaml . -}}
{{- $version := first $crd.spec.versions -}}
{{- $installed := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $crd.metadata.name -}}
{{- range dig "spec" "versions" list $installed -}}
{{- if eq .name $version.name -}}
{{- include "druid.missingFields" (dict "path" $crd.spec.names.kind "chart" $version.schema.openAPIV3Schema "cluster" .schema.openAPIV3Schema) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The properties below `path` that the schema `chart` has and the schema `cluster` prunes, each after a space. */}}
{{- define "druid.missingFields" -}}
{{- $known := .cluster.properties | default dict -}}
{{- range $name, $schema := .chart.properties -}}
{{- $path := printf "%s.%s" $.path $name -}}
{{- if hasKey $known $name -}}
{{- include "druid.missingFields" (dict "path" $path "chart" $schema "cluster" (get $known $name)) -}}
{{- else if not (or (get $.cluster "x-kubernetes-preserve-unknown-fields") $.cluster.additionalProperties) -}}
{{- print " " $path -}}
{{- end -}}
{{- end -}}
{{- if and .chart.items .cluster.items -}}
{{- include "druid.missingFields" (dict "path" .path "chart" .chart.items "cluster" .cluster.items) -}}
{{- end -}}
{{- end }}
