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

{{/*
The operator's image. image.repository names a user's own build, which has other digests than the release.

The operator never starts etcd, but scanners report the binary, so it shares the sidecars' image with a recent patch.
*/}}
{{- define "druid.operatorImage" -}}
{{- $members := .Values.memberImages | default dict -}}
{{- $version := get (.Files.Get "files/member-images.json" | fromJson) "etcd-backup-restore-next" -}}
{{- if .Values.image.repository -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default (print "etcd-" $version (get $members "tagSuffix")) }}
{{- else -}}
{{- $repository := coalesce $members.repository (include "druid.release" . | fromJson).repository "druid.local/druid" -}}
{{ $repository }}:{{ .Values.image.tag | default (include "druid.imageTag" (list . $version)) }}
{{- end -}}
{{- end }}

{{/* `true` if imageVectorOverwrite does more than add etcd versions. */}}
{{- define "druid.replacesImages" -}}
{{- $overwrite := .Values.imageVectorOverwrite | default dict -}}
{{- /* An empty list selects the operator's built-in images. */ -}}
{{- $replaces := and $overwrite (not $overwrite.images) -}}
{{- range $overwrite.images -}}
{{- if not (regexMatch "^etcd-wrapper-[0-9]" (toString .name)) }}{{ $replaces = true }}{{ end -}}
{{- end -}}
{{- if $replaces }}true{{ end -}}
{{- end }}

{{/*
Refuses a misspelled entry for an etcd version. The operator would not use it, and it would count as a replacement of the
release's images.
*/}}
{{- define "druid.checkVersionEntries" -}}
{{- range (.Values.imageVectorOverwrite | default dict).images -}}
{{- $name := toString .name -}}
{{- $hasVersion := regexMatch "^etcd.*3\\.[0-9]" $name -}}
{{- if and $hasVersion (not (regexMatch "^etcd-wrapper-3\\.([5-9]|[1-9][0-9])\\.(0|[1-9][0-9]*)$" $name)) -}}
{{- fail (printf "imageVectorOverwrite: the operator does not use the entry %q; to add a version of etcd 3.5 or later, use a name such as etcd-wrapper-3.5.38, and for etcd 3.4, replace the entry etcd-wrapper" $name) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/*
The repository of the members' images, or nothing if the chart selects none.

A release's images are not the default for values that select their own images. They would replace the sidecar at the
next restart, and their later patch versions would start an upgrade. An added etcd version selects no sidecar, so it
keeps the default.
*/}}
{{- define "druid.memberRepository" -}}
{{- if hasKey (.Values.memberImages | default dict) "repository" -}}
{{- .Values.memberImages.repository -}}
{{- else if not (or (include "druid.replacesImages" .) .Values.image.repository) -}}
{{- (include "druid.release" . | fromJson).repository | default "" -}}
{{- end -}}
{{- end }}

{{/*
The etcd version of each image vector entry, as JSON: files/member-images.json, and an entry for each version that the
feature gate does not select. A release has an image for each of its digests, and a clone for each listed version.
*/}}
{{- define "druid.memberVersions" -}}
{{- $entries := .Files.Get "files/member-images.json" | fromJson -}}
{{- $versions := regexFindAll "(?m)^[0-9.]+" (.Files.Get "files/etcd-versions.txt") -1 -}}
{{- with (include "druid.release" . | fromJson).digests }}{{ $versions = keys . }}{{ end -}}
{{- range without $versions (get $entries "etcd-wrapper") (get $entries "etcd-wrapper-next") -}}
{{- $_ := set $entries (print "etcd-wrapper-" .) . -}}
{{- end -}}
{{- toJson $entries -}}
{{- end }}

{{/* The file that overrides the operator's built-in image vector, or nothing. */}}
{{- define "druid.imageVector" -}}
{{- $vector := deepCopy (.Values.imageVectorOverwrite | default dict) -}}
{{- with $repository := include "druid.memberRepository" . -}}
{{- $versions := include "druid.memberVersions" $ | fromJson -}}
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

{{/* `true` if neither the values nor a release name the operator's repository. No registry serves the placeholder. */}}
{{- define "druid.hasPlaceholderImage" -}}
{{- $released := (include "druid.release" . | fromJson).repository -}}
{{- if not (or $released .Values.image.repository (.Values.memberImages | default dict).repository) }}true{{ end -}}
{{- end }}

