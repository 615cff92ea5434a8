{{/* Short enough for the suffixes of Services and of a StatefulSet's revision label. */}}
{{- define "chronik.name" -}}
{{- ternary .Release.Name (printf "%s-chronik" .Release.Name) (contains "chronik" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{/* The domain below which each pod has its name. */}}
{{- define "chronik.domain" -}}
{{ include "chronik.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "chronik.protocol" -}}
{{ if .Values.auth.existingSecret }}SASL_{{ end }}{{ if .Values.tls.existingSecret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "chronik.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "chronik.labels" -}}
app.kubernetes.io/name: chronik
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "chronik.selector" -}}
{{ include "chronik.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The fields that the nodes' pods and the Job's pod have in common. */}}
{{- define "chronik.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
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

{{/* The settings of all nodes, as TOML. Strings, numbers, booleans and lists are written alike in JSON. */}}
{{- define "chronik.config" -}}
{{- $voters := list }}
{{- range until (int (min .Values.voters .Values.replicas)) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9192" . (include "chronik.name" $) . (include "chronik.domain" $)) }}
{{- end }}
{{- $service := printf "%s.%s" (include "chronik.name" .) .Release.Namespace }}
{{- $settings := dict
  "log.dirs" "/var/lib/chronik/data"
  "listeners" (printf "%s://:9092" (include "chronik.protocol" .))
  "chronik.internal.listener" ":9192"
  "chronik.http.listener" ":9080"
  "chronik.console.hosts" (printf "%s,%s,%s.svc,%s.svc.%s" (include "chronik.name" .) $service $service $service .Values.clusterDomain)
  "chronik.node.id.from.hostname" true
  "chronik.voters" $voters
  "chronik.create.topics" (join "," .Values.topics) }}
{{- if .Values.tls.existingSecret }}
{{- $settings = merge $settings (dict
  "ssl.keystore.location" "/etc/chronik-tls/tls.crt"
  "chronik.ssl.key.location" "/etc/chronik-tls/tls.key"
  "ssl.truststore.location" "/etc/chronik-tls/ca.crt"
  "chronik.internal.tls" "require"
  "chronik.http.tls" true) }}
{{- end }}
{{- if .Values.auth.existingSecret }}
{{- $settings = merge $settings (dict
  "chronik.admin.password.file" "/etc/chronik-users/admin"
  "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer") }}
{{- end }}
{{- range $name, $value := .Values.config }}
{{- $_ := set $settings $name $value }}
{{- end }}
{{- range $name, $value := $settings }}
{{ toJson $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
