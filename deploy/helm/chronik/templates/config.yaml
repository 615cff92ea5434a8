{{- $name := include "chronik.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
data:
  chronik.toml: |
    {{- include "chronik.config" . | trim | nindent 4 }}
{{- if not .Values.clusterSecret.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (printf "%s-cluster" $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-cluster
  labels: {{- include "chronik.labels" . | nindent 4 }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 40 | b64enc) ($existing | default dict) | quote }}
{{- end }}
