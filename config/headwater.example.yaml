# Settings of Headwater. Every key with its default; a file needs only what differs.
# Nearest wins: flag, environment (HEADWATER_SECTION_KEY), this file, default. Unknown keys are refused.
#
#   headwater daemon --config headwater.yaml
#   headwater agent --config headwater.yaml

node:
  dir: /var/lib/headwater             # folder of this node: control state, cache, keys

net:
  listen: 127.0.0.1:7480              # address and port of the service
  advertise: ""                       # HOST:PORT at which other nodes reach this one; empty for net.listen
  tls:
    certFile: ""                      # file with the certificate chain of this node, PEM; empty for no TLS
    keyFile: ""                       # file with its private key, PEM
    caFile: ""                        # file with the authorities that sign the certificates of other nodes, PEM; empty for the system's

cluster:
  join: ""                            # HOST:PORT of nodes to join, separated by commas; empty to start a cluster
  keyFile: ""                         # file with the cluster's key; empty for cluster.key in node.dir
  heartbeat: 120ms                    # time within which nodes answer each other, the same for all nodes; 300ms for several sites

store:
  uri: file:/var/lib/headwater/store  # where backups are stored: file:PATH, mongodb://HOSTS/DATABASE, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
  oplogUri: ""                        # where oplog slices are stored; empty for store.uri
  syncUri: ""                         # where sync slices are stored; empty for store.uri
  deletionDelay: ""                   # time for which a deletion can be taken back, the same for all nodes; empty leaves it as it is, 7d in a new cluster
  extendLocks: "off"                  # on: extend the object locks of all backups by the default retention of the S3 bucket; the same for all nodes
  copies: []                          # second copies of all backups, a list such as [{name: vault, uri: s3://vault/prod}]; the same for all nodes

encryption:
  masterKeyFile: ""                   # file with master keys, the current one first; empty for none
  masterKeyCommand: ""                # command that prints the master key named in HEADWATER_MASTER_KEY_NAME; empty for none
  masterKey: ""                       # name of the master key for new data keys, with masterKeyCommand
  byDefault: "off"                    # on or off: whether new deployments are encrypted, unless --encrypt or --no-encrypt is given

snapshots:
  interval: 6h                        # time between snapshots, unless a deployment says otherwise

head:
  memtableBudget: 96MiB               # changes held in memory before they are flushed to the store
  blockCache: 64MiB                   # blocks held in memory

checks:
  fullScanInterval: 7d                # time in which everything stored is read and verified once, a part every day; 0s for never
  readRate: 64MiB                     # limit of bytes that checks read per second
  restoreTestInterval: 1d             # time between automatic restore tests; 0s for none
  sourceInterval: 1d                  # time between automatic comparisons with the source, which read everything there within a week; 0s for none

alerts:
  webhook: ""                         # http://… or https://… to which the start and end of every alert is sent as JSON; empty for none
  webhookHeader: ""                   # "NAME: VALUE", a header for alerts.webhook such as "Authorization: Bearer TOKEN"; empty for none
  webhookProxy: ""                    # proxy for the webhook, Slack, Teams and PagerDuty, http://HOST:PORT or http://USER:PASSWORD@HOST:PORT; empty for none, even if http_proxy is set
  slack: ""                           # address of an incoming webhook of Slack; empty for none
  teams: ""                           # address of a Workflows webhook of Microsoft Teams; empty for none
  pagerDutyKey: ""                    # integration key of a PagerDuty service, for Events API v2; empty for none
  pagerDutyUrl: https://events.pagerduty.com/v2/enqueue  # address of PagerDuty's Events API; accounts in the EU use https://events.eu.pagerduty.com/v2/enqueue
  email: ""                           # e-mail addresses that are notified, separated by commas; empty for none
  emailFrom: ""                       # e-mail address of the sender
  smtp: ""                            # mail server, smtp://HOST:PORT or smtp://USER:PASSWORD@HOST:PORT; smtps:// for a port that starts with TLS
  heartbeat: ""                       # URL that the leader calls every minute while all is well, so that its service notices the loss of all daemons; empty for none
  oplogLag: 5m                        # age of the newest oplog entry that raises an alert
  agentDown: 2m                       # silence of a deployment's agents that raises an alert
  nodeDown: 5m                        # silence of a node that raises an alert
  lossShare: 50%                      # share of the documents, collections or databases whose disappearance at the source raises an alert; 0% for never
  lossWithin: 10m                     # time within which this share disappears
  freeSpace: 10%                      # free share of a daemon's file systems below which an alert is raised; 0% for never

# Settings of `headwater agent`, which ignores all others.
agent:
  readRate: 0                         # limit of bytes that an agent reads per second from databases in initial syncs, such as 50MB; 0 for none
