{{- $name := include "headwater.name" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "headwater.metadata" (list . "{}" dict) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "headwater.labels" (list . "daemon") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-agent
  {{- include "headwater.metadata" (list . "{}" dict) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "headwater.labels" (list . "agent") }}
{{- if .Values.networkPolicy.enabled }}
---
# Outgoing connections are not limited, since sources, stores and targets of restores differ everywhere.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "headwater.metadata" (list . "{}" dict) }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
        {{- with .Values.networkPolicy.from }}{{ toYaml . | nindent 8 }}{{ end }}
      ports:
        - {protocol: TCP, port: 7480}
{{- end }}
