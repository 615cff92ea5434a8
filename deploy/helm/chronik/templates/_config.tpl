{{/* Copies the settings in `config` to the dictionary `to`, under their dotted names and in types that a node reads. */}}
{{- define "chronik.settings" -}}
{{- $leaves := dict }}
{{- $pairs := list "listener.security.protocol.map" "max.connections.per.ip.overrides" }}
{{- include "chronik.flatten" (dict "from" .config "to" $leaves "prefix" "" "leaves" $pairs) }}
{{- range $name, $value := $leaves }}
{{- if kindIs "invalid" $value }}
{{- else if eq $name "super.users" }}
{{- $_ := set $.to $name (include "chronik.texts" $value | fromJsonArray | join ";") }}
{{- else if or (kindIs "slice" $value) (kindIs "map" $value) }}
{{- $_ := set $.to $name (include "chronik.texts" $value | fromJsonArray) }}
{{- else if and (eq (toString $value) "false") (has $name (list "chronik.console.mode" "chronik.internal.tls")) }}
{{- $_ := set $.to $name "off" }}
{{- else }}
{{- $_ := set $.to $name $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings of all nodes, as TOML. Strings, numbers, booleans and lists are written alike in JSON. */}}
{{- define "chronik.config" -}}
{{- $voters := list }}
{{- range until (int (min .Values.voters .Values.replicas)) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9192" . (include "chronik.name" $) . (include "chronik.domain" $)) }}
{{- end }}
{{- $service := printf "%s.%s" (include "chronik.name" .) .Release.Namespace }}
{{- $protocol := include "chronik.protocol" . }}
{{- $settings := dict
  "log.dirs" "/var/lib/chronik/data"
  "listeners" (printf "%s://:9092" $protocol)
  "chronik.internal.listener" ":9192"
  "chronik.http.listener" ":9080"
  "chronik.console.hosts" (printf "%s,%s,%s.svc,%s.svc.%s" (include "chronik.name" .) $service $service $service .Values.clusterDomain)
  "chronik.node.id.from.hostname" true
  "chronik.voters" $voters
  "chronik.create.topics" (include "chronik.texts" .Values.topics | fromJsonArray | join ",") }}
{{- if include "chronik.isTrue" (.Values.schemaRegistry).enabled }}
{{- $_ := set $settings "chronik.registry.listener" ":8081" }}
{{- end }}
{{- if include "chronik.hasJournal" . }}
{{- $_ := set $settings "chronik.journal.dir" "/var/lib/chronik-journal" }}
{{- end }}
{{- with (.Values.backup).url }}
{{- $_ := set $settings "chronik.remote.url" . }}
{{- end }}
{{- if include "chronik.isTrue" (.Values.backup).instanceCredentials }}
{{- $_ := set $settings "chronik.remote.instance.credentials" true }}
{{- end }}
{{- if include "chronik.tlsSecret" . }}
{{- $settings = merge $settings (dict
  "ssl.keystore.location" "/etc/chronik-tls/tls.crt"
  "chronik.ssl.key.location" "/etc/chronik-tls/tls.key"
  "ssl.truststore.location" "/etc/chronik-tls/ca.crt"
  "chronik.internal.tls" "require"
  "chronik.http.tls" true) }}
{{- end }}
{{- if include "chronik.usersSecret" . }}
{{- $settings = merge $settings (dict
  "chronik.admin.password.file" "/etc/chronik-users/admin"
  "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer") }}
{{- end }}
{{- if and (include "chronik.usersSecret" .) (not (include "chronik.tlsSecret" .)) }}
{{- /* These values ask for logins without TLS, which Prometheus and the registry's clients need too. */}}
{{- $_ := set $settings "chronik.http.allow.plaintext.logins" true }}
{{- end }}
{{- if (.Values.alerts).existingSecret }}
{{- $_ := set $settings "chronik.alerts.format" (.Values.alerts.format | default "auto") }}
{{- $_ := set $settings "chronik.alerts.cluster.name" (.Values.alerts.clusterName | default (printf "%s/%s" .Release.Namespace .Release.Name) | toString) }}
{{- end }}
{{- if (.Values.oidc).issuer }}
{{- $oidc := .Values.oidc }}
{{- if not (and $oidc.clientId $oidc.existingSecret (include "chronik.usersSecret" .)) }}
{{- fail "oidc.issuer needs oidc.clientId, oidc.existingSecret and auth" }}
{{- end }}
{{- if and (kindIs "float64" $oidc.clientId) (gt (len (include "chronik.text" $oidc.clientId)) 15) }}
{{- fail "oidc.clientId is too large a number for Helm to read exactly; put it in quotes" }}
{{- end }}
{{- range $name, $value := dict "issuer" $oidc.issuer "client.id" $oidc.clientId "console.url" $oidc.consoleUrl
  "name.claim" $oidc.nameClaim "groups.claim" $oidc.groupsClaim "client.secret.file" "/etc/chronik-oidc/client-secret" }}
{{- with include "chronik.text" $value }}{{ $_ := set $settings (print "chronik.oidc." $name) . }}{{ end }}
{{- end }}
{{- end }}
{{- include "chronik.settings" (dict "config" .Values.config "to" $settings) }}
{{- if include "chronik.external" . | fromJson }}
{{- $_ := set $settings "listeners" (print (join "," $settings.listeners) ",EXTERNAL://:9094") }}
{{- $map := get $settings "listener.security.protocol.map" | join "," }}
{{- if not (regexMatch "(?i)(^|,) *EXTERNAL *:" $map) }}
{{- $_ := set $settings "listener.security.protocol.map" (list $map (print "EXTERNAL:" $protocol) | compact | join ",") }}
{{- end }}
{{- /* The init container adds it. */}}
{{- $_ := unset $settings "advertised.listeners" }}
{{- end }}
{{- range $name := list "log.dirs" "chronik.journal.dir" "chronik.remote.url" "chronik.table.url" }}
{{- include "chronik.checkDirectory" (dict "root" $ "name" $name "path" (get $settings $name | join "," | trimPrefix "file://")) }}
{{- end }}
{{- if and (include "chronik.rackLabel" .) (hasKey $settings "broker.rack") }}
{{- fail "config has broker.rack, which rack.enabled sets for each pod: remove one of them" }}
{{- end }}
{{- range $name, $value := $settings }}
{{- $literal := toJson $value }}
{{- if kindIs "float64" $value }}
{{- $literal = include "chronik.text" $value }}
{{- if and (regexMatch "^-?[0-9]{19}|e\\+" $literal) (ne (toString (int64 $literal)) $literal) }}
{{- fail (printf "config: %s is too large for Helm to read exactly; put it in quotes, or use --set-string" $name) }}
{{- end }}
{{- end }}
{{ toJson $name }} = {{ $literal }}
{{- end }}
{{- end }}

{{/* The default profile of commands in a node's pod; empty if they need none. */}}
{{- define "chronik.profile" -}}
{{- if or (include "chronik.tlsSecret" .) (include "chronik.usersSecret" .) -}}
default = "admin"
[profiles.admin]
bootstrap = {{ include "chronik.bootstrap" . | toJson }}
{{- if include "chronik.tlsSecret" . }}
tls-ca = "/etc/chronik-tls/ca.crt"
{{- end }}
{{- if include "chronik.usersSecret" . }}
sasl-username = "admin"
sasl-password-file = "/etc/chronik-users/admin"
{{- end }}
{{- end }}
{{- end }}

{{/* The data of the ConfigMap, as YAML. */}}
{{- define "chronik.files" -}}
chronik.toml: |
  {{- include "chronik.config" . | trim | nindent 2 }}
{{- with include "chronik.profile" . }}
profiles.toml: |
  {{- nindent 2 . }}
{{- end }}
{{- end }}

{{/* The name changes with the content, so a pod keeps its configuration until it is replaced. */}}
{{- define "chronik.configMap" -}}
{{ include "chronik.name" . }}-{{ include "chronik.files" . | sha256sum | trunc 10 }}
{{- end }}
