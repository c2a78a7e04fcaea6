# One MongoDB, and its continuous backup. docs/guides/one-server.md has the steps.
#
# MONGO_PASSWORD is the password of root. It is empty for a server without logins, which then stays without access control.

services:
  mongo:
    # For existing data, keep the version and the volume that you have.
    image: mongo:8.0
    restart: unless-stopped
    # Only a replica set has an oplog. With access control it needs a key file, even for one member.
    # A key file turns access control on, so a server without logins must not get one.
    command:
      - bash
      - -ec
      - |
        test -n "$$MONGO_INITDB_ROOT_PASSWORD" || exec docker-entrypoint.sh mongod --replSet rs0
        test -s /data/db/replica.key || (umask 077; head -c 48 /dev/urandom | base64 > /data/db/replica.key)
        exec docker-entrypoint.sh mongod --replSet rs0 --keyFile /data/db/replica.key
    hostname: mongo
    # A member waits up to 15 s for its clients before it shuts down.
    stop_grace_period: 60s
    environment:
      MONGO_INITDB_ROOT_USERNAME: ${MONGO_PASSWORD:+root}
      MONGO_INITDB_ROOT_PASSWORD: ${MONGO_PASSWORD?set it in .env, and leave it empty if your server has no logins}
    volumes: ["mongo:/data/db"]

  # It initiates the set under the name of the service, which every later container has too, and ends.
  initiate:
    image: mongo:8.0
    restart: on-failure
    depends_on: [mongo]
    command:
      - mongosh
      - mongo:27017/admin
      - --eval
      - |
        if (process.env.MONGO_PASSWORD) db.auth("root", process.env.MONGO_PASSWORD);
        db.hello().setName || rs.initiate({_id: "rs0", members: [{_id: 0, host: "mongo:27017"}]})
    environment:
      MONGO_PASSWORD: ${MONGO_PASSWORD}

  headwater:
    image: headwater:0.6.0
    restart: unless-stopped
    depends_on: [mongo]
    command: [quickstart, --config=/etc/headwater/headwater.yaml]
    # Open requests get 10 s.
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    environment:
      HOME: /var/lib/headwater
      HEADWATER_NODE_DIR: /var/lib/headwater
      HEADWATER_SOURCE_URI: mongodb://mongo:27017
      HEADWATER_SOURCE_USER: ${MONGO_PASSWORD:+root}
      HEADWATER_SOURCE_PASSWORD: ${MONGO_PASSWORD}
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["headwater:/var/lib/headwater", "./settings:/etc/headwater:ro"]
    networks: [default, drill]

  # An empty server for a drill. It starts only if a command names it. It has no logins, so only Headwater shares its network.
  drill:
    image: mongo:8.0
    profiles: [drill]
    networks: [drill]
    healthcheck:
      test: [CMD, mongosh, --quiet, --eval, "db.hello()"]
      interval: 5s

networks:
  drill:
    internal: true

volumes:
  mongo:
  headwater:
