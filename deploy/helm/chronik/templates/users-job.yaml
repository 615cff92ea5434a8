{{- $users := .Values.auth.users | default list }}
{{- if and $users (not (include "chronik.usersSecret" .)) }}
{{- fail "auth.users needs auth.enabled=true, or auth.existingSecret with a password for each user" }}
{{- end }}
{{- with include "chronik.metricsUser" . }}
{{- $users = append $users (dict "name" . "acls" (list (list "--operation" "describe" "--cluster"))) }}
{{- end }}
{{- if and $users (int .Values.replicas) }}
{{- $commands := list }}
{{- range $user := $users }}
{{- $name := include "chronik.text" $user.name | required "each item of auth.users needs a name" }}
{{- $commands = append $commands (list "user" "create" $name "--if-not-exists" "--password-file" (printf "/etc/chronik-users/%s" $name)) }}
{{- range $user.acls }}
{{- $commands = append $commands (concat (list "acl" "add" "--principal" (printf "User:%s" $name)) (include "chronik.texts" . | fromJsonArray)) }}
{{- end }}
{{- end }}
{{- $args := list "kubernetes" "retry" }}
{{- $login := (include "chronik.adminLogin" . | fromJson).args }}
{{- range $commands }}{{ $args = concat . $login | toJson | append $args }}{{ end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "chronik.name" . }}-users
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command repeats what may pass. This is for a pod that is evicted.
  backoffLimit: 1
  template:
    metadata:
      labels: {{- include "chronik.labels" . | nindent 8 }}
    spec:
      {{- include "chronik.adminPod" (dict "root" . "args" $args) | nindent 6 }}
{{- end }}
