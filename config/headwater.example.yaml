# Headwater settings, each with its default. A file needs only the settings that differ.
# Precedence: flag, environment (HEADWATER_SECTION_KEY), this file, default. Unknown keys are rejected.
#
#   headwater daemon --config headwater.yaml
#   headwater agent --config headwater.yaml

node:
  dir: /var/lib/headwater             # data directory of this node: control state, cache, keys
  cores: 0                            # most cores that initial syncs and restores use, in a daemon, an agent or a command; 0 for all

net:
  listen: 127.0.0.1:7480              # address and port to listen on
  advertise: ""                       # HOST:PORT at which other nodes reach this one; empty for net.listen
  tls:
    certFile: ""                      # PEM file with the certificate chain of this node; empty disables TLS
    keyFile: ""                       # PEM file with the private key of the certificate
    caFile: ""                        # PEM file with the certificate authorities that sign the certificates of other nodes; empty for the system's

cluster:
  join: ""                            # HOST:PORT of nodes to join, separated by commas; empty to start a cluster
  keyFile: ""                         # file with the cluster's key; empty for cluster.key in node.dir
  heartbeat: 120ms                    # Raft heartbeat interval, the same for all nodes; use 300ms across sites

# Keys that you create with `headwater key new --kind api`, the same for all nodes. A changed file revokes its former key.
access:
  adminKeyFile: ""                    # file with an API key with the role admin; empty for none
  operatorKeyFile: ""                 # file with an API key with the role operator, as for `headwater apply`; empty for none
  agentKeyFile: ""                    # file with an API key for the agents of all deployments; empty for none
  signIn:
    issuer: ""                        # address of the OpenID Connect provider through which people sign in; empty for none
    clientId: ""                      # client id that the provider has given Headwater
    clientSecretFile: ""              # file with the client secret; empty for a public client
    caFile: ""                        # PEM file with CA certificates to trust for the provider, besides the system's; empty for none
    lifetime: 8h                      # how long the key of a sign-in works, from 1m to 7d
    claim: groups                     # claim of the ID token whose values the grants name; dots lead into nested claims
    grants: []                        # roles by the value of the claim, a list such as [{value: dba, role: restorer, deployments: [shop]}]

store:
  uri: file:/var/lib/headwater/store  # where backups are stored: file:PATH, mongodb://HOSTS/DATABASE, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
  oplogUri: ""                        # where oplog slices are stored; empty for store.uri
  syncUri: ""                         # where sync slices are stored; empty for store.uri
  deletionDelay: ""                   # how long deletions stay in the trash, the same for all nodes; empty keeps the current value, 7d in a new cluster
  oplogInterval: ""                   # how long agents gather oplog entries for one write to the store, from 200ms to 1m; empty for 500ms on a bucket, else 200ms
  extendLocks: "off"                  # on: extend the object locks of all backups by the default retention of the S3 bucket; the same for all nodes
  copies: []                          # second copies of all backups, a list such as [{name: vault, uri: s3://vault/prod}]; the same for all nodes

encryption:
  masterKeyFile: ""                   # file with master keys, the current one first; empty for none
  masterKeyCommand: ""                # command that prints the master key named in HEADWATER_MASTER_KEY_NAME; empty for none
  masterKey: ""                       # name of the master key for new data keys, with masterKeyCommand
  byDefault: "off"                    # on or off: whether new deployments are encrypted, unless --encrypt or --no-encrypt is given

policy:
  encryption: optional                # required or optional: whether an API key may add a deployment without encryption
  retention:
    base: ""                          # least days to keep every snapshot; empty for no floor
    daily: ""                         # least days to keep daily snapshots; empty for no floor
    weekly: ""                        # least weeks to keep weekly snapshots; empty for no floor
    monthly: ""                       # least months to keep monthly snapshots; empty for no floor
    yearly: ""                        # least years to keep yearly snapshots; empty for no floor
    window: ""                        # least hours of the point-in-time window; empty for no floor

audit:
  keep: 13                            # months that the store and its copies keep the audit log, the same for all nodes

snapshots:
  interval: 6h                        # default interval between snapshots
  windowImageEntries: 2000000         # oplog entries after which an image is kept for faster restores within the window; 0 keeps none
  windowImageBudget: ""               # space that the window images of one replica set may take; empty for half as much as its snapshots and its head, at least 1GiB

head:
  memtableBudget: 96MiB               # memory for changes that are not yet flushed to the store
  blockCache: 64MiB                   # size of the block cache

checks:
  fullScanInterval: 7d                # period in which the daily scrub verifies all stored data once; 0s disables it
  readRate: 64MiB                     # maximum bytes per second that checks read
  restoreTestInterval: 1d             # interval between automatic replay checks; 0s disables them
  drillInterval: 0s                   # interval at which each deployment is expected to have a drill; 0s expects none
  sourceInterval: 1d                  # interval between automatic comparisons with the source, which cover all data within a week; 0s disables them
  storeInterval: 2h                   # interval between probes of every store and copy

alerts:
  webhook: ""                         # URL that receives the start and end of every alert as JSON; empty for none
  webhookHeader: ""                   # "NAME: VALUE", a header for alerts.webhook such as "Authorization: Bearer TOKEN"; empty for none
  webhookProxy: ""                    # proxy for the webhook, Slack, Teams and PagerDuty, http://HOST:PORT or http://USER:PASSWORD@HOST:PORT; empty for none, even if http_proxy is set
  slack: ""                           # URL of a Slack incoming webhook; empty for none
  teams: ""                           # URL of a Microsoft Teams Workflows webhook; empty for none
  pagerDutyKey: ""                    # integration key of a PagerDuty service, for Events API v2; empty for none
  pagerDutyUrl: https://events.pagerduty.com/v2/enqueue  # address of PagerDuty's Events API; accounts in the EU use https://events.eu.pagerduty.com/v2/enqueue
  email: ""                           # e-mail addresses that are notified, separated by commas; empty for none
  emailFrom: ""                       # e-mail address of the sender
  smtp: ""                            # mail server, smtp://HOST:PORT or smtp://USER:PASSWORD@HOST:PORT; smtps:// for a port that starts with TLS
  heartbeat: ""                       # URL that the leader calls every minute while healthy, so that an external monitor detects the loss of all daemons; empty for none
  oplogLag: 5m                        # oplog lag that raises an alert
  agentDown: 2m                       # how long all agents of a deployment may be unresponsive before an alert
  nodeDown: 5m                        # how long a node may be unresponsive before an alert
  lossShare: 50%                      # percentage of the source's documents, collections or databases whose loss raises an alert; 0% disables it
  lossWithin: 10m                     # time window for alerts.lossShare
  freeSpace: 10%                      # percentage of free disk space below which a daemon raises an alert; 0% disables it

# Settings of `headwater agent`, which ignores all others but node.cores.
agent:
  readRate: 0                         # maximum bytes per second that an agent reads in initial syncs, such as 50MB; 0 for no limit
