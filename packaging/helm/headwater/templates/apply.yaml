{{- if and .Values.deployments (ne .Values.recovery.mode "run") }}
{{- $name := include "headwater.name" . }}
{{- $deployments := dict }}
{{- range $key, $values := .Values.deployments }}
{{- include "headwater.rejectPassword" (list .uri (print "deployments." $key ".uri contains a password: use uriSecret or passwordSecret")) }}
{{- $entry := omit $values "uriSecret" "userSecret" "passwordSecret" }}
{{- range $part := list "uri" "user" "password" }}
{{- if get $values (print $part "Secret") }}{{ $_ := set $entry (print $part "File") (print $key "." $part) }}{{ end }}
{{- end }}
{{- $_ := set $deployments $key $entry }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  {{- include "headwater.metadata" (list . "{}" dict) }}
data:
  deployments.yaml: | {{- dict "deployments" $deployments | toYaml | nindent 4 }}
---
# It tells Helm, or whoever applies the manifests, whether the deployments were accepted. It is no hook, since Helm would always
# wait for one, and its API key may be created after the install.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply-{{ include "headwater.jobSuffix" . }}
  {{- include "headwater.metadata" (list . (include "headwater.labels" (list . "apply")) dict) }}
spec:
  # Six retries span ten minutes, twice the time that a daemon gets to start.
  backoffLimit: 6
  template:
    metadata:
      {{- include "headwater.podMetadata" (list . "apply" .Values.apply dict) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "headwater.applyPod" (list .) | nindent 6 }}
{{- if .Values.apply.watch }}
---
# A changed Secret changes no manifest, so no Job runs for it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-watch
  {{- include "headwater.metadata" (list . "{}" dict) }}
spec:
  replicas: 1
  # Two pods could send different passwords.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ include "headwater.labels" (list . "watch") }}
  template:
    metadata:
      {{- include "headwater.podMetadata" (list . "watch" .Values.apply dict) | nindent 6 }}
    spec:
      {{- include "headwater.applyPod" (list . "--watch") | nindent 6 }}
{{- end }}
{{- end }}
