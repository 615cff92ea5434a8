{{- $apply := .Values.apply | default dict }}
{{- if and (or $apply.file $apply.existingConfigMap) (int .Values.replicas) }}
{{- $name := printf "%s-apply" (include "chronik.name" .) }}
{{- $sources := list }}
{{- with $apply.existingConfigMap }}
{{- $sources = append $sources (dict "configMap" (dict "name" (include "chronik.text" .))) }}
{{- end }}
{{- with $apply.file }}
{{- if not (kindIs "string" .) }}
{{- fail "apply.file must be text, because Helm changes names such as `no` and `007`: write `file: |`, or use --set-file" }}
{{- end }}
{{- $sources = append $sources (dict "configMap" (dict "name" $name)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
data:
  apply.file.yaml: {{ quote . }}
---
{{- end }}
{{- $command := concat (list "apply" "-f" "/etc/chronik-apply") (include "chronik.adminLogin" . | fromJson).args }}
{{- if include "chronik.usersSecret" . }}
{{- $command = concat $command (list "--password-dir" "/etc/chronik-users" "--registry-kafka-login") }}
{{- end }}
{{- /* For a tool that only renders the chart, every revision is the first. */}}
{{- if and (gt (int .Release.Revision) 1) (eq (int $apply.confirmInRevision) (int .Release.Revision)) }}
{{- $command = append $command "--yes" }}
{{- end }}
{{- $volumes := list (dict "name" "apply" "projected" (dict "sources" $sources)) }}
{{- $mounts := list (dict "name" "apply" "mountPath" "/etc/chronik-apply" "readOnly" true) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # Before the Job of auth.users, whose ACLs are then in force whatever the files say.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command repeats what may pass. This is for a pod that is evicted.
  backoffLimit: 1
  template:
    metadata:
      labels: {{- include "chronik.labels" . | nindent 8 }}
    spec:
      {{- $args := list "kubernetes" "retry" (toJson $command) }}
      {{- include "chronik.adminPod" (dict "root" . "args" $args "volumes" $volumes "mounts" $mounts) | nindent 6 }}
{{- end }}
