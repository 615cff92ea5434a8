{{/* The fields that the containers of all Jobs have in common. */}}
{{- define "chronik.jobContainer" -}}
{{- $resources := dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "cpu" "500m" "memory" "256Mi") -}}
{{ include "chronik.container" . }}
resources: {{ mergeOverwrite $resources (.Values.jobResources | default dict) | toJson }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* JSON with the `args`, `mounts` and `volumes` with which a command connects as the admin. */}}
{{- define "chronik.adminLogin" -}}
{{- $root := . }}
{{- $users := include "chronik.usersSecret" $root }}
{{- $tls := include "chronik.tlsSecret" $root }}
{{- $login := list "--bootstrap" (include "chronik.bootstrap" $root) }}
{{- $mounts := list }}
{{- $volumes := list }}
{{- if $users }}
{{- $login = concat $login (list "--sasl-username" "admin" "--sasl-password-file" "/etc/chronik-users/admin") }}
{{- $mounts = append $mounts (dict "name" "users" "mountPath" "/etc/chronik-users" "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" "users" "secret" (dict "secretName" $users "defaultMode" 288)) }}
{{- end }}
{{- if $tls }}
{{- $login = concat $login (list "--tls-ca" "/etc/chronik-tls/ca.crt") }}
{{- $mounts = append $mounts (dict "name" "tls" "mountPath" "/etc/chronik-tls" "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" "tls" "secret" (dict "secretName" $tls "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) }}
{{- end -}}
{{ dict "args" $login "mounts" $mounts "volumes" $volumes | toJson }}
{{- end }}

{{/* Part of a pod that runs `args` with the admin's files; `root` is the chart's context. `volumes` and `mounts` are optional. */}}
{{- define "chronik.adminPod" -}}
{{- $login := include "chronik.adminLogin" .root | fromJson -}}
{{ include "chronik.pod" .root }}
restartPolicy: Never
automountServiceAccountToken: false
volumes: {{ concat $login.volumes (.volumes | default list) | default list | toJson }}
containers:
  - name: chronik
    {{- include "chronik.jobContainer" .root | nindent 4 }}
    args: {{ toJson .args }}
    volumeMounts: {{ concat $login.mounts (.mounts | default list) | default list | toJson }}
{{- end }}

{{/* The name of the Job that grows the claims; empty if there is none. A Job cannot change, so each has its own name. */}}
{{- define "chronik.growJob" -}}
{{- $isOn := include "chronik.isTrue" (include "chronik.text" .Values.persistence.growClaims | default "true") }}
{{- if and $isOn (include "chronik.volumes" . | fromJson).smallClaims }}
{{- include "chronik.name" . }}-grow-{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 6 }}
{{- end }}
{{- end }}
