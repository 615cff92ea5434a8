# One node that backs up to MinIO, to try the backup: docker compose -f backup.yaml up --wait
# The commands of docs/backup.md run in the node's container, which has the credentials:
#   docker compose -f backup.yaml exec chronik chronik backup status
name: chronik-backup

services:
  chronik:
    image: ${CHRONIK_IMAGE:-localhost/chronik:0.8.0}
    command: [start, --dev]
    depends_on: [minio]
    environment:
      CHRONIK_LISTENERS: HOST://:9092,SERVICES://:29092
      CHRONIK_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,SERVICES://chronik:29092
      CHRONIK_REMOTE_URL: s3://backups/chronik
      CHRONIK_REMOTE_UPLOAD_INTERVAL_MS: "10000"
      AWS_ENDPOINT_URL: http://minio:9000
      AWS_ACCESS_KEY_ID: chronik
      AWS_SECRET_ACCESS_KEY: &secret ${MINIO_PASSWORD:-only-for-a-trial}
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9080:9080
    volumes:
      - data:/var/lib/chronik
    read_only: true
    cap_drop: [ALL]
    stop_grace_period: 1m
    healthcheck:
      test: [CMD, /usr/bin/chronik, health]
      interval: 2s
      start_period: 5m

  minio:
    image: ${MINIO_IMAGE:-quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z}
    # A directory of a new MinIO is a bucket.
    entrypoint: [sh, -c, mkdir -p /data/backups && exec minio server /data]
    environment:
      MINIO_ROOT_USER: chronik
      MINIO_ROOT_PASSWORD: *secret
      MINIO_UPDATE: "off"
    volumes:
      - store:/data

volumes:
  data:
  store:
