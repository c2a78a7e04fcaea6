# An agent has no port, and so no probes: the daemons raise an alert if none reports.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "headwater.name" . }}-agent
  {{- include "headwater.metadata" (list . "{}" dict) }}
spec:
  # For each source one agent works, and the others stand by.
  replicas: {{ eq .Values.recovery.mode "run" | ternary 0 .Values.agents.replicas }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  # An agent with wrong settings ends sooner, which stops the update.
  minReadySeconds: 3
  selector:
    matchLabels: {{ include "headwater.labels" (list . "agent") }}
  template:
    metadata:
      {{- include "headwater.podMetadata" (list . "agent" .Values.agents dict) | nindent 6 }}
    spec:
      terminationGracePeriodSeconds: 30
      {{- include "headwater.pod" (list . .Values.agents) | nindent 6 }}
      {{- include "headwater.spread" (list . "agent") | nindent 6 }}
      containers:
        - name: agent
          {{- include "headwater.container" (list . .Values.agents) | nindent 10 }}
          args:
            - agent
            {{- include "headwater.clientArgs" . | nindent 12 }}
            - --key-file=/etc/headwater/agent.key
            - --id-file=/var/lib/headwater/agent.id
            - --log-format=json
            {{- range .Values.agents.args }}
            - {{ quote . }}
            {{- end }}
          {{- with .Values.agents.env }}
          env: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/headwater}
            {{- include "headwater.clientMounts" . | nindent 12 }}
            {{- range .Values.agents.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: state, emptyDir: {}}
        {{- include "headwater.clientVolumes" (list . (include "headwater.agentSecret" .)) | nindent 8 }}
        {{- range .Values.agents.volumes }}
        - {{ toJson . }}
        {{- end }}
