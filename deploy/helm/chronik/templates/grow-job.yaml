{{- with $job := include "chronik.growJob" . }}
{{- $account := printf "%s-grow" (include "chronik.name" $) }}
{{- $volumes := include "chronik.volumes" $ | fromJson }}
# This Job is not a hook, so storage that cannot grow does not fail the upgrade.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
spec:
  # The attempts span about 20 minutes, in which the claims of new pods are created and bound.
  backoffLimit: 7
  template:
    metadata:
      labels: {{- include "chronik.labels" $ | nindent 8 }}
    spec:
      {{- include "chronik.pod" $ | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $account }}
      automountServiceAccountToken: true
      containers:
        - name: grow
          {{- include "chronik.jobContainer" $ | nindent 10 }}
          args: {{ concat (list "kubernetes" "grow-volumes" "--size" $volumes.size) $volumes.smallClaims | toJson }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $account }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: {{ toJson $volumes.smallClaims }}
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account }}
  labels: {{- include "chronik.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
