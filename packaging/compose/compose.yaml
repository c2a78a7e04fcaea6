# One daemon and one agent, with the store in a volume. docs/guides/install.md creates the three keys.
name: headwater

x-headwater: &headwater
  image: headwater:0.6.0
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  daemon:
    <<: *headwater
    command: [daemon]
    # The hand-over takes up to 5 s for each replica set, and open requests get 10 s.
    stop_grace_period: 90s
    environment:
      # The backups are only as safe as this volume. Name a bucket here before the first start.
      HEADWATER_STORE_URI: file:/var/lib/headwater/store
      HEADWATER_ENCRYPTION_MASTER_KEY_FILE: /run/secrets/master.keys
      HEADWATER_ENCRYPTION_BY_DEFAULT: "on"
      HEADWATER_ACCESS_ADMIN_KEY_FILE: /run/secrets/admin.key
      HEADWATER_ACCESS_AGENT_KEY_FILE: /run/secrets/agent.key
    secrets: [master.keys, admin.key, agent.key]
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["daemon:/var/lib/headwater"]

  agent:
    <<: *headwater
    command: [agent, "--service=http://daemon:7480", --key-file=/run/secrets/agent.key, --id-file=/var/lib/headwater/agent.id]
    secrets: [agent.key]
    volumes: ["agent:/var/lib/headwater"]

secrets:
  master.keys: {file: keys/master.keys}
  admin.key: {file: keys/admin.key}
  agent.key: {file: keys/agent.key}

volumes:
  daemon:
  agent:
