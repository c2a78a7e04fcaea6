{{- if ne .Values.recovery.mode "none" }}
{{- $name := include "headwater.name" . }}
{{- $run := eq .Values.recovery.mode "run" }}
{{- if $run }}
# The first daemon takes this claim over by its name. While its former claim exists, Helm rejects the release.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: state-{{ $name }}-0
  {{- include "headwater.metadata" (list . (include "headwater.labels" (list . "daemon")) (dict "helm.sh/resource-policy" "keep")) }}
spec: {{- include "headwater.claim" . | nindent 2 }}
---
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}
# A rollback to this revision would stop all daemons, and recover again. The API server rejects this name, and Helm shows it. The
# lookup keeps the hook out of `helm template`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: this revision stops all daemons for a recovery, so nothing was changed; now roll back to a revision without recovery.mode=run
  annotations: {helm.sh/hook: pre-rollback}
---
{{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-recover-{{ include "headwater.jobSuffix" . }}
  {{- include "headwater.metadata" (list . (include "headwater.labels" (list . "recovery")) dict) }}
spec:
  # A person must read the report of a failure: exit code 10 means that the recovery is done, with losses.
  backoffLimit: 0
  template:
    metadata:
      {{- include "headwater.podMetadata" (list . "recovery" .Values.daemons dict) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "headwater.pod" (list . .Values.daemons) | nindent 6 }}
      containers:
        - name: recover
          {{- include "headwater.container" (list . .Values.daemons) | nindent 10 }}
          args:
            - cluster
            - recover
            - {{ ternary "--yes" "--dry-run" $run }}
            {{- if and $run .Values.recovery.force }}
            - --force
            {{- end }}
            {{- include "headwater.nodeArgs" . | nindent 12 }}
          env:
            - {name: HEADWATER_NET_ADVERTISE, value: "{{ $name }}-0.{{ $name }}-nodes:7480"}
            {{- range .Values.daemons.env }}
            - {{ toJson . }}
            {{- end }}
          volumeMounts: {{- include "headwater.nodeMounts" . | nindent 12 }}
      volumes:
        - name: state
          {{- if $run }}
          persistentVolumeClaim: {claimName: state-{{ $name }}-0}
          {{- else }}
          emptyDir: {}
          {{- end }}
        {{- include "headwater.nodeVolumes" . | nindent 8 }}
{{- end }}
