{{- with (include "chronik.scale" . | fromJson).leaving }}
# Helm changes nothing else until this Job has succeeded.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "chronik.name" $ }}-scale-down
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # A refusal fails the upgrade at once, and the pod stays with the reason.
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "chronik.labels" $ | nindent 8 }}
    spec:
      {{- $args := concat (list "kubernetes" "remove-nodes") . (include "chronik.adminLogin" $ | fromJson).args }}
      {{- include "chronik.adminPod" (dict "root" $ "args" $args) | nindent 6 }}
{{- end }}
