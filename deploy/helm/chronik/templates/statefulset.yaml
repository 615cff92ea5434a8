{{- $name := include "chronik.name" . }}
{{- if lt (int .Values.voters) 1 }}
{{- fail "voters must be at least 1" }}
{{- end }}
{{- $scale := include "chronik.scale" . | fromJson }}
{{- include "chronik.checkJournal" . }}
{{- if include "chronik.isChecked" . }}
{{- include "chronik.checkPeers" . }}
{{- include "chronik.checkPods" . }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    chronik/nodes: {{ int $scale.nodes | quote }}
    chronik/removed-claims: {{ join "," $scale.removedClaims | quote }}
    chronik/pod-template: {{ include "chronik.nodePod" . | sha256sum | quote }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ int .Values.replicas }}
  # The voters wait for each other, so they must start together. An update still replaces one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "chronik.selector" . | nindent 6 }}
  template: {{- include "chronik.nodePod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "chronik.text" (.Values.persistence.storageClass | default "") }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ (include "chronik.volumes" . | fromJson).templateSize | quote }}
    {{- if include "chronik.hasJournal" . }}
    - metadata:
        name: journal
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "chronik.journalClass" . }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ include "chronik.journalSize" . | quote }}
    {{- end }}
