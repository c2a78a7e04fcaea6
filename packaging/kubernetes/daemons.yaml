# Rendered from the Helm chart.
---
# Source: headwater/templates/daemons.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headwater
  annotations: {"headwater/storage":"20Gi"}
spec:
  serviceName: headwater-nodes
  replicas: 3
  # A daemon is ready only with a majority, so after an outage all must start at once. Updates still go one by one.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  # The others need 2 s to see that a daemon is back, and to hand replica sets over to it.
  minReadySeconds: 3
  selector:
    matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: daemon}
  template:
    metadata:
      labels: {"app.kubernetes.io/component":"daemon","app.kubernetes.io/name":"headwater"}
      annotations:
        prometheus.io/port: "7480"
        prometheus.io/scheme: http
        prometheus.io/scrape: "true"
    spec:
      # The hand-over takes up to 5 s for each replica set, and open requests get 10 s.
      terminationGracePeriodSeconds: 90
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
            matchLabels: {app.kubernetes.io/name: headwater, app.kubernetes.io/component: daemon}
      containers:
        - name: daemon
          image: headwater:0.6.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: 500m
              memory: 1Gi
          args:
            - daemon
            - --bootstrap
            - --join=headwater-0.headwater-nodes:7480,headwater-1.headwater-nodes:7480,headwater-2.headwater-nodes:7480
            - --advertise=$(POD_NAME).headwater-nodes:7480
            - --listen=0.0.0.0:7480
            - --dir=/var/lib/headwater/node
            - --config=/etc/headwater/daemon.yaml
            - --cluster-key=/etc/headwater/cluster.key
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: HEADWATER_ACCESS_AGENT_KEY_FILE, value: /run/headwater/keys/agent.key}
            # For commands that are run by `kubectl exec`.
            - {name: HEADWATER_KEY_FILE, value: /var/lib/headwater/node/admin.key}
          ports:
            - {name: http, containerPort: 7480}
          # A new node opens its port when its cluster and its store have answered.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 5
          # Two minutes are longer than any pause of a machine that is only overloaded.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTP}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts:
            - {name: state, mountPath: /var/lib/headwater}
            - {name: secrets, mountPath: /etc/headwater, readOnly: true}
            - {name: api-keys, mountPath: /run/headwater/keys, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: headwater, defaultMode: 288} # 0440
        # The daemons register these keys. They start without them, since `headwater access create` can make them afterwards.
        - name: api-keys
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret: {name: headwater-agent, optional: true, items: [{key: agent.key, path: agent.key}]}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
