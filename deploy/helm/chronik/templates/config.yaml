{{- /*
A rollback must not delete the ConfigMap of running pods, so Helm is told to keep those in use. An upgrade takes that
mark from the others, and the next one deletes them.
*/}}
{{- $name := include "chronik.name" . }}
{{- $current := include "chronik.configMap" . }}
{{- $inUse := include "chronik.configMapsInUse" . | fromJsonArray }}
{{- $kept := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "PruneLast=true" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $current }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations: {{ toJson $kept }}
data: {{- include "chronik.files" . | nindent 2 }}
{{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
{{- $annotations := .metadata.annotations | default dict }}
{{- $isFormer := and (ne .metadata.name $current) (regexMatch (printf "^%s(-[0-9a-f]{10})?$" $name) .metadata.name) (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) }}
{{- if and $isFormer (or (has .metadata.name $inUse) (eq (get $annotations "helm.sh/resource-policy") "keep")) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .metadata.name }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  # An object that Helm adopts would keep an annotation that is only left out.
  annotations: {{ has .metadata.name $inUse | ternary $kept (dict "helm.sh/resource-policy" "delete") | toJson }}
data: {{ toJson .data }}
{{- end }}
{{- end }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (printf "%s-cluster" $name) | default dict }}
{{- $isOurs := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) .Release.Name }}
{{- /* Pods that have not been replaced yet need it when they crash. */}}
{{- $isInUse := and $isOurs (contains (printf `"name":"%s-cluster"` $name) (include "chronik.pods" .)) }}
{{- if or $isInUse (not .Values.clusterSecret.existingSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-cluster
  labels: {{- include "chronik.labels" . | nindent 4 }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 40 | b64enc) $existing | quote }}
{{- end }}
