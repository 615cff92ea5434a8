{{- /* Refuses an upgrade that would interrupt the service, or never finish. */}}

{{/* Not empty for an upgrade that replaces the pods, unless the user has turned its checks off. */}}
{{- define "chronik.isChecked" -}}
{{- $before := include "chronik.installed" . | fromJson | dig "metadata" "annotations" "chronik/pod-template" "" }}
{{- $isSkipped := eq (include "chronik.text" .Values.skipChecksInRevision) (toString .Release.Revision) }}
{{- if and .Release.IsUpgrade (int .Values.replicas) (not $isSkipped) (ne $before (include "chronik.nodePod" . | sha256sum)) }}true{{ end }}
{{- end }}

{{- define "chronik.override" -}}
To upgrade anyway, add --set skipChecksInRevision={{ .Release.Revision }}
{{- end }}

{{/* Kubernetes replaces the last pod first, and does not look at the pods before the one that it stops. */}}
{{- define "chronik.checkPods" -}}
{{- $down := list }}
{{- $refused := list }}
{{- range $ordinal, $pod := include "chronik.pods" . | fromJsonArray }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if ge $ordinal (int $.Values.replicas) }}
{{- else if $isReady }}
{{- $refused = $down }}
{{- else }}
{{- $down = append $down (printf "%s-%d" (include "chronik.name" $) $ordinal) }}
{{- end }}
{{- end }}
{{- with $refused }}
{{- fail (printf "this upgrade would stop healthy pods while %s is not ready, which can interrupt writes: repair it or wait for it first. %s" (join " and " .) (include "chronik.override" $)) }}
{{- end }}
{{- end }}

{{/* `chronik.internal.tls` in the text of a node's file. */}}
{{- define "chronik.internalTls" -}}
{{- regexFind `"chronik.internal.tls" = "[A-Za-z]+` . | splitList `"` | last | lower | default "off" }}
{{- end }}

{{/* A new pod must be able to connect to the old ones. */}}
{{- define "chronik.checkPeers" -}}
{{- $pods := include "chronik.pods" . | fromJsonArray | compact }}
{{- if and (gt (len $pods) 1) (gt (int .Values.replicas) 1) }}
{{- $restart := printf "upgrade with only --set replicas=0, wait until the pods are gone, and repeat this upgrade with --set replicas=%d" (int .Values.replicas) }}
{{- $config := include "chronik.config" . }}
{{- $env := (include "chronik.nodeInputs" . | fromJson).env }}
{{- $steps := dict "off" 0 "accept" 1 "connect" 2 "require" 3 }}
{{- $wanted := include "chronik.internalTls" $config }}
{{- range $pod := $pods }}
{{- with lookup "v1" "ConfigMap" $.Release.Namespace (include "chronik.configMapOf" $pod.spec) }}
{{- $running := dig "data" "chronik.toml" "" . | include "chronik.internalTls" }}
{{- if and (hasKey $steps $running) (hasKey $steps $wanted) (not (has (sub (get $steps $wanted) (get $steps $running) | int) (list -1 0 1))) }}
{{- $order := lt (get $steps $running) (get $steps $wanted) | ternary "accept, then connect, then require" "connect, then accept, then off" }}
{{- fail (printf "pods with chronik.internal.tls=%s cannot connect to %s, which has %s. Keep TLS on, and upgrade with --set config.chronik.internal.tls=%s; let each rollout finish. Or %s. %s" $wanted $pod.metadata.name $running $order $restart (include "chronik.override" $)) }}
{{- end }}
{{- end }}
{{- range $pod.spec.containers }}
{{- if and (eq .name "chronik") (not (regexMatch "(?i)cluster.previous.secret" (print $config $env))) }}
{{- $old := include "chronik.secretIn" (dict "root" $ "env" .env) }}
{{- if and $old (ne $old (include "chronik.secretIn" (dict "root" $ "env" $env))) }}
{{- fail (printf "pods with another cluster secret cannot connect to %s. Put the current value into the new Secret first, or %s. %s" $pod.metadata.name $restart (include "chronik.override" $)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The cluster secret among the variables `env`, in base64. */}}
{{- define "chronik.secretIn" -}}
{{- range .env }}
{{- if eq .name "CHRONIK_CLUSTER_SECRET" }}
{{- with dig "valueFrom" "secretKeyRef" dict . }}
{{- lookup "v1" "Secret" $.root.Release.Namespace .name | default dict | dig "data" .key "" }}
{{- else }}
{{- .value | default "" | b64enc }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Kubernetes does not let the claims of a StatefulSet change. */}}
{{- define "chronik.checkJournal" -}}
{{- $installed := include "chronik.installed" . | fromJson }}
{{- if $installed.metadata }}
{{- $before := "" }}
{{- range $installed.spec.volumeClaimTemplates }}
{{- if eq .metadata.name "journal" }}{{ $before = list (include "chronik.bytes" .spec.resources.requests.storage) (.spec.storageClassName | default "") | toJson }}{{ end }}
{{- end }}
{{- $after := "" }}
{{- if include "chronik.hasJournal" . }}{{ $after = list (include "chronik.journalSize" . | include "chronik.bytes") (include "chronik.journalClass" .) | toJson }}{{ end }}
{{- $replace := printf "run `kubectl delete statefulset -n %s %s --cascade=orphan`, which keeps the pods running, and repeat this upgrade" .Release.Namespace $installed.metadata.name }}
{{- if eq $before $after }}
{{- else if not $before }}
{{- fail (printf "a StatefulSet cannot get another volume: %s. Then delete the pods one at a time, from the first, each when all are ready" $replace) }}
{{- else if not $after }}
{{- fail (printf "a StatefulSet cannot lose a volume: upgrade with only --set config.chronik.journal.dir=/var/lib/chronik, which moves the journals back, and let the rollout finish. Then %s with --set config.chronik.journal.dir=null" $replace) }}
{{- else }}
{{- fail (printf "the size and the class of the journal's claims cannot change: keep these values, and grow the claims with `kubectl patch pvc`. To change them for new claims only, %s" $replace) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The setting `name` must not put data on the read-only root, or on a volume that ends with the pod. */}}
{{- define "chronik.checkDirectory" -}}
{{- if hasPrefix "/" .path }}
{{- $lasting := list "/var/lib/chronik" }}
{{- if include "chronik.hasJournal" .root }}{{ $lasting = append $lasting "/var/lib/chronik-journal" }}{{ end }}
{{- range $volume := .root.Values.extraVolumes }}
{{- range $.root.Values.extraVolumeMounts }}
{{- if and (eq .name $volume.name) (not (or (hasKey $volume "emptyDir") $volume.ephemeral)) }}{{ $lasting = append $lasting .mountPath }}{{ end }}
{{- end }}
{{- end }}
{{- $isLasting := false }}
{{- range $lasting }}{{ $isLasting = or $isLasting (hasPrefix (print (clean .) "/") (print (clean $.path) "/")) }}{{ end }}
{{- if not $isLasting }}
{{- fail (printf "%s: %s is on no volume that outlasts a pod; see extraVolumes and extraVolumeMounts" .name .path) }}
{{- end }}
{{- end }}
{{- end }}
