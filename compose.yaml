# Three checked nodes on one host: `docker compose up`. See docs/operate/containers/compose.md.
# The console is at http://127.0.0.1:2379/.

x-environment: &environment
  # Variables, not flags: after a rollback, an older release ignores those that it does not know.
  ETCD_REQUIRE_CHECKED: "true"
  ETCD_DATA_DIR: /var/lib/paxos
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: node0=http://node0:2380,node1=http://node1:2380,node2=http://node2:2380
  ETCD_INITIAL_CLUSTER_TOKEN: compose
  # Only a node's very first start bootstraps. It is recorded in the folder .compose-started, so
  # nodes that do not find their volumes never form an empty cluster.
  ETCD_BOOTSTRAP_ONCE: /var/lib/paxos-started
  ETCD_INITIAL_CLUSTER_STATE: existing
  ETCD_LOG_FORMAT: console
  # For `paxos-kv` in the containers. The doctor need not warn, since only this host has access.
  PAXOS_ENDPOINTS: http://node0:2379,http://node1:2379,http://node2:2379
  PAXOS_ACCEPT: no_tls,no_users
  # From your shell or from .env, once you have enabled authentication.
  PAXOS_USER:
  PAXOS_PASSWORD:

# In the project's folder, so that it survives a rename of that folder and `docker volume prune`.
x-started: &started ./.compose-started:/var/lib/paxos-started:z

x-image: &image
  image: ${PAXOS_IMAGE:-localhost/paxos/etcd:compose}
  # Otherwise Compose would ask a registry for the name under which it builds the image.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  depends_on:
    prepare: {condition: service_completed_successfully}
  user: "65532:65532"
  # `paxos-kv restore -` keeps its input here.
  tmpfs: [/tmp]
  restart: unless-stopped
  stop_grace_period: 15s
  # Docker would ask the host's name server for a node that is stopped, and might find a stranger.
  dns: 127.0.0.1
  healthcheck:
    # A linearizable read, so it fails without a quorum. The key need not exist.
    test: [CMD, paxos-kv, --endpoint, "http://127.0.0.1:2379", get, health]
    interval: 5s
    timeout: 10s
    start_period: 30s

services:
  # Docker creates .compose-started for root alone. This makes it writable for the nodes, and exits.
  prepare:
    <<: *image
    # All services run this image. The profile `release` takes several times as long to build.
    build:
      context: .
      args:
        PROFILE: ${PAXOS_PROFILE:-dev}
    command: [etcd, --version]
    environment:
      PAXOS_SHARE_DIRECTORY: /var/lib/paxos-started
    cap_add: [FOWNER]
    network_mode: none
    volumes: [*started]

  node0:
    <<: *node
    environment:
      <<: *environment
      ETCD_NAME: node0
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node0:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://node0:2379
    ports: ["127.0.0.1:${PAXOS_PORT0:-2379}:2379"]
    volumes: ["data0:/var/lib/paxos", *started]

  node1:
    <<: *node
    environment:
      <<: *environment
      ETCD_NAME: node1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://node1:2379
    ports: ["127.0.0.1:${PAXOS_PORT1:-22379}:2379"]
    volumes: ["data1:/var/lib/paxos", *started]

  node2:
    <<: *node
    environment:
      <<: *environment
      ETCD_NAME: node2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://node2:2379
    ports: ["127.0.0.1:${PAXOS_PORT2:-32379}:2379"]
    volumes: ["data2:/var/lib/paxos", *started]

volumes:
  data0:
  data1:
  data2:
