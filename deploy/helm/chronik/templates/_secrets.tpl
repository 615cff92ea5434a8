{{- /* Chooses between the user's Secrets and generated ones, for TLS and for the passwords. */}}

{{/*
The name of the Secret for the section `values`, or nothing if that is off. Unless `enabled` says otherwise, a new
release gets the generated Secret `suffix`, and an installed one stays as it is, so that no upgrade locks clients out.
*/}}
{{- define "chronik.securitySecret" -}}
{{- $generated := printf "%s-generated-%s" (include "chronik.name" .root) .suffix }}
{{- $enabled := include "chronik.text" .values.enabled | lower | default "auto" }}
{{- if .values.existingSecret }}
{{- include "chronik.text" .values.existingSecret }}
{{- else if eq $enabled "true" }}
{{- $generated }}
{{- else if eq $enabled "auto" }}
{{- $installed := include "chronik.installed" .root }}
{{- if or (eq $installed "{}") (contains (printf `"secretName":"%s"` $generated) $installed) }}{{ $generated }}{{ end }}
{{- else if ne $enabled "false" }}
{{- fail "tls.enabled and auth.enabled must be true, false or auto" }}
{{- end }}
{{- end }}

{{- define "chronik.tlsSecret" -}}
{{ include "chronik.securitySecret" (dict "root" . "values" .Values.tls "suffix" "tls") }}
{{- end }}

{{- define "chronik.usersSecret" -}}
{{ include "chronik.securitySecret" (dict "root" . "values" .Values.auth "suffix" "users") }}
{{- end }}

{{/* The names of the Secrets that the chart generates and the nodes mount, as a JSON object with `tls` and `users`. */}}
{{- define "chronik.generated" -}}
{{- $names := dict }}
{{- if not .Values.tls.existingSecret }}{{ with include "chronik.tlsSecret" . }}{{ $_ := set $names "tls" . }}{{ end }}{{ end }}
{{- if not .Values.auth.existingSecret }}{{ with include "chronik.usersSecret" . }}{{ $_ := set $names "users" . }}{{ end }}{{ end }}
{{- toJson $names }}
{{- end }}

{{/* Not empty if this upgrade creates a Secret that the nodes mount, which a Job before the upgrade would wait for. */}}
{{- define "chronik.createsSecret" -}}
{{- range include "chronik.generated" . | fromJson }}
{{- if not (lookup "v1" "Secret" $.Release.Namespace .) }}true{{ end }}
{{- end }}
{{- end }}

{{/* The host names and IP addresses of the generated certificate, as a JSON list. */}}
{{- define "chronik.certificateNames" -}}
{{- $name := include "chronik.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $names := list (print "*." (include "chronik.domain" .)) $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) "localhost" "127.0.0.1" }}
{{- with $external := include "chronik.external" . | fromJson }}
{{- if or (not .host) (contains "$(" (replace "$(POD_NAME)" "" .host)) }}
{{- fail "a generated certificate must name the external hosts: set external.host, or tls.existingSecret, or tls.enabled=false" }}
{{- end }}
{{- range until (int $.Values.replicas) }}
{{- $names = append $names (replace "$(POD_NAME)" (printf "%s-%d" $name .) $external.host) }}
{{- end }}
{{- end }}
{{- uniq $names | toJson }}
{{- end }}