{{/*
Refuses an upgrade that would replace images without a value that requests it. The installation is read only to refuse,
never to select an image, so `helm template` renders the same images.
*/}}
{{- define "druid.checkImages" -}}
{{- $members := .Values.memberImages | default dict -}}
{{- $release := include "druid.release" . | fromJson -}}
{{- $namespace := .Release.Namespace -}}

{{- if and .Release.IsUpgrade (include "druid.hasPlaceholderImage" .) -}}
{{- $containers := dig "spec" "template" "spec" "containers" list (lookup "apps/v1" "Deployment" $namespace "druid") -}}
{{- if not (contains "druid.local/druid:" (toJson $containers)) -}}
{{- fail "memberImages.repository: not set, and the chart of a clone has no images of its own; upgrade with the released chart that you installed, or set the value to the repository of your own images" -}}
{{- end -}}
{{- end -}}

{{- $suffix := get $members "tagSuffix" -}}
{{- if and $release $suffix (not (hasPrefix "-druid-" $suffix)) -}}
{{- if contains (print $release.repository ":") (print (include "druid.operatorImage" .) (include "druid.imageVector" .)) -}}
{{- fail (printf "memberImages.tagSuffix: the release publishes no images with the suffix %s; set the value to \"\", or set memberImages.repository to the repository of your own images" $suffix) -}}
{{- end -}}
{{- end -}}

{{- if lookup "v1" "ConfigMap" $namespace "druid-config" -}}
{{- $installed := lookup "v1" "ConfigMap" $namespace "druid-images" -}}
{{- $oldRepository := dig "metadata" "annotations" "druid.gardener.cloud/member-images" "" $installed -}}
{{- $oldVector := dig "data" "images.yaml" "" $installed -}}
{{- $newRepository := include "druid.memberRepository" . -}}
{{- $newVector := include "druid.imageVector" . -}}

{{- if not (hasKey $members "repository") -}}
{{- if and $oldRepository (ne $oldRepository $newRepository) -}}
{{- fail (printf "memberImages.repository: not set, so the upgrade would replace the member images from %s; to keep that repository, set memberImages.repository=%s" $oldRepository $oldRepository) -}}
{{- else if ne $oldRepository $newRepository -}}
{{- fail (printf "memberImages.repository: not set, so the upgrade would replace the images of %s with those of this release; set memberImages.repository=%s to accept that, or keep your values and set it to \"\"" (empty $oldVector | ternary "etcd-druid" "imageVectorOverwrite") $newRepository) -}}
{{- else if and $oldVector (not $newVector) -}}
{{- fail "imageVectorOverwrite: no longer set, so the upgrade would select etcd-druid's member images; pass the value again, for example with --reset-then-reuse-values, or set memberImages.repository" -}}
{{- end -}}
{{- end -}}

{{- /* A release and a clone use different tags, so a repository that serves one may lack those of the other. */ -}}
{{- if and $newRepository (eq $oldRepository $newRepository) (not $suffix) -}}
{{- $releasedImage := printf "%s:etcd-[0-9.]+-druid-[^@]+@sha256:" (regexQuoteMeta $newRepository) -}}
{{- $wasReleased := regexMatch $releasedImage $oldVector -}}
{{- $isReleased := regexMatch $releasedImage $newVector -}}
{{- /* An empty suffix is no consent to a clone's tags, because Helm keeps it from the switch to the release. */ -}}
{{- if and $wasReleased (not $isReleased) -}}
{{- fail (printf "memberImages.tagSuffix: not set, and the chart of a clone would replace the released images in %s with tags such as etcd-3.5.27; upgrade with the released chart, or push your own images with a suffix such as -r2 and set the value to it" $newRepository) -}}
{{- else if and $isReleased (not $wasReleased) (not (hasKey $members "tagSuffix")) (ne $newRepository ($release.repository | default "")) -}}
{{- fail (printf "memberImages.tagSuffix: not set, and a released chart would replace your own images in %s with those of the release; upgrade with the chart of your clone, or copy the images in the release's images.txt there and set the value to \"\"" $newRepository) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
