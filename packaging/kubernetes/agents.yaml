# Rendered from the Helm chart.
---
# Source: headwater/templates/agents.yaml
# An agent has no port, and so no probes: the daemons raise an alert if none reports.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: headwater-agent
spec:
  # For each source one agent works, and the others stand by.
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  # An agent with wrong settings ends sooner, which stops the update.
  minReadySeconds: 3
  selector:
    matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: agent}
  template:
    metadata:
      labels: {"app.kubernetes.io/component":"agent","app.kubernetes.io/name":"headwater"}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      # Kubernetes would set variables that begin with HEADWATER_, as settings do.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: agent}
      containers:
        - name: agent
          image: headwater:0.6.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 384Mi
          args:
            - agent
            - --service=http://headwater-0.headwater-nodes:7480,http://headwater-1.headwater-nodes:7480,http://headwater-2.headwater-nodes:7480
            - --key-file=/etc/headwater/agent.key
            - --id-file=/var/lib/headwater/agent.id
            - --log-format=json
          volumeMounts:
            - {name: state, mountPath: /var/lib/headwater}
            - {name: key, mountPath: /etc/headwater, readOnly: true}
      volumes:
        - {name: state, emptyDir: {}}
        - name: key
          secret: {secretName: headwater-agent, defaultMode: 288} # 0440
