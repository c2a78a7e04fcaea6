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
  alerts: {freeSpace: 0%}
image: {pullSecrets: [{name: registry}]}
daemons:
  storage: {className: fast}
  env: [{name: HEADWATER_LOG, value: warn}]
  volumes: [{name: backups, persistentVolumeClaim: {claimName: backups}}]
  volumeMounts: [{name: backups, mountPath: /mnt/backups}]
  nodeSelector: {pool: backup}
  tolerations: [{key: backup, operator: Exists}]
agents:
  args: [--limit-rate=50MB]
  env: [{name: HEADWATER_LOG, value: warn}]
deployments:
  default:
    uriSecret: {name: source, key: uri}
    schedule: {interval: 1h, referenceTime: 14:30, zone: Europe/Berlin}
    retention: {daily: 14, window: 48h}
prometheus: {podMonitor: true, rules: true, labels: {release: monitoring}}
