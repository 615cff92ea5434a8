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
{{- $users := include "chronik.text" ($root.Values.auth.existingSecret | default "") }}
{{- $tls := include "chronik.text" ($root.Values.tls.existingSecret | default "") }}
{{- $servers := list }}
{{- range until (int (min 3 $root.Values.replicas)) }}
{{- $servers = append $servers (printf "%s-%d.%s:9092" (include "chronik.name" $root) . (include "chronik.domain" $root)) }}
{{- end }}
{{- $login := list "--bootstrap" (join "," $servers) }}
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

{{/*
Part of a pod that runs `commands` in order as the admin; `root` is the chart's context. The image has no shell, so
each command is a container.
*/}}
{{- define "chronik.adminCommands" -}}
{{- $root := .root }}
{{- $login := include "chronik.adminLogin" $root | fromJson -}}
{{ include "chronik.pod" $root }}
automountServiceAccountToken: false
volumes: {{ toJson $login.volumes }}
{{- range $index, $command := .commands }}
{{- if eq (add1 $index) (len $.commands) }}
containers:
{{- else if eq $index 0 }}
initContainers:
{{- end }}
  - name: step-{{ $index }}
    {{- include "chronik.jobContainer" $root | nindent 4 }}
    args: {{ concat $command $login.args | toJson }}
    volumeMounts: {{ toJson $login.mounts }}
{{- end }}
{{- end }}

{{/* The name of the Job that grows the claims; empty if there is none. A Job cannot change, so each has its own name. */}}
{{- define "chronik.growJob" -}}
{{- $isOn := include "chronik.isTrue" (include "chronik.text" .Values.persistence.growClaims | default "true") }}
{{- if and $isOn (include "chronik.volumes" . | fromJson).smallClaims }}
{{- include "chronik.name" . }}-grow-{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 6 }}
{{- end }}
{{- end }}
