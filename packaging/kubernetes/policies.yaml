# Rendered from the Helm chart.
---
# Source: headwater/templates/policies.yaml
# Outgoing connections are not limited, since sources, stores and targets of restores differ everywhere.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: headwater
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: headwater}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: headwater}
        - namespaceSelector:
            matchLabels:
              headwater-client: "true"
      ports:
        - {protocol: TCP, port: 7480}

---
# Source: headwater/templates/policies.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: headwater
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: daemon}
---
# Source: headwater/templates/policies.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: headwater-agent
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: agent}
