{{- /* How the values differ from what is installed. Without a cluster to read, nothing differs. */}}

{{/*
As JSON:
  nodes          the number of members afterwards, which `replicas: 0` does not change
  leaving        the nodes to remove first
  removedClaims  the UIDs of claims that still hold the data directory of a removed node
*/}}
{{- define "chronik.scale" -}}
{{- $name := include "chronik.name" . }}
{{- if not (regexMatch "^[0-9]+$" (include "chronik.text" .Values.replicas)) }}
{{- fail "replicas must be a whole number" }}
{{- end }}
{{- $replicas := int .Values.replicas }}
{{- $installed := include "chronik.installed" . | fromJson }}
{{- $running := dig "spec" "replicas" 0 $installed | int }}
{{- $before := dig "metadata" "annotations" "chronik/nodes" 0 $installed | int | max $running | int }}
{{- $nodes := $replicas | default $before }}
{{- if and (lt $nodes $before) (eq $running 0) }}
{{- fail (printf "a stopped cluster cannot remove nodes: start it with replicas=%d, then lower that" $before) }}
{{- end }}
{{- $removedClaims := list }}
{{- $marked := dig "metadata" "annotations" "chronik/removed-claims" "" $installed | splitList "," | compact }}
{{- if or $marked (lt $nodes $before) }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- $ordinal := trimPrefix (printf "data-%s-" $name) .metadata.name }}
{{- if and (ne $ordinal .metadata.name) (regexMatch "^[0-9]+$" $ordinal) }}
{{- $isMarked := has .metadata.uid $marked }}
{{- if and $isMarked (lt (int $ordinal) $replicas) }}
{{- fail (printf "an earlier scale-down removed node %s, and a removed node's data directory is refused: run `kubectl delete pvc -n %s %s`. If `chronik cluster status` still lists that node, keep the claim and run `kubectl annotate statefulset -n %s %s chronik/removed-claims-`" $ordinal $.Release.Namespace .metadata.name $.Release.Namespace $name) }}
{{- end }}
{{- if or $isMarked (and (ge (int $ordinal) $nodes) (lt (int $ordinal) $before)) }}
{{- $removedClaims = append $removedClaims .metadata.uid }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson (dict "nodes" $nodes "leaving" (untilStep $nodes $before 1 | toStrings) "removedClaims" $removedClaims) }}
{{- end }}

{{/*
As JSON:
  templateSize  the size in the StatefulSet's template for claims, which Kubernetes does not let change
  size          persistence.size
  smallClaims   the claims that request less, or will once the StatefulSet has created them
  largeClaims   the claims that request more
*/}}
{{- define "chronik.volumes" -}}
{{- $size := include "chronik.text" .Values.persistence.size }}
{{- $bytes := include "chronik.bytes" $size | int64 }}
{{- $templateSize := include "chronik.text" .Values.persistence.initialSize | default $size }}
{{- range include "chronik.installed" . | fromJson | dig "spec" "volumeClaimTemplates" list }}
{{- if eq .metadata.name "data" }}{{ $templateSize = .spec.resources.requests.storage }}{{ end }}
{{- end }}
{{- $templateBytes := include "chronik.bytes" $templateSize | int64 }}
{{- if lt $bytes $templateBytes }}
{{- fail (printf "volumes cannot shrink: persistence.size is %s, and must be at least %s" $size $templateSize) }}
{{- end }}
{{- $smallClaims := list }}
{{- $largeClaims := list }}
{{- range until (int .Values.replicas) }}
{{- $name := printf "data-%s-%d" (include "chronik.name" $) . }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $name | default dict }}
{{- $requested := dig "spec" "resources" "requests" "storage" $templateSize $claim | include "chronik.bytes" | int64 }}
{{- if lt $requested $bytes }}
{{- $smallClaims = append $smallClaims $name }}
{{- else if gt $requested $bytes }}
{{- $largeClaims = append $largeClaims $name }}
{{- end }}
{{- end }}
{{- toJson (dict "templateSize" $templateSize "size" $size "smallClaims" $smallClaims "largeClaims" $largeClaims) }}
{{- end }}

{{/* The names of the ConfigMaps that the nodes' pods have, or get when they are created again, as a JSON list. */}}
{{- define "chronik.configMapsInUse" -}}
{{- $installed := include "chronik.installed" . | fromJson }}
{{- $specs := list (dig "spec" "template" "spec" dict $installed) }}
{{- range include "chronik.pods" . | fromJsonArray }}
{{- $specs = append $specs (dig "spec" dict .) }}
{{- end }}
{{- $names := list }}
{{- range $specs }}{{ $names = append $names (include "chronik.configMapOf" .) }}{{ end }}
{{- compact $names | uniq | toJson }}
{{- end }}

{{/* The name of the ConfigMap in a pod's specification. */}}
{{- define "chronik.configMapOf" -}}
{{- range .volumes }}{{ if eq .name "config" }}{{ .configMap.name }}{{ end }}{{ end }}
{{- end }}

{{/* The nodes' pods by ordinal, as a JSON list. A pod that should exist and does not is an empty object. */}}
{{- define "chronik.pods" -}}
{{- $pods := list }}
{{- range include "chronik.installed" . | fromJson | dig "spec" "replicas" 0 | default .Values.replicas | int | until }}
{{- $pods = append $pods (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "chronik.name" $) .) | default dict) }}
{{- end }}
{{- toJson $pods }}
{{- end }}
