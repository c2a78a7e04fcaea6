{{- /* Takes the root, a component, its values, and the chart's annotations. The labels that selectors need cannot be replaced. */ -}}
{{- define "headwater.podMetadata" -}}
{{- $root := first . }}
{{- $values := index . 2 -}}
labels: {{ merge (include "headwater.labels" (slice . 0 2) | fromYaml) ($values.podLabels | default dict) ($root.Values.commonLabels | default dict) | toJson }}
{{- with merge (dict) ($values.podAnnotations | default dict) (last .) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* What every pod has. Takes the root and the values of a component. */ -}}
{{- define "headwater.pod" -}}
automountServiceAccountToken: {{ (last .).automountServiceAccountToken | default false }}
# Kubernetes would set variables that begin with HEADWATER_, as settings do.
enableServiceLinks: false
securityContext: {{- mergeOverwrite (deepCopy (first .).Values.podSecurityContext) ((last .).podSecurityContext | default dict) | toYaml | nindent 2 }}
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key, $value := pick (last .) "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- /* What every container has. Takes the root and the values of a component. */ -}}
{{- define "headwater.container" -}}
{{- $root := first . -}}
{{- $image := $root.Values.image -}}
image: {{ $image.repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag | default $root.Chart.AppVersion }}{{ end }}
{{- with $image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{- toYaml (last .).resources | nindent 2 }}
{{- end }}

{{- /* Takes the root and a component. */ -}}
{{- define "headwater.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{ include "headwater.labels" . }}
{{- end }}

{{- /* Daemons and the recovery Job have the same directory, settings and volumes. */ -}}
{{- define "headwater.nodeArgs" -}}
- --dir=/var/lib/headwater/node
- --config={{ include "headwater.settingsFile" . }}
{{- end }}

{{- define "headwater.settingsFile" -}}
{{ ternary "/etc/headwater" "/run/headwater/config" .Values.settingsFromSecret }}/daemon.yaml
{{- end }}

{{- define "headwater.nodeMounts" -}}
- {name: state, mountPath: /var/lib/headwater}
- {name: secrets, mountPath: /etc/headwater, readOnly: true}
{{- if not .Values.settingsFromSecret }}
- {name: config, mountPath: /run/headwater/config, readOnly: true}
{{- end }}
{{- range .Values.daemons.volumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "headwater.nodeVolumes" -}}
- name: secrets
  secret: {secretName: {{ .Values.existingSecret | default (include "headwater.name" .) }}, defaultMode: 288} # 0440
{{- if not .Values.settingsFromSecret }}
- name: config
  {{- if include "headwater.hasSecretSettings" . }}
  secret: {secretName: {{ include "headwater.name" . }}-settings, defaultMode: 288} # 0440
  {{- else }}
  configMap: {name: {{ include "headwater.name" . }}}
  {{- end }}
{{- end }}
{{- range .Values.daemons.volumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "headwater.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .Values.daemons.storage.size }}}}
{{- with .Values.daemons.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- /* Agents and the pods of `apply` are clients: they get an API key and the CA certificate, but not the private key. */ -}}
{{- define "headwater.clientArgs" -}}
- --service={{ include "headwater.addresses" (list . (print (include "headwater.scheme" .) "://")) }}
{{- if .Values.tls.existingSecret }}
- --ca-file=/run/headwater/tls/ca.crt
{{- end }}
{{- end }}

{{- define "headwater.clientMounts" -}}
- {name: key, mountPath: /etc/headwater, readOnly: true}
{{- if .Values.tls.existingSecret }}
- {name: tls, mountPath: /run/headwater/tls, readOnly: true}
{{- end }}
{{- end }}

{{- /* Takes the root and the Secret with the API key. */ -}}
{{- define "headwater.clientVolumes" -}}
- name: key
  secret: {secretName: {{ last . }}, defaultMode: 288} # 0440
{{- with (first .).Values.tls.existingSecret }}
- name: tls
  secret: {secretName: {{ . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- end }}

{{- /* Takes a URI and the error. The schema could check this too, but its errors quote the value. */ -}}
{{- define "headwater.rejectPassword" -}}
{{- if regexMatch "(?i)://[^/?@]*:.*@|password=" (first . | default "") }}{{ fail (last .) }}{{ end -}}
{{- end }}

{{- /* Not empty if the settings have a value that may be a credential, as the address of a webhook is. */ -}}
{{- define "headwater.hasSecretSettings" -}}
{{- $alerts := .Values.settings.alerts | default dict }}
{{- if or (pick $alerts "webhook" "webhookHeader" "webhookProxy" "slack" "teams" "pagerDutyKey" "smtp" "heartbeat") (.Values.settings.encryption).masterKeyCommand }}yes{{ end }}
{{- end }}

{{- /* The pod of `headwater apply`. Takes the root, and further arguments. */ -}}
{{- define "headwater.applyPod" -}}
{{- $root := first . }}
{{- $values := $root.Values.apply -}}
{{ include "headwater.pod" (list $root $values) }}
containers:
  - name: apply
    {{- include "headwater.container" (list $root $values) | nindent 4 }}
    args:
      - apply
      - --file=/run/headwater/apply/deployments.yaml
      {{- include "headwater.clientArgs" $root | nindent 6 }}
      - --key-file=/etc/headwater/operator.key
      {{- range rest . }}
      - {{ . }}
      {{- end }}
    volumeMounts:
      - {name: deployments, mountPath: /run/headwater/apply, readOnly: true}
      {{- include "headwater.clientMounts" $root | nindent 6 }}
volumes:
  - name: deployments
    projected:
      defaultMode: 288 # 0440
      sources:
        - configMap: {name: {{ include "headwater.name" $root }}-apply}
        {{- range $key, $deployment := $root.Values.deployments }}
        {{- range $part := list "uri" "user" "password" }}
        {{- with get $deployment (print $part "Secret") }}
        - secret: {name: {{ quote .name }}, items: [{key: {{ quote .key }}, path: {{ print $key "." $part | quote }}}]}
        {{- end }}
        {{- end }}
        {{- end }}
  {{- include "headwater.clientVolumes" (list $root (include "headwater.applySecret" $root)) | nindent 2 }}
{{- end }}
