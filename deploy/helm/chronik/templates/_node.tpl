{{/* What a pod advertises to clients inside Kubernetes. */}}
{{- define "chronik.advertised" -}}
{{ include "chronik.protocol" . }}://$(POD_NAME).{{ include "chronik.domain" . }}:9092
{{- end }}

{{/* JSON with the `env`, `envFrom`, `mounts` and `volumes` that a node's settings can refer to. */}}
{{- define "chronik.nodeInputs" -}}
{{- $secret := include "chronik.clusterSecret" . }}
{{- $own := list
  (dict "name" "CHRONIK_INTERNAL_ADVERTISED_LISTENER" "value" (printf "$(POD_NAME).%s:9192" (include "chronik.domain" .)))
  (dict "name" "CHRONIK_CLUSTER_SECRET" "valueFrom" (dict "secretKeyRef" (dict "name" $secret "key" "secret"))) }}
{{- if not (include "chronik.external" . | fromJson) }}
{{- $own = append $own (dict "name" "CHRONIK_ADVERTISED_LISTENERS" "value" (include "chronik.advertised" .)) }}
{{- end }}
{{- if include "chronik.profile" . }}
{{- $own = append $own (dict "name" "CHRONIK_BOOTSTRAP" "value" (include "chronik.bootstrap" .)) }}
{{- $own = append $own (dict "name" "XDG_CONFIG_HOME" "value" "/etc/chronik-client") }}
{{- end }}
{{- with (.Values.alerts).existingSecret }}
{{- $own = append $own (dict "name" "CHRONIK_ALERTS_URL" "valueFrom" (dict "secretKeyRef" (dict "name" (toString .) "key" "url"))) }}
{{- $own = append $own (dict "name" "CHRONIK_ALERTS_HEARTBEAT_URL" "valueFrom" (dict "secretKeyRef" (dict "name" (toString .) "key" "heartbeat-url" "optional" true))) }}
{{- end }}
{{- /* Server-side apply refuses a variable that is listed twice. The caller puts POD_NAME before these. */}}
{{- $extra := include "chronik.extraEnv" . | fromJsonArray }}
{{- $replaced := list }}
{{- range $extra }}{{ $replaced = append $replaced .name }}{{ end }}
{{- $env := list }}
{{- range $own }}{{ if not (has .name $replaced) }}{{ $env = append $env . }}{{ end }}{{ end }}
{{- range $extra }}{{ if ne .name "POD_NAME" }}{{ $env = append $env . }}{{ end }}{{ end }}
{{- $envFrom := list }}
{{- $mounts := list }}
{{- $volumes := list }}
{{- range $name, $secretName := dict "tls" (include "chronik.tlsSecret" .) "users" (include "chronik.usersSecret" .) "backup" (.Values.backup).existingSecret "oidc" (.Values.oidc).existingSecret }}
{{- with include "chronik.text" ($secretName | default "") }}
{{- $source := dict "secretName" . "defaultMode" 288 }}
{{- if eq $name "users" }}
{{- $_ := set $source "items" (list (dict "key" "admin" "path" "admin")) }}
{{- else if eq $name "backup" }}
{{- $envFrom = list (dict "secretRef" (dict "name" .)) }}
{{- end }}
{{- $mounts = append $mounts (dict "name" $name "mountPath" (print "/etc/chronik-" $name) "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" $name "secret" $source) }}
{{- end }}
{{- end }}
{{- range .Values.extraVolumes }}
{{- if or (has .name (list "data" "journal" "config" "pod-config" "token" "tls" "users" "backup")) (and (eq (toString .name) "oidc") ($.Values.oidc).existingSecret) }}
{{- fail (printf "extraVolumes: the chart has a volume %s itself; choose another name" .name) }}
{{- end }}
{{- end }}
{{- $mounts = concat $mounts (include "chronik.typed" (.Values.extraVolumeMounts | default list) | fromJsonArray) }}
{{- $volumes = concat $volumes (include "chronik.typed" (.Values.extraVolumes | default list) | fromJsonArray) }}
{{- toJson (dict "env" $env "envFrom" $envFrom "mounts" $mounts "volumes" $volumes) }}
{{- end }}

{{/* The pod template of the nodes. */}}
{{- define "chronik.nodePod" -}}
{{- $name := include "chronik.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" (not (empty (include "chronik.tlsSecret" .))) }}
{{- $external := include "chronik.external" . | fromJson }}
{{- $rackLabel := include "chronik.rackLabel" . }}
{{- $isConfigured := or $external $rackLabel }}
{{- $inputs := include "chronik.nodeInputs" . | fromJson -}}
metadata:
  labels: {{- include "chronik.selector" . | nindent 4 }}
    {{- range $key, $value := include "chronik.flat" ((.Values.backup).podLabels | default dict) | fromJson }}
    {{ toJson $key }}: {{ toJson $value }}
    {{- end }}
  annotations: {{ include "chronik.flat" .Values.podAnnotations }}
spec:
  {{- include "chronik.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  {{- if include "chronik.hasAccount" . }}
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
              matchLabels: {{- include "chronik.selector" . | nindent 16 }}
  {{- end }}
  {{- if .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{ include "chronik.typed" .Values.topologySpreadConstraints }}
  {{- else if $rackLabel }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: {{ quote $rackLabel }}
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- include "chronik.selector" . | nindent 10 }}
  {{- end }}
  {{- if $isConfigured }}
  initContainers:
    - name: configure
      {{- include "chronik.container" . | nindent 6 }}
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
        - --advertise={{ include "chronik.advertised" $ }}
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
      {{- include "chronik.container" . | nindent 6 }}
      args: [start]
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        {{- range $inputs.env }}
        - {{ toJson . }}
        {{- end }}
      {{- with $inputs.envFrom }}
      envFrom: {{ toJson . }}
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
        {{- if include "chronik.hasJournal" . }}
        - {name: journal, mountPath: /var/lib/chronik-journal}
        {{- end }}
        {{- if include "chronik.profile" . }}
        - {name: config, mountPath: /etc/chronik-client/chronik, readOnly: true}
        {{- end }}
        {{- range $inputs.mounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - name: config
      configMap: {name: {{ include "chronik.configMap" . }}}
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
    {{- range $inputs.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
