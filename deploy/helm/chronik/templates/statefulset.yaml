{{- $name := include "chronik.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" (not (empty .Values.tls.existingSecret)) }}
{{- if lt (int .Values.voters) 1 }}
{{- fail "voters must be at least 1" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ int .Values.replicas }}
  # The voters wait for each other, so they must start together. An update still replaces one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "chronik.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "chronik.selector" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "chronik.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "chronik.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.preStopWaitSeconds 60 }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "chronik.selector" . | nindent 20 }}
        {{- end }}
      containers:
        - name: chronik
          {{- include "chronik.container" . | nindent 10 }}
          args: [start]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: CHRONIK_ADVERTISED_LISTENERS
              value: {{ include "chronik.protocol" . }}://$(POD_NAME).{{ include "chronik.domain" . }}:9092
            - name: CHRONIK_INTERNAL_ADVERTISED_LISTENER
              value: $(POD_NAME).{{ include "chronik.domain" . }}:9192
            - name: CHRONIK_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.clusterSecret.existingSecret | default (printf "%s-cluster" $name) | quote }}
                  key: secret
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: internal, containerPort: 9192}
            - {name: http, containerPort: 9080}
          # A new pod is not ready until its replicas are in sync, so neither an update nor an eviction takes the
          # next pod before that. It may take a day.
          startupProbe:
            httpGet: {path: /caught-up, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 43200
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          {{- /* With fewer than three voters every restart interrupts the service, and waiting cannot help. */}}
          {{- if and (ge (min .Values.voters .Values.replicas) 3) (gt (int .Values.preStopWaitSeconds) 0) }}
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/chronik, health, --can-restart, --wait, {{ int .Values.preStopWaitSeconds }}s]
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/chronik}
            - {name: config, mountPath: /etc/chronik, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/chronik-tls, readOnly: true}
            {{- end }}
            {{- if .Values.auth.existingSecret }}
            - {name: users, mountPath: /etc/chronik-users, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.auth.existingSecret }}
        - name: users
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
            items: [{key: admin, path: admin}]
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
