# Three nodes that hold replicas, and a router that holds none. In the root of the repository:
#
#   docker compose up -d --wait                      RESP on 6379, 6380, 6381 and (router) 6390; the console on 8379
#   RIVERMARK_SHARDS=3 docker compose up -d --wait   the same with three shards, if the cluster is new
#   docker compose up -d node-4                      a spare node, which `rivermark cluster add-node` adds
#   docker compose up -d archive                     a continuous archive, in the volume `archive`
#   docker compose run --rm chaos                    a chaos run on a cluster of its own
#   docker compose --profile observability up -d     Prometheus on 9090, Grafana on 3000
#
# Programs inside the network use node-1:6379, all others the published ports. See docs/getting-started/docker-compose.md.

# No registry has the image: it is built, or loaded beforehand.
x-image: &image
  image: ${RIVERMARK_IMAGE:-rivermark}
  pull_policy: never

x-environment: &environment
  # The secret with which nodes authenticate to each other. The service `secret` generates it.
  RIVERMARK_CLUSTER_SECRET_FILE: /secret/cluster-secret
  # The number of shards at the first start; one if it is not set. Later, use `rivermark cluster reshard`.
  RIVERMARK_SHARDS:
  # `cluster` lets BullMQ find its workers on all nodes.
  RIVERMARK_CLIENT_LIST_SCOPE:
  # For `restore -` in a container, whose root file system is read-only.
  TMPDIR: /data
  # The host cannot reach the names that nodes advertise, so its clients are given the published ports instead.
  RIVERMARK_EXTERNAL_ADDRESSES: >-
    node-1:6379=127.0.0.1:${RIVERMARK_PORT_1:-6379}
    node-1:8379=127.0.0.1:${RIVERMARK_HTTP_PORT_1:-8379}
    node-1:16379=127.0.0.1:${RIVERMARK_RPC_PORT_1:-16379}
    node-2:6379=127.0.0.1:${RIVERMARK_PORT_2:-6380}
    node-2:8379=127.0.0.1:${RIVERMARK_HTTP_PORT_2:-8380}
    node-2:16379=127.0.0.1:${RIVERMARK_RPC_PORT_2:-16380}
    node-3:6379=127.0.0.1:${RIVERMARK_PORT_3:-6381}
    node-3:8379=127.0.0.1:${RIVERMARK_HTTP_PORT_3:-8381}
    node-3:16379=127.0.0.1:${RIVERMARK_RPC_PORT_3:-16381}
    node-4:6379=127.0.0.1:${RIVERMARK_PORT_4:-6382}
    node-4:8379=127.0.0.1:${RIVERMARK_HTTP_PORT_4:-8382}
    node-4:16379=127.0.0.1:${RIVERMARK_RPC_PORT_4:-16382}
    router:6379=127.0.0.1:${RIVERMARK_PORT_ROUTER:-6390}
    router:8379=127.0.0.1:${RIVERMARK_HTTP_PORT_ROUTER:-8390}

x-node: &node
  <<: *image
  # Clients on the host arrive at the external port. As a flag, it stops an image that is too old to know it.
  command: ["server", "--config", "/etc/rivermark.toml", "--external-port", "6378"]
  restart: unless-stopped
  depends_on: { secret: { condition: service_completed_successfully } }
  # A node transfers leadership before it stops, which takes at most shutdown-ms-max (10 s).
  stop_grace_period: 40s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: ${RIVERMARK_MEMORY:-1g}
  cpus: ${RIVERMARK_CPUS:-2.0}
  healthcheck: &healthcheck
    test: ["CMD", "/rivermark", "health"]
    interval: 2s
    timeout: 3s
    retries: 5
    start_period: 30s
  logging:
    driver: json-file
    options: { max-size: 10m, max-file: "3" }

