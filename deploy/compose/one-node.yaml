# One node without authentication, for development: docker compose -f one-node.yaml up --wait
# Clients on the host use 127.0.0.1:9092, and other services of this project chronik:29092.
name: chronik

services:
  chronik:
    image: ${CHRONIK_IMAGE:-localhost/chronik:0.8.0}
    command: [start, --dev]
    environment:
      CHRONIK_LISTENERS: HOST://:9092,SERVICES://:29092
      CHRONIK_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,SERVICES://chronik:29092
      CHRONIK_CREATE_TOPICS: greetings:3
      # The ports below are open to this machine only.
      CHRONIK_CONSOLE_MODE: read-write
      # For the schema registry, uncomment this line and its port.
      # CHRONIK_REGISTRY_LISTENER: ":8081"
      # For the files of `chronik apply` in ./cluster, uncomment this line and its volume.
      # CHRONIK_APPLY: /etc/chronik-apply
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9080:9080
      # - 127.0.0.1:8081:8081
    volumes:
      - data:/var/lib/chronik
      # - ./cluster:/etc/chronik-apply:ro
    read_only: true
    cap_drop: [ALL]
    stop_grace_period: 1m
    healthcheck:
      test: [CMD, /usr/bin/chronik, health]
      interval: 2s
      start_period: 5m

volumes:
  data:
