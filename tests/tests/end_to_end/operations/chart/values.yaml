# Every feature of the chart, for the release `prod`.
existingSecret: keys
tls: {existingSecret: tls}
encryption: {enabled: true}
store:
  uri: file:/mnt/backups/store
  copies:
    - {name: vault, uri: "file:/mnt/backups/vault", interval: 1s, extendLocks: off, retention: {daily: 30}}
settings:
  head: {blockCache: 67108864}
  alerts: {freeSpace: 0%, webhookProxy: "http://proxy:hush@127.0.0.1:1"}
image: {pullSecrets: [{name: registry}], pullPolicy: Always, digest: "sha256:abababababababababababababababababababababababababababababababab"}
enabled: true
commonLabels: {team: dba, app.kubernetes.io/name: ignored}
commonAnnotations: {owner: dba}
admin: {existingSecret: keys}
service: {type: NodePort, annotations: {internal: "true"}, ipFamilyPolicy: PreferDualStack}
x-pods: &pods
  podLabels: {azure.workload.identity/use: "true"}
  podAnnotations: {mesh/inject: "false"}
  priorityClassName: system-cluster-critical
apply: *pods
daemons:
  <<: *pods
  ipv6: true
  storage: {className: fast}
  env: [{name: HEADWATER_LOG, value: warn}]
  volumes: [{name: backups, persistentVolumeClaim: {claimName: backups}}]
  volumeMounts: [{name: backups, mountPath: /mnt/backups}]
  nodeSelector: {pool: backup}
  tolerations: [{key: backup, operator: Exists}]
agents:
  <<: *pods
  args: [--limit-rate=50MB]
  env: [{name: HEADWATER_LOG, value: warn}]
deployments:
  default:
    uriSecret: {name: source, key: uri}
    userSecret: {name: source, key: user}
    passwordSecret: {name: source, key: password}
    filter: {}
    schedule: {interval: 1h, referenceTime: 14:30, zone: Europe/Berlin}
    retention: {daily: 14, yearly: 7y, window: 48h}
prometheus: {podMonitor: true, rules: true, labels: {release: monitoring}}
