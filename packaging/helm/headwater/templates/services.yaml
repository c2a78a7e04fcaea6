{{- $name := include "headwater.name" . -}}
# For users.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "headwater.metadata" (list . "{}" ((.Values.service).annotations | default dict)) }}
spec:
  {{- range $key, $value := pick (.Values.service | default dict) "type" "ipFamilyPolicy" "ipFamilies" "loadBalancerSourceRanges" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector: {{ include "headwater.labels" (list . "daemon") }}
  ports:
    - {name: http, port: 7480, targetPort: http}
---
# A name for each daemon. They must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- include "headwater.metadata" (list . "{}" dict) }}
spec:
  clusterIP: None
  {{- range $key, $value := pick (.Values.service | default dict) "ipFamilyPolicy" "ipFamilies" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  publishNotReadyAddresses: true
  selector: {{ include "headwater.labels" (list . "daemon") }}
  ports:
    - {name: http, port: 7480, targetPort: http}
