{{- /*
Helm guesses types: a number in a file is a float, `--set a.b=1` makes a map, and `off` is false. These templates
return what the user wrote.
*/}}

{{/* A scalar as text, and nothing for null. A float has no exponent below 1e21 in JSON. */}}
{{- define "chronik.text" -}}
{{- if kindIs "float64" . }}
{{- /* The largest 64-bit integer, which Kafka's settings use for "unlimited", is rounded up as a float. */}}
{{- toJson . | replace "9223372036854776000" "9223372036854775807" }}
{{- else if not (kindIs "invalid" .) }}
{{- toString . }}
{{- end }}
{{- end }}

{{/* Not empty for true, also as the text of --set-string. */}}
{{- define "chronik.isTrue" -}}
{{- if eq (include "chronik.text" . | lower) "true" }}true{{ end }}
{{- end }}

{{/* A list, or one scalar, as a JSON array of strings. `- orders: 6` in YAML becomes orders:6. */}}
{{- define "chronik.texts" -}}
{{- $texts := list }}
{{- range ternary . (list .) (kindIs "slice" .) }}
{{- if kindIs "map" . }}
{{- range $key, $value := include "chronik.flat" . | fromJson }}
{{- $texts = append $texts (printf "%s:%s" $key $value) }}
{{- end }}
{{- else if not (kindIs "invalid" .) }}
{{- $texts = append $texts (include "chronik.text" .) }}
{{- end }}
{{- end }}
{{- toJson $texts }}
{{- end }}

{{/*
Copies the leaves of `from` to `to`, under their dotted names. Nested keys come last and win, because they come from
--set, which overrides the dotted keys of a file.
*/}}
{{- define "chronik.flatten" -}}
{{- range $key, $value := .from }}
{{- if not (kindIs "map" $value) }}
{{- $_ := set $.to (print $.prefix $key) $value }}
{{- end }}
{{- end }}
{{- range $key, $value := .from }}
{{- $name := print $.prefix $key }}
{{- if and (kindIs "map" $value) (has $name ($.leaves | default list)) }}
{{- $_ := set $.to $name $value }}
{{- else if kindIs "map" $value }}
{{- include "chronik.flatten" (dict "from" $value "to" $.to "prefix" (print $name ".") "leaves" $.leaves) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Labels or annotations as a JSON object of strings. */}}
{{- define "chronik.flat" -}}
{{- $leaves := dict }}
{{- $texts := dict }}
{{- include "chronik.flatten" (dict "from" . "to" $leaves "prefix" "") }}
{{- range $name, $value := $leaves }}
{{- if kindIs "slice" $value }}
{{- $_ := set $texts $name (include "chronik.texts" $value | fromJsonArray | join ",") }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $texts $name (include "chronik.text" $value) }}
{{- end }}
{{- end }}
{{- toJson $texts }}
{{- end }}

{{/* Part of a pod's specification as JSON, with strings in the fields that Kubernetes defines as strings. */}}
{{- define "chronik.typed" -}}
{{- $copy := deepCopy . }}
{{- include "chronik.retype" $copy }}
{{- toJson $copy }}
{{- end }}

{{- define "chronik.retype" -}}
{{- if kindIs "slice" . }}
{{- range . }}{{ include "chronik.retype" . }}{{ end }}
{{- else if kindIs "map" . }}
{{- range $field, $value := . }}
{{- if has $field (list "name" "key" "value") }}
{{- $_ := set $ $field (include "chronik.text" $value) }}
{{- else if has $field (list "values" "namespaces") }}
{{- $_ := set $ $field (include "chronik.texts" $value | fromJsonArray) }}
{{- else if eq $field "matchLabels" }}
{{- $_ := set $ $field (include "chronik.flat" $value | fromJson) }}
{{- else }}
{{- include "chronik.retype" $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* A Kubernetes quantity in bytes. */}}
{{- define "chronik.bytes" -}}
{{- $text := include "chronik.text" . }}
{{- $number := regexFind "^[0-9.]+([eE][-+]?[0-9]+)?" $text }}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- $unit := get $units (trimPrefix $number $text) }}
{{- if not (and $number $unit) }}
{{- fail (printf "%q is not a size: write it as 20Gi or 500G" $text) }}
{{- end }}
{{- mulf $number $unit | ceil | int64 }}
{{- end }}
