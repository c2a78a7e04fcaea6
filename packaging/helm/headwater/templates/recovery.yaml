{{- if ne .Values.recovery.mode "none" }}
{{- $name := include "headwater.name" . }}
{{- $run := eq .Values.recovery.mode "run" }}
{{- if $run }}
# The first daemon takes this claim over by its name. While its former claim exists, Helm rejects the release.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: state-{{ $name }}-0
  labels: {{ include "headwater.labels" (list . "daemon") }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "headwater.claim" . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-recover-{{ include "headwater.jobSuffix" . }}
  labels: {{ include "headwater.labels" (list . "recovery") }}
spec:
  # A person must read the report of a failure: exit code 10 means that the recovery is done, with losses.
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "headwater.labels" (list . "recovery") }}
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