services:
  # Exits once the secret exists. It also builds the image, once for all services, if the engine does not have it.
  secret:
    <<: *image
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    command: ["secret", "/secret/cluster-secret"]
    read_only: true
    cap_drop: [ALL]
    healthcheck: { disable: true }
    volumes: ["secret:/secret"]
    # In place of the image's anonymous volume, which `down` would leave behind.
    tmpfs: [/data]

  node-1:
    <<: *node
    environment:
      <<: *environment
      RIVERMARK_NODE_ID: 1
      RIVERMARK_ADVERTISE_RESP_ADDRESS: node-1:6379
      RIVERMARK_ADVERTISE_RPC_ADDRESS: node-1:16379
      RIVERMARK_ADVERTISE_HTTP_ADDRESS: node-1:8379
    volumes: ["./rivermark.toml:/etc/rivermark.toml:ro", "secret:/secret:ro", "node-1:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_1:-6379}:6378
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_1:-8379}:8379
      - 127.0.0.1:${RIVERMARK_RPC_PORT_1:-16379}:16379

  node-2:
    <<: *node
    environment:
      <<: *environment
      RIVERMARK_NODE_ID: 2
      RIVERMARK_ADVERTISE_RESP_ADDRESS: node-2:6379
      RIVERMARK_ADVERTISE_RPC_ADDRESS: node-2:16379
      RIVERMARK_ADVERTISE_HTTP_ADDRESS: node-2:8379
    volumes: ["./rivermark.toml:/etc/rivermark.toml:ro", "secret:/secret:ro", "node-2:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_2:-6380}:6378
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_2:-8380}:8379
      - 127.0.0.1:${RIVERMARK_RPC_PORT_2:-16380}:16379

  node-3:
    <<: *node
    environment:
      <<: *environment
      RIVERMARK_NODE_ID: 3
      RIVERMARK_ADVERTISE_RESP_ADDRESS: node-3:6379
      RIVERMARK_ADVERTISE_RPC_ADDRESS: node-3:16379
      RIVERMARK_ADVERTISE_HTTP_ADDRESS: node-3:8379
    volumes: ["./rivermark.toml:/etc/rivermark.toml:ro", "secret:/secret:ro", "node-3:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_3:-6381}:6378
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_3:-8381}:8379
      - 127.0.0.1:${RIVERMARK_RPC_PORT_3:-16381}:16379

  # Not a member of the cluster until it is added, and not ready until then. So its health check only asks for a response.
  node-4:
    <<: *node
    profiles: [spare]
    environment:
      <<: *environment
      RIVERMARK_NODE_ID: ${RIVERMARK_SPARE_ID:-4}
      RIVERMARK_ADVERTISE_RESP_ADDRESS: node-4:6379
      RIVERMARK_ADVERTISE_RPC_ADDRESS: node-4:16379
      RIVERMARK_ADVERTISE_HTTP_ADDRESS: node-4:8379
    volumes: ["./rivermark.toml:/etc/rivermark.toml:ro", "secret:/secret:ro", "node-4:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_4:-6382}:6378
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_4:-8382}:8379
      - 127.0.0.1:${RIVERMARK_RPC_PORT_4:-16382}:16379
    healthcheck:
      <<: *healthcheck
      test: ["CMD", "/rivermark", "cluster", "status"]

  # Serves clients and stores nothing but its id: run it next to the programs that use the cluster.
  router:
    <<: *node
    environment:
      <<: *environment
      RIVERMARK_NODE_ID: 100
      RIVERMARK_ROLE: router
      RIVERMARK_ADVERTISE_RESP_ADDRESS: router:6379
      RIVERMARK_ADVERTISE_RPC_ADDRESS: router:16379
      RIVERMARK_ADVERTISE_HTTP_ADDRESS: router:8379
    volumes: ["./rivermark.toml:/etc/rivermark.toml:ro", "secret:/secret:ro", "router:/data"]
    ports:
      - 127.0.0.1:${RIVERMARK_PORT_ROUTER:-6390}:6378
      - 127.0.0.1:${RIVERMARK_HTTP_PORT_ROUTER:-8390}:8379

  # To undo a FLUSHALL: docker compose run --rm archive restore --archive /archive --before-flush --merge --join --groups deliver
  archive:
    <<: *node
    profiles: [archive]
    command: ["backup", "--follow", "/archive"]
    environment:
      RIVERMARK_ADDRESS: node-1:8379,node-2:8379,node-3:8379
      RIVERMARK_CLUSTER_SECRET_FILE: /secret/cluster-secret
      TMPDIR: /data
    healthcheck: { disable: true }
    volumes: ["secret:/secret:ro", "archive:/archive"]

  # Runs its own cluster and load in one container, and does not touch the nodes above.
  chaos:
    <<: *image
    profiles: [chaos]
    entrypoint: ["/rivermark", "chaos", "--report", "/reports/chaos.html"]
    # For the image.
    depends_on: { secret: { condition: service_completed_successfully } }
    network_mode: none
    # The directory for the report belongs to a user of the host, whose id is not known here.
    user: "0:0"
    cap_drop: [ALL]
    cap_add: [DAC_OVERRIDE]
    read_only: true
    security_opt: ["no-new-privileges:true"]
    healthcheck: { disable: true }
    volumes: ["${RIVERMARK_REPORTS:-./reports}:/reports", "/tmp"]

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [observability]
    restart: unless-stopped
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rivermark.rules.yml:/etc/prometheus/rivermark.rules.yml:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:9090:9090"]

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [observability]
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:3000:3000"]

volumes:
  secret:
  node-1:
  node-2:
  node-3:
  node-4:
  router:
  archive:
  prometheus:
  grafana:
