{{- $name := include "headwater.name" . }}
{{- if .Values.prometheus.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.prometheus.labels }}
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
  labels: {{ toJson .Values.prometheus.labels }}
spec: {{- .Files.Get "files/rules.yaml" | nindent 2 }}
{{- end }}
