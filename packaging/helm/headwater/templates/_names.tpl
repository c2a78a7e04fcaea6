{{- define "headwater.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-headwater") (contains "headwater" .Release.Name) -}}
{{- /* The name of a Job has at most 63 characters, and its suffix takes 17. */ -}}
{{- if gt (len $name) 46 }}{{ fail (print $name " is longer than 46 characters: use a shorter release name") }}{{ end -}}
{{- $name -}}
{{- end }}

{{- /* Takes the root and a component. A selector cannot change in an upgrade, so it holds no version. */ -}}
{{- define "headwater.labels" -}}
{app.kubernetes.io/name: {{ include "headwater.name" (first .) }}, app.kubernetes.io/component: {{ last . }}}
{{- end }}

{{- /* Labels and annotations of an object. Takes the root, its own labels as YAML, and its own annotations. */ -}}
{{- define "headwater.metadata" -}}
{{- $root := first . }}
{{- with merge (index . 1 | fromYaml) ($root.Values.commonLabels | default dict) }}
  labels: {{ toJson . }}
{{- end }}
{{- with merge (dict) (last .) ($root.Values.commonAnnotations | default dict) }}
  annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* A Job cannot be changed or run again, so every upgrade needs a new name. `helm template` has no revisions. */ -}}
{{- define "headwater.jobSuffix" -}}
{{ list .Values .Chart.Version .Release.Revision | toJson | sha256sum | trunc 8 }}
{{- end }}

{{- define "headwater.scheme" -}}
{{ if .Values.tls.existingSecret }}https{{ else }}http{{ end }}
{{- end }}

{{- /* Takes the root and a prefix for each address. */ -}}
{{- define "headwater.addresses" -}}
{{- $name := include "headwater.name" (first .) -}}
{{- range $n := until (int (first .).Values.daemons.replicas) -}}
{{ if $n }},{{ end }}{{ last $ }}{{ $name }}-{{ $n }}.{{ $name }}-nodes:7480
{{- end -}}
{{- end }}

{{- define "headwater.agentSecret" -}}
{{ .Values.agents.existingSecret | default (print (include "headwater.name" .) "-agent") }}
{{- end }}

{{- define "headwater.applySecret" -}}
{{ .Values.apply.existingSecret | default (print (include "headwater.name" .) "-apply") }}
{{- end }}
