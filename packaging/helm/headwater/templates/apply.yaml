{{- if and .Values.deployments (ne .Values.recovery.mode "run") }}
{{- $name := include "headwater.name" . }}
{{- $deployments := dict }}
{{- range $key, $values := .Values.deployments }}
{{- include "headwater.rejectPassword" (list .uri (print "deployments." $key ".uri contains a password: use uriSecret")) }}
{{- $entry := omit $values "uriSecret" }}
{{- if .uriSecret }}{{ $_ := set $entry "uriFile" (print $key ".uri") }}{{ end }}
{{- $_ := set $deployments $key $entry }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
data:
  deployments.yaml: | {{- dict "deployments" $deployments | toYaml | nindent 4 }}
---
# This is no hook: Helm would wait for it, and at the first install its API key does not exist yet.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply-{{ include "headwater.jobSuffix" . }}
  labels: {{ include "headwater.labels" (list . "apply") }}
spec:
  # Six retries span ten minutes, twice the time that a daemon gets to start.
  backoffLimit: 6
  template:
    metadata:
      labels: {{ include "headwater.labels" (list . "apply") }}
    spec:
      restartPolicy: Never
      {{- include "headwater.pod" (list . .Values.apply) | nindent 6 }}
      containers:
        - name: apply
          {{- include "headwater.container" (list . .Values.apply) | nindent 10 }}
          args:
            - apply
            - --file=/run/headwater/apply/deployments.yaml
            {{- include "headwater.clientArgs" . | nindent 12 }}
            - --key-file=/etc/headwater/operator.key
          volumeMounts:
            - {name: deployments, mountPath: /run/headwater/apply, readOnly: true}
            {{- include "headwater.clientMounts" . | nindent 12 }}
      volumes:
        - name: deployments
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: {name: {{ $name }}-apply}
              {{- range $key, $values := .Values.deployments }}
              {{- with .uriSecret }}
              - secret: {name: {{ quote .name }}, items: [{key: {{ quote .key }}, path: {{ print $key ".uri" | quote }}}]}
              {{- end }}
              {{- end }}
        {{- include "headwater.clientVolumes" (list . (include "headwater.applySecret" .)) | nindent 8 }}
{{- end }}
