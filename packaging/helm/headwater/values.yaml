# NAME is the name of the release, with "-headwater" appended unless it contains "headwater".
# Helm stores values in the clear, so the chart takes every secret from a Secret that you create.
# Keys that begin with `x-` are ignored, so they can hold YAML anchors.

image:
  repository: headwater
  tag: ""                   # default: the version of the chart
  digest: ""                # such as sha256:…; it replaces the tag
  pullPolicy: ""            # default: that of Kubernetes
  pullSecrets: []           # such as [{name: registry}]

commonLabels: {}            # for all objects and pods
commonAnnotations: {}       # for all objects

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

admin:
  existingSecret: ""        # holds admin.key, your key for the console and for commands; optional

service:
  type: ""                  # default: ClusterIP. Callers from outside also need an entry in networkPolicy.from
  annotations: {}
  loadBalancerSourceRanges: []
  ipFamilyPolicy: ""
  ipFamilies: []

daemons:
  replicas: 3
  allowScaleDown: false     # confirms that `headwater cluster remove` has removed the daemons that leave
  ipv6: false               # listen on IPv6 as well as IPv4
  # Enough for about 2 TiB of data.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 4Gi}
  storage:
    size: 20Gi              # the control state is small; restores write temporary files here
    className: ""           # default: that of the cluster
  # The recovery Job gets these too.
  serviceAccountName: ""
  automountServiceAccountToken: false   # true for a login by OIDC with ENVIRONMENT:k8s
  env: []                   # for secret settings, such as HEADWATER_ALERTS_SLACK from a secretKeyRef
  volumes: []
  volumeMounts: []
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}

agents:
  replicas: 2               # one works for each source, and one stands by; 0 if the agents run elsewhere
  existingSecret: ""        # holds agent.key, which covers all deployments; default: NAME-agent
  args: []                  # such as [--limit-rate=50MB]
  resources:
    requests: {cpu: 250m, memory: 384Mi}
    limits: {memory: 1Gi}
  serviceAccountName: ""
  automountServiceAccountToken: false   # true for a login by OIDC with ENVIRONMENT:k8s
  env: []
  volumes: []               # for the certificates that connection strings name
  volumeMounts: []
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}

# As in the file of `headwater apply`, with uriSecret, userSecret and passwordSecret in the place of files and variables.
# A Job applies them at every install and upgrade. A key that is left out keeps its value, also in a rollback.
deployments: {}
#  shop:
#    uri: mongodb://db1,db2,db3/?replicaSet=rs0
#    user: backup
#    passwordSecret: {name: shop-backup, key: password}
#    filter: {}
#    schedule: {interval: 1h}
#    retention: {daily: 14d, window: 48h}

apply:
  existingSecret: ""        # holds operator.key; default: NAME-apply
  watch: true               # a small pod applies the deployments again when one of their Secrets changes
  serviceAccountName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}

recovery:
  # drill: a Job reports what a recovery would bring back, and changes nothing.
  # run: no daemon runs, and a Job creates a new cluster from the store. It locks the former cluster out for good.
  mode: none
  # With mode run: take the store even if the former cluster still writes to it. Otherwise the Job then fails with code 5.
  force: false

# A Job for each volume claim writes a MongoDB data directory from the store. No daemon takes part.
restore:
  deployment: ""
  at: ""                    # a snapshot id, a position, or a date with its time; never `latest`
  sharded: false
  # The new replica sets. For a sharded cluster, the keys are the names of the members in the backup, config servers included.
  members: {}
  #  rs0:
  #    replicaSet: ""       # another name for the new set
  #    hosts: [db-0.db:27017, db-1.db:27017, db-2.db:27017]
  #    claims: [data-db-0, data-db-1, data-db-2]
  directory: ""             # the data directory within each volume
  args: []                  # such as [--with-users]
  podSecurityContext: {}    # the user of your mongod, such as {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
  resources: {}             # default: those of the daemons, whose service account, variables and volumes the Jobs get too
  nodeSelector: {}
  tolerations: []
  affinity: {}

# A CronJob for each deployment restores its latest point in time into a private volume, and reads every document back.
drill:
  deployments: []           # such as [shop]
  schedule: "0 3 * * 0"
  maxAge: 1d                # a drill fails if the newest point in time is older
  deadlineSeconds: 0        # a drill fails if it takes longer; default: just under the interval of the schedule
  image: ""                 # has headwater, a shell, and the mongod of your sources
  existingSecret: ""        # holds restorer.key; default: NAME-drill
  args: []                  # such as [--with-users]
  env: []
  storage:
    size: ""                # a claim of this size for each run; default: an emptyDir on the node's disk
    className: ""           # default: that of the cluster
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}
  serviceAccountName: ""
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}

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
