{{- $store := .Values.store }}
{{- if .Values.settingsFromSecret }}
{{- if or (compact (values $store)) .Values.settings .Values.encryption.enabled }}
{{- fail "settingsFromSecret would ignore store, encryption and settings: move them to daemon.yaml in the Secret" }}
{{- end }}
{{- else }}
{{- $uris := list (required "store.uri is missing: name a store that all daemons reach, such as s3://BUCKET/headwater" $store.uri) $store.oplogUri $store.syncUri }}
{{- range $store.copies }}{{ $uris = append $uris .uri }}{{ end }}
{{- range compact $uris }}
{{- include "headwater.rejectPassword" (list . "the URI of a store contains a password: use credentialsFile, or settingsFromSecret") }}
{{- if and (hasPrefix "file:" .) (not $.Values.daemons.volumeMounts) }}
{{- fail "a file: store needs a volume that all daemons share: set daemons.volumes and daemons.volumeMounts" }}
{{- end }}
{{- end }}
{{- $settings := dict "store" $store }}
{{- if .Values.encryption.enabled }}
{{- $_ := set $settings "encryption" (dict "masterKeyFile" "/etc/headwater/master.keys" "byDefault" "on") }}
{{- end }}
{{- $text := mergeOverwrite $settings .Values.settings | toYaml }}
apiVersion: v1
{{- if include "headwater.hasSecretSettings" . }}
kind: Secret
metadata:
  name: {{ include "headwater.name" . }}-settings
  {{- include "headwater.metadata" (list . "{}" dict) }}
data:
  daemon.yaml: {{ b64enc $text }}
{{- else }}
kind: ConfigMap
metadata:
  name: {{ include "headwater.name" . }}
  {{- include "headwater.metadata" (list . "{}" dict) }}
data:
  daemon.yaml: | {{- nindent 4 $text }}
{{- end }}
{{- end }}
