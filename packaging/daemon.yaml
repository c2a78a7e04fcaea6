# Settings of headwater.service and headwater-quickstart.service.
# `headwater explain settings` shows all of them, and this tests them:
#   sudo -u headwater headwater doctor --config /etc/headwater/daemon.yaml

node:
  dir: /var/lib/headwater

net:
  listen: 127.0.0.1:7480    # 0.0.0.0:7480 for agents and daemons on other machines
#  tls:
#    certFile: /etc/headwater/daemon.pem
#    keyFile: /etc/headwater/daemon.key

# Choose the store before the first start. Another folder needs ReadWritePaths= in `systemctl edit headwater`.
store:
  uri: file:/var/lib/headwater/store

#cluster:
#  join: backup1:7480
#  keyFile: /etc/headwater/cluster.key

#encryption:
#  masterKeyFile: /etc/headwater/master.keys
#  byDefault: "on"
