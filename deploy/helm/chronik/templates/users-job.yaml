{{- if .Values.auth.users }}
{{- $secret := required "auth.users needs auth.existingSecret, with a password for each user" .Values.auth.existingSecret }}
{{- $name := include "chronik.name" . }}
{{- $login := list "--bootstrap" (printf "%s-0.%s:9092" $name (include "chronik.domain" .))
  "--sasl-username" "admin" "--sasl-password-file" "/etc/chronik-users/admin" }}
{{- if .Values.tls.existingSecret }}
{{- $login = concat $login (list "--tls-ca" "/etc/chronik-tls/ca.crt") }}
{{- end }}
{{- /* The image has no shell, so each command is a container. */}}
{{- $commands := list (list "cluster" "status" "--wait-healthy" "10m") }}
{{- range $user := .Values.auth.users }}
{{- $commands = append $commands (list "user" "create" $user.name "--if-not-exists" "--password-file" (printf "/etc/chronik-users/%s" $user.name)) }}
{{- range $user.acls }}
{{- $commands = append $commands (concat (list "acl" "add" "--principal" (printf "User:%s" $user.name)) (toStrings .)) }}
{{- end }}
{{- end }}
{{- $commands = append $commands (list "user" "list") }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-users
  labels: {{- include "chronik.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      labels: {{- include "chronik.labels" . | nindent 8 }}
    spec:
      {{- include "chronik.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      initContainers:
        {{- range $index, $command := $commands }}
      {{- if eq (add1 $index) (len $commands) }}
      containers:
      {{- end }}
        - name: step-{{ $index }}
          {{- include "chronik.container" $ | nindent 10 }}
          args: {{ concat $command $login | toJson }}
          volumeMounts:
            - {name: users, mountPath: /etc/chronik-users, readOnly: true}
            {{- if $.Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/chronik-tls, readOnly: true}
            {{- end }}
        {{- end }}
      volumes:
        - name: users
          secret: {secretName: {{ quote $secret }}, defaultMode: 288}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
{{- end }}
