{{- $backup := .Values.backup | default dict }}
{{- $schedule := include "chronik.text" (($backup.verify).schedule | default "") }}
{{- if $schedule }}
{{- $url := required "backup.verify.schedule needs backup.url" $backup.url }}
{{- $args := list "backup" "verify" "--quiet" "--from" $url }}
{{- if include "chronik.isTrue" $backup.instanceCredentials }}
{{- $args = append $args "--instance-credentials" }}
{{- end }}
{{- $inputs := include "chronik.nodeInputs" . | fromJson }}
{{- $mounts := list }}
{{- $volumes := list }}
{{- range $inputs.mounts }}{{ if not (has .name (list "tls" "users")) }}{{ $mounts = append $mounts . }}{{ end }}{{ end }}
{{- range $inputs.volumes }}{{ if not (has .name (list "tls" "users")) }}{{ $volumes = append $volumes . }}{{ end }}{{ end }}
{{- $labels := merge (dict "app.kubernetes.io/component" "verify") (include "chronik.labels" . | fromYaml) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "chronik.name" . }}-verify
  labels: {{ toJson $labels }}
spec:
  schedule: {{ quote $schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A second run would find the same damage.
      backoffLimit: 0
      template:
        metadata:
          labels: {{ merge (include "chronik.flat" ($backup.podLabels | default dict) | fromJson) $labels | toJson }}
        spec:
          {{- include "chronik.pod" . | nindent 10 }}
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- if $backup.serviceAccountAnnotations }}
          serviceAccountName: {{ include "chronik.name" . }}
          {{- end }}
          containers:
            - name: verify
              {{- include "chronik.jobContainer" . | nindent 14 }}
              args: {{ concat $args (include "chronik.texts" ($backup.verify.args | default list) | fromJsonArray) | toJson }}
              env: {{ include "chronik.extraEnv" . }}
              envFrom: {{ toJson $inputs.envFrom }}
              volumeMounts: {{ toJson $mounts }}
          volumes: {{ toJson $volumes }}
{{- end }}
