{{- /*
`helm upgrade --reuse-values` renders with the defaults of the installed chart. So every value that a later chart added
may be missing, and has its default in a template as well as in values.yaml.
*/}}

{{/* Short enough for the suffixes of Services and of a StatefulSet's revision label. */}}
{{- define "chronik.name" -}}
{{- ternary .Release.Name (printf "%s-chronik" .Release.Name) (contains "chronik" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{/* The domain below which each pod has its name. */}}
{{- define "chronik.domain" -}}
{{ include "chronik.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The first pods, which exist for as long as they are voters. */}}
{{- define "chronik.bootstrap" -}}
{{- $servers := list }}
{{- range until (int (min 3 .Values.voters .Values.replicas)) }}
{{- $servers = append $servers (printf "%s-%d.%s:9092" (include "chronik.name" $) . (include "chronik.domain" $)) }}
{{- end }}
{{- join "," $servers }}
{{- end }}

{{- define "chronik.clusterSecret" -}}
{{ include "chronik.text" .Values.clusterSecret.existingSecret | default (printf "%s-cluster" (include "chronik.name" .)) }}
{{- end }}

{{/* Not empty if the journal has a volume of its own. */}}
{{- define "chronik.hasJournal" -}}
{{ include "chronik.isTrue" (.Values.journal).enabled }}
{{- end }}

{{- define "chronik.journalSize" -}}
{{ include "chronik.text" .Values.journal.size | default "10Gi" }}
{{- end }}

{{- define "chronik.journalClass" -}}
{{ include "chronik.text" (.Values.journal.storageClass | default .Values.persistence.storageClass | default "") }}
{{- end }}

{{- define "chronik.protocol" -}}
{{ if include "chronik.usersSecret" . }}SASL_{{ end }}{{ if include "chronik.tlsSecret" . }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "chronik.image" -}}
{{ .Values.image.repository }}:{{ include "chronik.text" .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "chronik.labels" -}}
app.kubernetes.io/name: chronik
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "chronik.selector" -}}
{{ include "chronik.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The values of `external` as JSON, or an empty object if it is off. */}}
{{- define "chronik.external" -}}
{{- $external := dict }}
{{- if include "chronik.isTrue" (.Values.external).enabled }}
{{- $external = merge (deepCopy .Values.external) (dict "type" "LoadBalancer" "port" 9094 "externalTrafficPolicy" "Cluster") }}
{{- if not (has $external.type (list "LoadBalancer" "NodePort")) }}
{{- fail "external.type must be LoadBalancer or NodePort" }}
{{- end }}
{{- if not (or (include "chronik.usersSecret" .) (include "chronik.isTrue" $external.allowWithoutAuth)) }}
{{- fail "external.enabled would let every client outside Kubernetes read and delete all data: set auth.enabled=true, or external.allowWithoutAuth=true" }}
{{- end }}
{{- end }}
{{- toJson $external }}
{{- end }}

{{/* The label of Kubernetes nodes that names the rack; empty if racks are off. */}}
{{- define "chronik.rackLabel" -}}
{{- if include "chronik.isTrue" (.Values.rack).enabled }}
{{- .Values.rack.label | default "topology.kubernetes.io/zone" }}
{{- end }}
{{- end }}

{{/* The user as which Prometheus logs in; empty if it needs none. */}}
{{- define "chronik.metricsUser" -}}
{{- if and (include "chronik.isTrue" (.Values.serviceMonitor).enabled) (include "chronik.usersSecret" .) }}
{{- include "chronik.text" .Values.serviceMonitor.user | default (ternary "" "prometheus" (not (empty .Values.auth.existingSecret))) }}
{{- end }}
{{- end }}

{{/*
The StatefulSet in the cluster as JSON. It is empty before the first install, and for `helm template`. After
`kubectl delete --cascade=orphan` it has only what the pods show, and no metadata.
*/}}
{{- define "chronik.installed" -}}
{{- $name := include "chronik.name" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict }}
{{- if and (not $installed) .Release.IsUpgrade }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $ordinal := trimPrefix (print $name "-") .metadata.name }}
{{- if and (ne $ordinal .metadata.name) (regexMatch "^[0-9]+$" $ordinal) (ge (int $ordinal) (dig "spec" "replicas" 0 $installed)) }}
{{- $count := add1 $ordinal }}
{{- $installed = dict "spec" (dict "replicas" $count "template" (dict "spec" .spec)) "status" (dict "replicas" $count) }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $installed }}
{{- end }}

{{/* Not empty if the nodes have a ServiceAccount of their own. */}}
{{- define "chronik.hasAccount" -}}
{{- if or (include "chronik.external" . | fromJson) (include "chronik.rackLabel" .) (.Values.backup).serviceAccountAnnotations }}true{{ end }}
{{- end }}

{{/* Not empty if the platform assigns the user and the groups. */}}
{{- define "chronik.isOpenShift" -}}
{{- if eq (include "chronik.text" .Values.openShift | default "auto") "auto" }}
{{- /* Pods that were admitted with a fixed user have a constraint that may assign no other. */}}
{{- $installed := include "chronik.installed" . | fromJson }}
{{- $isStopped := eq (dig "spec" "replicas" 1 $installed | int) 0 }}
{{- $isAdmitted := and (or $isStopped (dig "status" "replicas" 0 $installed)) (dig "spec" "template" "spec" "securityContext" "runAsUser" 0 $installed) }}
{{- if and (.Capabilities.APIVersions.Has "security.openshift.io/v1") (not $isAdmitted) }}true{{ end }}
{{- else }}
{{- include "chronik.isTrue" .Values.openShift }}
{{- end }}
{{- end }}

{{/* The fields that the nodes' pods and the Jobs' pods have in common. */}}
{{- define "chronik.pod" -}}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not (include "chronik.isOpenShift" .) }}
{{- $security = merge $security (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
{{- range $field, $value := .Values.podSecurityContext }}
{{- $_ := set $security $field $value }}
{{- end }}
{{- $pullSecrets := list }}
{{- range .Values.image.pullSecrets }}
{{- $pullSecrets = append $pullSecrets (ternary . (dict "name" .) (kindIs "map" .)) }}
{{- end -}}
enableServiceLinks: false
securityContext: {{ toJson $security }}
imagePullSecrets: {{ include "chronik.typed" $pullSecrets }}
nodeSelector: {{ include "chronik.flat" .Values.nodeSelector }}
tolerations: {{ include "chronik.typed" (.Values.tolerations | default list) }}
{{- end }}

{{/* `extraEnv` as a JSON list. */}}
{{- define "chronik.extraEnv" -}}
{{- $extraEnv := list }}
{{- if kindIs "map" .Values.extraEnv }}
{{- range $variable, $value := include "chronik.flat" .Values.extraEnv | fromJson }}
{{- $extraEnv = append $extraEnv (dict "name" $variable "value" $value) }}
{{- end }}
{{- else if .Values.extraEnv }}
{{- $extraEnv = include "chronik.typed" .Values.extraEnv | fromJsonArray }}
{{- end }}
{{- toJson $extraEnv }}
{{- end }}

{{- define "chronik.container" -}}
image: {{ include "chronik.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
