# NAME is the name of the release, with "-headwater" appended unless it contains "headwater".
# Helm stores values in the clear, so the chart takes every secret from a Secret that you create.

image:
  repository: headwater
  tag: ""                   # default: the version of the chart
  pullSecrets: []           # such as [{name: registry}]

# The Secret that the daemons mount at /etc/headwater; default: NAME. It holds cluster.key, master.keys for encryption,
# and the files that the URIs of stores name.
existingSecret: ""

# The section `store` of the settings file. All daemons must reach the store.
store:
  uri: ""                   # such as s3://BUCKET/headwater?region=us-east-1&credentialsFile=/etc/headwater/credentials
  copies: []                # such as [{name: vault, uri: "s3://VAULT/headwater", retention: {monthly: 24}}]

encryption:
  enabled: false            # encrypt new deployments with master.keys of the Secret

# Other sections of the settings file, such as `alerts`. `headwater explain settings` lists them.
settings: {}

# Read the whole settings file from daemon.yaml in the Secret, instead of `store`, `encryption` and `settings`.
settingsFromSecret: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt turns TLS on. The certificate must name NAME and every NAME-N.NAME-nodes.
  existingSecret: ""

daemons:
  replicas: 3
  # Enough for about 2 TiB of data.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 4Gi}
  storage:
    size: 20Gi              # the control state is small; restores write temporary files here
    className: ""           # default: that of the cluster
  # The recovery Job gets these too.
  serviceAccountName: ""
  env: []                   # for secret settings, such as HEADWATER_ALERTS_SLACK from a secretKeyRef
  volumes: []
  volumeMounts: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

agents:
  replicas: 2               # one works for each source, and one stands by; 0 if the agents run elsewhere
  existingSecret: ""        # holds agent.key; default: NAME-agent
  args: []                  # such as [--limit-rate=50MB]
  resources:
    requests: {cpu: 250m, memory: 384Mi}
    limits: {memory: 1Gi}
  serviceAccountName: ""
  env: []
  volumes: []               # for the certificates that connection strings name
  volumeMounts: []
  nodeSelector: {}
  tolerations: []
  affinity: {}

# As in the file of `headwater apply`, with uriSecret in the place of uriFile and uriEnv. A Job applies them at every
# install and upgrade.
deployments: {}
#  shop:
#    uriSecret: {name: shop-backup, key: uri}
#    schedule: {interval: 1h}
#    retention: {daily: 14d, window: 48h}

apply:
  existingSecret: ""        # holds operator.key; default: NAME-apply
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

recovery:
  # drill: a Job reports what a recovery would bring back, and changes nothing.
  # run: no daemon runs, and a Job creates a new cluster from the store. It locks the former cluster out for good.
  mode: none
  # With mode run: take the store even if the former cluster still writes to it. Otherwise the Job then fails with code 5.
  force: false

# Objects of the Prometheus Operator, which must be installed.
prometheus:
  podMonitor: false
  rules: false
  labels: {}                # the labels by which your Prometheus selects them

networkPolicy:
  enabled: true
  # Who reaches the daemons, besides the pods of this release.
  from:
    - namespaceSelector:
        matchLabels: {headwater-client: "true"}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
