{{/*
`cargo xtask release` adds files/release.json, with the repository, the tag suffix and the digests of its images. They
are not values, because `helm upgrade --reuse-values` would keep those of the previous release.
*/}}
{{- define "druid.release" -}}
{{- .Files.Get "files/release.json" | default "{}" -}}
{{- end }}

{{/* The tag of a druid image, with its digest in a released chart. Arguments: the root context and the etcd version. */}}
{{- define "druid.imageTag" -}}
{{- $root := first . -}}
{{- $release := include "druid.release" $root | fromJson -}}
{{- $suffix := dig "tagSuffix" "" ($root.Values.memberImages | default dict) -}}
{{- if and $release (not $suffix) -}}
etcd-{{ last . }}{{ $release.tagSuffix }}@{{ get $release.digests (last .) }}
{{- else -}}
etcd-{{ last . }}{{ $suffix }}
{{- end -}}
{{- end }}

{{/* The operator's image. image.repository names a user's own build, which has other digests than the release. */}}
{{- define "druid.operatorImage" -}}
{{- $members := .Values.memberImages | default dict -}}
{{- if .Values.image.repository -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default (print "etcd-3.5.27" (get $members "tagSuffix")) }}
{{- else -}}
{{- $repository := coalesce $members.repository (include "druid.release" . | fromJson).repository "druid.local/druid" -}}
{{ $repository }}:{{ .Values.image.tag | default (include "druid.imageTag" (list . "3.5.27")) }}
{{- end -}}
{{- end }}

{{/*
The repository of the members' images, or nothing if the chart selects none.

A release's images are not the default for values that select their own images, nor for an installation that runs
etcd-druid's. They would replace the sidecar at the next restart, and their later patch versions would start an upgrade.
An installation that has the chart's images keeps them, so that overriding one image does not replace all others.
*/}}
{{- define "druid.memberRepository" -}}
{{- $release := include "druid.release" . | fromJson -}}
{{- if hasKey (.Values.memberImages | default dict) "repository" -}}
{{- .Values.memberImages.repository -}}
{{- else if $release -}}
{{- $vector := lookup "v1" "ConfigMap" .Release.Namespace "druid-images" -}}
{{- $hasChartImages := dig "metadata" "annotations" "druid.gardener.cloud/member-images" "" $vector -}}
{{- $hasBuiltInImages := and (not $vector) (lookup "v1" "ConfigMap" .Release.Namespace "druid-config") -}}
{{- if or $hasChartImages (not (or .Values.imageVectorOverwrite .Values.image.repository $hasBuiltInImages)) -}}
{{- $release.repository -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The file that overrides the operator's built-in image vector, or nothing. */}}
{{- define "druid.imageVector" -}}
{{- $vector := deepCopy (.Values.imageVectorOverwrite | default dict) -}}
{{- with $repository := include "druid.memberRepository" . -}}
{{- $versions := $.Files.Get "files/member-images.json" | fromJson -}}
{{- $images := $vector.images | default list -}}
{{- range $images -}}
{{- $_ := unset $versions (toString .name) -}}
{{- end -}}
{{- range $name, $version := $versions -}}
{{- $ref := printf "%s:%s" $repository (include "druid.imageTag" (list $ $version)) -}}
{{- $images = append $images (dict "name" $name "ref" $ref "etcdVersion" $version) -}}
{{- end -}}
{{- $_ := set $vector "images" $images -}}
{{- end -}}
{{- with $vector }}{{ toYaml . }}{{ end -}}
{{- end }}
