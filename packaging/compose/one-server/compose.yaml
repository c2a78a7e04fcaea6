# One MongoDB with a root password, and its continuous backup. docs/guides/one-server.md has the steps.

services:
  mongo:
    # For existing data, keep the version and the volume that you have.
    image: mongo:8.0
    restart: unless-stopped
    # Only a replica set has an oplog. With access control it needs a key file, even for one member.
    command:
      - bash
      - -ec
      - |
        test -s /data/db/replica.key || (umask 077; head -c 48 /dev/urandom | base64 > /data/db/replica.key)
        exec docker-entrypoint.sh mongod --replSet rs0 --keyFile /data/db/replica.key
    hostname: mongo
    # A member waits up to 15 s for its clients before it shuts down.
    stop_grace_period: 60s
    environment:
      MONGO_INITDB_ROOT_USERNAME: root
      MONGO_INITDB_ROOT_PASSWORD: ${MONGO_PASSWORD:?}
    volumes: ["mongo:/data/db"]

  # It initiates the set under the name of the service, which every later container has too, and ends.
  initiate:
    image: mongo:8.0
    restart: on-failure
    depends_on: [mongo]
    command:
      - mongosh
      - mongo:27017/admin
      - --username=root
      - --password=${MONGO_PASSWORD:?}
      - --eval
      - 'db.hello().setName || rs.initiate({_id: "rs0", members: [{_id: 0, host: "mongo:27017"}]})'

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
      HEADWATER_SOURCE_USER: root
      HEADWATER_SOURCE_PASSWORD: ${MONGO_PASSWORD:?}
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["headwater:/var/lib/headwater", "./settings:/etc/headwater:ro"]

volumes:
  mongo:
  headwater:
