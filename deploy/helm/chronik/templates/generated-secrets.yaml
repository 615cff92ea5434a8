{{- /* These Secrets outlast `helm uninstall`, as the volumes do, whose data has the admin's password. */}}
{{- $generated := include "chronik.generated" . | fromJson }}
{{- $namespace := .Release.Namespace }}
{{- /* A tool that only renders the chart has its own cluster secret, and would get other keys each time. */}}
{{- with and $generated (include "chronik.text" (.Values.clusterSecret.existingSecret | default "")) }}
{{- if not (lookup "v1" "Secret" $namespace .) }}
{{- fail (printf "cannot read the Secret %s, and so could not keep generated keys: create it first. With a tool that only renders the chart, set tls.existingSecret and auth.existingSecret, or tls.enabled=false and auth.enabled=false for an open cluster" .) }}
{{- end }}
{{- end }}
{{- with $generated.users }}
{{- range include "chronik.installed" $ | fromJson | dig "spec" "template" "spec" "volumes" list }}
{{- if and (eq .name "users") (ne .secret.secretName $generated.users) }}
{{- fail (printf "the admin's password is in the Secret %s, and a generated one would not replace it: keep auth.existingSecret" .secret.secretName) }}
{{- end }}
{{- end }}
{{- $passwords := lookup "v1" "Secret" $namespace . | default dict | dig "data" dict }}
{{- $users := list "admin" (include "chronik.metricsUser" $) }}
{{- range $.Values.auth.users }}{{ $users = append $users (include "chronik.text" .name) }}{{ end }}
{{- range compact $users }}
{{- $_ := set $passwords . (get $passwords . | default (randAlphaNum 32 | b64enc)) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data: {{ toJson $passwords }}
{{- end }}
{{- with $generated.tls }}
{{- $days := 3650 }}
{{- $caName := printf "%s-generated-ca" (include "chronik.name" $) }}
{{- $ca := lookup "v1" "Secret" $namespace $caName | default dict | dig "data" dict }}
{{- if not $ca }}
{{- $new := genCA (include "chronik.name" $) $days }}
{{- $ca = dict "ca.crt" (b64enc $new.Cert) "ca.key" (b64enc $new.Key) }}
{{- end }}
{{- $names := include "chronik.certificateNames" $ | fromJsonArray }}
{{- $existing := lookup "v1" "Secret" $namespace . | default dict }}
{{- $tls := dig "data" dict $existing }}
{{- /* The nodes load a certificate for other names without a restart. */}}
{{- if or (ne (dig "metadata" "annotations" "chronik/names" "" $existing) (join "," $names)) (ne (get $tls "ca.crt") (get $ca "ca.crt")) }}
{{- $addresses := list }}
{{- range $names }}{{ if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ end }}{{ end }}
{{- $hosts := $names }}
{{- range $addresses }}{{ $hosts = without $hosts . }}{{ end }}
{{- $new := genSignedCert (printf "%s node" (include "chronik.name" $)) $addresses $hosts $days (buildCustomCert (get $ca "ca.crt") (get $ca "ca.key")) }}
{{- $tls = dict "ca.crt" (get $ca "ca.crt") "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
---
# No pod mounts the CA's key.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $caName }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
data: {{ toJson $ca }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep, chronik/names: {{ join "," $names | quote }}}
data: {{ toJson $tls }}
{{- end }}
