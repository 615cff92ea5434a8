{{- $users := .Values.auth.users | default list }}
{{- if and $users (not .Values.auth.existingSecret) }}
{{- fail "auth.users needs auth.existingSecret, with a password for each user" }}
{{- end }}
{{- with include "chronik.metricsUser" . }}
{{- $users = append $users (dict "name" . "acls" (list (list "--operation" "describe" "--cluster"))) }}
{{- end }}
{{- if and $users (int .Values.replicas) }}
{{- $commands := list (list "cluster" "status" "--wait-healthy" "10m") }}
{{- range $user := $users }}
{{- $name := include "chronik.text" $user.name | required "each item of auth.users needs a name" }}
{{- $commands = append $commands (list "user" "create" $name "--if-not-exists" "--password-file" (printf "/etc/chronik-users/%s" $name)) }}
{{- range $user.acls }}
{{- $commands = append $commands (concat (list "acl" "add" "--principal" (printf "User:%s" $name)) (include "chronik.texts" . | fromJsonArray)) }}
{{- end }}
{{- end }}
{{- $commands = append $commands (list "user" "list") }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "chronik.name" . }}-users
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      labels: {{- include "chronik.labels" . | nindent 8 }}
    spec:
      restartPolicy: OnFailure
      {{- include "chronik.adminCommands" (dict "root" . "commands" $commands) | nindent 6 }}
{{- end }}
