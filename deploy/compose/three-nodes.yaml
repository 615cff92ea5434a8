# Three nodes without client authentication:
#   (umask 077 && echo "CHRONIK_CLUSTER_SECRET=$(head -c 24 /dev/urandom | base64)" >.env)
#   docker compose -f three-nodes.yaml up --wait
# Clients on the host use 127.0.0.1:9092 to 9094, and other services of this project chronik-1:9092.
name: chronik-cluster

x-node: &node
  image: ${CHRONIK_IMAGE:-localhost/chronik:0.8.0}
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, /usr/bin/chronik, health]
    interval: 2s
    start_period: 5m

x-environment: &environment
  CHRONIK_NODE_ID_FROM_HOSTNAME: "true"
  CHRONIK_VOTERS: 1@chronik-1:9192,2@chronik-2:9192,3@chronik-3:9192
  CHRONIK_CLUSTER_SECRET: ${CHRONIK_CLUSTER_SECRET:?set it to a random text of at least 16 bytes}
  CHRONIK_LISTENERS: SERVICES://:9092,HOST://:19092
  # The ports below are open to this machine only.
  CHRONIK_CONSOLE_MODE: read-write
  # For the schema registry, uncomment this line and its ports.
  # CHRONIK_REGISTRY_LISTENER: ":8081"
  # For the files of `chronik apply` in ./cluster, uncomment this line and its volumes.
  # CHRONIK_APPLY: /etc/chronik-apply

services:
  chronik-1:
    <<: *node
    hostname: chronik-1
    environment:
      <<: *environment
      CHRONIK_ADVERTISED_LISTENERS: SERVICES://chronik-1:9092,HOST://127.0.0.1:9092
    ports:
      - 127.0.0.1:9092:19092
      - 127.0.0.1:9080:9080
      # - 127.0.0.1:8081:8081
    volumes:
      - data-1:/var/lib/chronik
      # - ./cluster:/etc/chronik-apply:ro

  chronik-2:
    <<: *node
    hostname: chronik-2
    environment:
      <<: *environment
      CHRONIK_ADVERTISED_LISTENERS: SERVICES://chronik-2:9092,HOST://127.0.0.1:9093
    ports:
      - 127.0.0.1:9093:19092
      - 127.0.0.1:9081:9080
      # - 127.0.0.1:8082:8081
    volumes:
      - data-2:/var/lib/chronik
      # - ./cluster:/etc/chronik-apply:ro

  chronik-3:
    <<: *node
    hostname: chronik-3
    environment:
      <<: *environment
      CHRONIK_ADVERTISED_LISTENERS: SERVICES://chronik-3:9092,HOST://127.0.0.1:9094
    ports:
      - 127.0.0.1:9094:19092
      - 127.0.0.1:9082:9080
      # - 127.0.0.1:8083:8081
    volumes:
      - data-3:/var/lib/chronik
      # - ./cluster:/etc/chronik-apply:ro

volumes:
  data-1:
  data-2:
  data-3:
