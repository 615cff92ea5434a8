{{- if include "chronik.isTrue" (.Values.serviceMonitor).enabled }}
{{- $name := include "chronik.name" . }}
{{- $user := include "chronik.metricsUser" . }}
{{- $settings := dict }}
{{- include "chronik.settings" (dict "config" .Values.config "to" $settings) }}
{{- $isOpen := get $settings "chronik.http.metrics.open" | include "chronik.isTrue" }}
{{- if and (include "chronik.usersSecret" .) (not $user) (not $isOpen) }}
{{- fail "with auth, /metrics needs a login: set serviceMonitor.user to a key of auth.existingSecret, or config.chronik.http.metrics.open=true" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (include "chronik.labels" . | fromYaml) (include "chronik.flat" .Values.serviceMonitor.labels | fromJson) | toJson }}
spec:
  # Only the headless Service has these labels. It also lists the pods that are not ready.
  selector:
    matchLabels: {{- include "chronik.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      {{- $interval := include "chronik.text" .Values.serviceMonitor.interval | default "30s" }}
      interval: {{ regexReplaceAll "^([0-9]+)$" $interval "${1}s" | quote }}
      # The alert rules and the dashboard expect one job per cluster, with "chronik" in its name.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ printf "chronik/%s/%s" .Release.Namespace .Release.Name | quote }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- with include "chronik.tlsSecret" . }}
      scheme: https
      tlsConfig:
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
        # Prometheus connects to an IP address, and all pods have the same certificate.
        serverName: {{ $name }}-0.{{ include "chronik.domain" $ }}
      {{- end }}
{{- if $user }}
      basicAuth:
        username: {name: {{ $name }}-metrics, key: username}
        password: {name: {{ include "chronik.usersSecret" . | quote }}, key: {{ quote $user }}}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-metrics
  labels: {{- include "chronik.labels" . | nindent 4 }}
data:
  username: {{ b64enc $user | quote }}
{{- end }}
{{- end }}
