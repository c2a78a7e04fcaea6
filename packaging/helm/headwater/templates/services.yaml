{{- $name := include "headwater.name" . -}}
# For users.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: {{ include "headwater.labels" (list . "daemon") }}
  ports:
    - {name: http, port: 7480, targetPort: http}
---
# A name for each daemon. They must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "headwater.labels" (list . "daemon") }}
  ports:
    - {name: http, port: 7480, targetPort: http}
