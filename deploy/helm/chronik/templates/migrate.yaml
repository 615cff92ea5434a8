{{- $migrate := .Values.migrate | default dict }}
{{- $from := kindIs "slice" $migrate.from | ternary $migrate.from (list ($migrate.from | default "")) | join "," }}
{{- if and $from (int .Values.replicas) }}
{{- $login := include "chronik.adminLogin" . | fromJson }}
{{- $args := concat (list "migrate" "copy" "--service" "--metrics" "[::]:9080" "--from" $from) $login.args }}
{{- $mounts := $login.mounts }}
{{- $volumes := $login.volumes }}
{{- with include "chronik.text" ($migrate.existingSecret | default "") }}
{{- $args = concat $args (list "--source-config" "/etc/chronik-source/client.properties") }}
{{- $mounts = append $mounts (dict "name" "source" "mountPath" "/etc/chronik-source" "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" "source" "secret" (dict "secretName" . "defaultMode" 288)) }}
{{- end }}
{{- $labels := merge (dict "app.kubernetes.io/component" "migrate") (include "chronik.labels" . | fromYaml) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "chronik.name" . }}-migrate
  labels: {{ toJson $labels }}
spec:
  replicas: 1
  # A second copy would do no harm, but would read everything again.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      {{- include "chronik.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      volumes: {{ toJson $volumes }}
      containers:
        - name: copy
          {{- include "chronik.container" . | nindent 10 }}
          args: {{ concat $args (include "chronik.texts" ($migrate.args | default (list "--all")) | fromJsonArray) | toJson }}
          ports: [{name: metrics, containerPort: 9080}]
          resources: {{ toJson ($migrate.resources | default dict) }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts: {{ toJson $mounts }}
{{- if include "chronik.isTrue" (.Values.serviceMonitor).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "chronik.name" . }}-migrate
  labels: {{ merge (include "chronik.labels" . | fromYaml) (include "chronik.flat" .Values.serviceMonitor.labels | fromJson) | toJson }}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  podMetricsEndpoints:
    - port: metrics
      # The alert rules of the nodes select the jobs that have "chronik" in their name.
      relabelings:
        - {action: replace, targetLabel: job, replacement: migrate}
{{- end }}
{{- end }}
