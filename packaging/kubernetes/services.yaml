# Rendered from the Helm chart.
---
# Source: headwater/templates/services.yaml
# For users.
apiVersion: v1
kind: Service
metadata:
  name: headwater
spec:
  selector: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: daemon}
  ports:
    - {name: http, port: 7480, targetPort: http}
---
# Source: headwater/templates/services.yaml
# A name for each daemon. They must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: headwater-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: daemon}
  ports:
    - {name: http, port: 7480, targetPort: http}
