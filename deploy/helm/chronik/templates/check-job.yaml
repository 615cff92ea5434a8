{{- if and (include "chronik.isChecked" .) (not (include "chronik.createsSecret" .)) (include "chronik.text" .Values.checkSettings | default "true" | include "chronik.isTrue") }}
{{- $name := include "chronik.name" . }}
{{- $inputs := include "chronik.nodeInputs" . | fromJson }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-check
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{- include "chronik.files" . | nindent 2 }}
---
# The new image validates the new settings, with the variables and files of the first pod. Helm changes nothing else
# until it has succeeded.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ merge (include "chronik.labels" . | fromYaml) (include "chronik.flat" ((.Values.backup).podLabels | default dict) | fromJson) | toJson }}
      # It needs no network, and a sidecar would keep it from ending.
      annotations: {sidecar.istio.io/inject: "false", linkerd.io/inject: disabled}
    spec:
      {{- include "chronik.pod" . | nindent 6 }}
      hostname: {{ $name }}-0
      restartPolicy: Never
      {{- if and (include "chronik.hasAccount" .) (lookup "v1" "ServiceAccount" .Release.Namespace $name) }}
      serviceAccountName: {{ $name }}
      {{- end }}
      automountServiceAccountToken: false
      containers:
        - name: chronik
          {{- include "chronik.jobContainer" . | nindent 10 }}
          args: [config, check, /etc/chronik/chronik.toml]
          env:
            - {name: POD_NAME, value: {{ $name }}-0}
            {{- range $inputs.env }}
            {{- if and (eq .name "CHRONIK_CLUSTER_SECRET") .valueFrom (not $.Values.clusterSecret.existingSecret) }}
            # This upgrade may be the one that generates the Secret.
            - {name: CHRONIK_CLUSTER_SECRET, value: only for the validation}
            {{- else }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
          envFrom: {{ toJson $inputs.envFrom }}
          volumeMounts:
            - {name: config, mountPath: /etc/chronik, readOnly: true}
            {{- range $inputs.mounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-check}
        {{- range $inputs.volumes }}
        {{- if or .persistentVolumeClaim .ephemeral }}
        # A claim may be attached to another Kubernetes node.
        - {name: {{ quote .name }}, emptyDir: {}}
        {{- else }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
{{- end }}
