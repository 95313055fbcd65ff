# A ring of three nodes with two replicas of each item; see docs/containers.md.
#   docker compose --file packaging/compose.yaml up --wait
name: pbcache

x-container: &container
  image: pbcache
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  depends_on:
    secrets:
      condition: service_completed_successfully
  # Healthy only once the node has its data, so that `up --wait` waits for that.
  healthcheck:
    test: [CMD, pbcache, health, --ready]
    interval: 5s
    timeout: 10s
    start_period: 5m
  restart: unless-stopped
  stop_grace_period: 60s
  # The node's cores and memory follow these limits.
  cpus: 1
  mem_limit: 512m

x-options: &options
  # cache, sessions or queue: see docs/uses.md. Choose it before the first start.
  # PBCACHE_USE: cache
  PBCACHE_MEMORY_SIZE: 75%
  # The first members; with PBCACHE_JOIN, the ring can change later.
  PBCACHE_RINGNODE: node1,node2,node3
  PBCACHE_JOIN: node1,node2,node3
  PBCACHE_REDUNDANCY: "2"
  PBCACHE_DATA_DIR: /var/lib/pbcache
  PBCACHE_DURABILITY: everysec
  PBCACHE_CLUSTER_SECRET_FILE: /run/secrets/cluster_secret
  PBCACHE_ADMIN_IP: 0.0.0.0
  PBCACHE_ADMIN_TOKEN_FILE: /run/secrets/admin_token

services:
  # Builds the image, writes the ring's secret and the admin token if they are missing, and ends.
  secrets:
    <<: *container
    build:
      context: ..
      dockerfile: packaging/Containerfile
    entrypoint:
      - /bin/sh
      - -ec
      - |
        umask 077
        cd /var/lib/pbcache
        for name in cluster_secret admin_token; do
          [ -s "$$name" ] || head -c 32 /dev/urandom | base64 > "$$name"
        done
    healthcheck:
      disable: true
    # Mounted on the image's data folder, the volume belongs to the image's user.
    volumes: ["secrets:/var/lib/pbcache"]

  node1:
    <<: *node
    environment:
      <<: *options
      PBCACHE_ADVERTISE: node1
    ports: ["127.0.0.1:11211:11211", "127.0.0.1:11280:11280"]
    volumes: ["node1:/var/lib/pbcache", "secrets:/run/secrets:ro"]

  node2:
    <<: *node
    environment:
      <<: *options
      PBCACHE_ADVERTISE: node2
    ports: ["127.0.0.1:11212:11211"]
    volumes: ["node2:/var/lib/pbcache", "secrets:/run/secrets:ro"]

  node3:
    <<: *node
    environment:
      <<: *options
      PBCACHE_ADVERTISE: node3
    ports: ["127.0.0.1:11213:11211"]
    volumes: ["node3:/var/lib/pbcache", "secrets:/run/secrets:ro"]

volumes:
  secrets:
  node1:
  node2:
  node3:
