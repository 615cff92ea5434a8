{{- $name := include "chronik.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" (not (empty .Values.tls.existingSecret)) }}
{{- if lt (int .Values.voters) 1 }}
{{- fail "voters must be at least 1" }}
{{- end }}
{{- $external := include "chronik.external" . | fromJson }}
{{- $rackLabel := include "chronik.rackLabel" . }}
{{- $isConfigured := or $external $rackLabel }}
{{- $backupSecret := include "chronik.text" (.Values.backup).existingSecret }}
{{- $scale := include "chronik.scale" . | fromJson }}
{{- $advertised := printf "%s://$(POD_NAME).%s:9092" (include "chronik.protocol" .) (include "chronik.domain" .) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    chronik/nodes: {{ int $scale.nodes | quote }}
    chronik/removed-claims: {{ join "," $scale.removedClaims | quote }}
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
        {{- range $key, $value := include "chronik.flat" ((.Values.backup).podLabels | default dict) | fromJson }}
        {{ toJson $key }}: {{ toJson $value }}
        {{- end }}
      annotations:
        checksum/config: {{ include "chronik.config" . | sha256sum | quote }}
        {{- range $key, $value := include "chronik.flat" .Values.podAnnotations | fromJson }}
        {{ toJson $key }}: {{ toJson $value }}
        {{- end }}
    spec:
      {{- include "chronik.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      {{- if or $isConfigured (.Values.backup).serviceAccountAnnotations }}
      serviceAccountName: {{ $name }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.preStopWaitSeconds 60 }}
      {{- if .Values.affinity }}
      affinity: {{ include "chronik.typed" .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "chronik.selector" . | nindent 20 }}
      {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ include "chronik.typed" .Values.topologySpreadConstraints }}
      {{- else if $rackLabel }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ quote $rackLabel }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "chronik.selector" . | nindent 14 }}
      {{- end }}
      {{- if $isConfigured }}
      initContainers:
        - name: configure
          {{- include "chronik.container" . | nindent 10 }}
          args:
            - kubernetes
            - configure
            - --from=/etc/chronik-shared/chronik.toml
            - --to=/etc/chronik/chronik.toml
            {{- with $rackLabel }}
            - --node=$(NODE_NAME)
            - {{ printf "--rack-label=%s" . | quote }}
            {{- end }}
            {{- with $external }}
            - --service=$(POD_NAME)-external
            - --advertise={{ $advertised }}
            {{- with .host | default (ternary "$(NODE_IP)" "" (eq .type "NodePort")) }}
            - {{ printf "--host=%s" . | quote }}
            {{- end }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          # An init container adds nothing to the pod's total unless it requests more than the node.
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/chronik-shared, readOnly: true}
            - {name: pod-config, mountPath: /etc/chronik}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: chronik
          {{- include "chronik.container" . | nindent 10 }}
          args: [start]
          {{- $secret := include "chronik.text" .Values.clusterSecret.existingSecret | default (printf "%s-cluster" $name) }}
          {{- $env := list
            (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name")))
            (dict "name" "CHRONIK_INTERNAL_ADVERTISED_LISTENER" "value" (printf "$(POD_NAME).%s:9192" (include "chronik.domain" .)))
            (dict "name" "CHRONIK_CLUSTER_SECRET" "valueFrom" (dict "secretKeyRef" (dict "name" $secret "key" "secret"))) }}
          {{- if not $external }}
          {{- $env = append $env (dict "name" "CHRONIK_ADVERTISED_LISTENERS" "value" $advertised) }}
          {{- end }}
          {{- $extraEnv := include "chronik.extraEnv" . | fromJsonArray }}
          {{- $replaced := list }}
          {{- range $extraEnv }}{{ $replaced = append $replaced .name }}{{ end }}
          env:
            {{- /* Server-side apply refuses a variable that is listed twice. Later ones may refer to POD_NAME. */}}
            {{- range $env }}
            {{- if or (eq .name "POD_NAME") (not (has .name $replaced)) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            {{- range $extraEnv }}
            {{- if ne .name "POD_NAME" }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
          {{- with $backupSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: internal, containerPort: 9192}
            - {name: http, containerPort: 9080}
            {{- if include "chronik.isTrue" (.Values.schemaRegistry).enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- if $external }}
            - {name: external, containerPort: 9094}
            {{- end }}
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
            - {name: {{ if $isConfigured }}pod-{{ end }}config, mountPath: /etc/chronik, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/chronik-tls, readOnly: true}
            {{- end }}
            {{- if .Values.auth.existingSecret }}
            - {name: users, mountPath: /etc/chronik-users, readOnly: true}
            {{- end }}
            {{- if $backupSecret }}
            - {name: backup, mountPath: /etc/chronik-backup, readOnly: true}
            {{- end }}
      volumes:
        {{- with $backupSecret }}
        - name: backup
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        - name: config
          configMap: {name: {{ $name }}}
        {{- if $isConfigured }}
        - name: pod-config
          emptyDir: {}
        # Only the init container mounts the token.
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- end }}
        {{- with include "chronik.text" (.Values.tls.existingSecret | default "") }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with include "chronik.text" (.Values.auth.existingSecret | default "") }}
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
        {{- with include "chronik.text" (.Values.persistence.storageClass | default "") }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ (include "chronik.volumes" . | fromJson).templateSize | quote }}
