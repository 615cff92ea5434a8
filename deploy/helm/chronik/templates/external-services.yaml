{{- with $external := include "chronik.external" . | fromJson }}
{{- /* A stopped cluster keeps its addresses. */}}
{{- range $ordinal := until (int (include "chronik.scale" $ | fromJson).nodes) }}
{{- $pod := printf "%s-%d" (include "chronik.name" $) $ordinal }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-external
  labels: {{- include "chronik.labels" $ | nindent 4 }}
  annotations: {{ include "chronik.flat" $external.annotations | replace "$(POD_NAME)" $pod }}
spec:
  type: {{ $external.type }}
  # A node leads partitions before its pod is ready.
  publishNotReadyAddresses: true
  externalTrafficPolicy: {{ $external.externalTrafficPolicy }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ include "chronik.texts" . }}
  {{- end }}
  selector:
    {{- include "chronik.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: external
      {{- with int $external.firstNodePort }}
      nodePort: {{ add . $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
