{{- $name := include "headwater.name" . }}
{{- if .Values.prometheus.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "headwater.metadata" (list . (toJson .Values.prometheus.labels) dict) }}
spec:
  selector:
    matchLabels: {{ include "headwater.labels" (list . "daemon") }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      scheme: {{ include "headwater.scheme" . }}
      {{- with .Values.tls.existingSecret }}
      tlsConfig:
        serverName: {{ $name }}
        ca: {secret: {name: {{ . }}, key: ca.crt}}
      {{- end }}
{{- end }}
{{- if .Values.prometheus.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "headwater.metadata" (list . (toJson .Values.prometheus.labels) dict) }}
spec: {{- .Files.Get "files/rules.yaml" | nindent 2 }}
{{- end }}
