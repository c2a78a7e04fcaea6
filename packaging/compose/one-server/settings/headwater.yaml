# headwater: files are beside this one

# Name your bucket before the first start. `credentials` is a file like ~/.aws/credentials.
store:
  uri: s3://BUCKET/db1?region=eu-central-1&credentialsFile=credentials

encryption:
  masterKeyFile: master.keys
  byDefault: "on"

# `headwater explain settings` shows the other channels.
#alerts:
#  webhook: https://ops.example.com/headwater
#  heartbeat: https://monitor.example.com/ping/db1
