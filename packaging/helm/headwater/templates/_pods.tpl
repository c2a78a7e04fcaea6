{{- /* What every pod has. Takes the root and the values of a component. */ -}}
{{- define "headwater.pod" -}}
automountServiceAccountToken: false
# Kubernetes would set variables that begin with HEADWATER_, as settings do.
enableServiceLinks: false
securityContext: {{- toYaml (first .).Values.podSecurityContext | nindent 2 }}
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key, $value := pick (last .) "serviceAccountName" "nodeSelector" "tolerations" "affinity" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- /* What every container has. Takes the root and the values of a component. */ -}}
{{- define "headwater.container" -}}
{{- $root := first . -}}
image: {{ $root.Values.image.repository }}:{{ $root.Values.image.tag | default $root.Chart.AppVersion }}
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
- --config={{ ternary "/etc/headwater" "/run/headwater/config" .Values.settingsFromSecret }}/daemon.yaml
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
  configMap: {name: {{ include "headwater.name" . }}}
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

{{- /* Agents and the apply Job are clients: they get an API key and the CA certificate, but not the private key. */ -}}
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
