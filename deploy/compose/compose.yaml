# Two Fairlead controllers behind a load balancer, and PostgreSQL with a synchronous replica.
#
# FOR EVALUATION ONLY: everything runs on one host, so this survives the failure of a container but not of the host.
# docs/reference/controller.md explains this file and the setup on several hosts.
#
#   ./create-secrets.sh
#   docker compose run --rm init --address 192.0.2.10   # the address of this host
#   docker compose up --detach

name: fairlead

x-logging: &logging
  driver: json-file
  options: {max-size: 10m, max-file: "3"}

x-controller: &controller
  image: fairlead/controller:0.7.0
  pull_policy: never  # load the image with `fairlead images bundle load`
  restart: unless-stopped  # a controller that loses its leadership exits, and must restart as a standby
  logging: *logging
  stop_grace_period: 20s
  security_opt: [label=disable]
  labels: {fairlead.controller: "true"}  # an agent on this host never removes these containers
  secrets: [database-url, seal-key]
  networks: [default, database]
  depends_on:
    postgres-primary: {condition: service_healthy}
    postgres-replica: {condition: service_healthy}

x-postgres: &postgres
  image: postgres:17
  user: postgres
  logging: *logging
  restart: unless-stopped
  security_opt: [label=disable]
  labels: {fairlead.controller: "true"}
  entrypoint: [sh, /postgres.sh]
  environment: {PGDATA: /var/lib/postgresql/data/cluster}
  networks: [database]
  healthcheck:
    test: [CMD, pg_isready]
    interval: 2s
    start_period: 60s

services:
  init:
    <<: *controller
    profiles: [init]
    restart: "no"
    entrypoint:
      - fairlead-controller
      - init
      - --database-url-file=/run/secrets/database-url
      - --key-file=/run/secrets/seal-key
      - --context-file=/secrets/compose.json
    volumes: [controller-1:/var/lib/fairlead-controller, ./secrets:/secrets]

  # The controllers advertise no address of their own, so nodes and users connect only to the load balancer.
  controller-1:
    <<: *controller
    command:
      - serve
      - --name=controller-1
      - --database-url-file=/run/secrets/database-url
      - --key-file=/run/secrets/seal-key
      - --shared-dir=/shared
      - --health-port=7075
    volumes: [controller-1:/var/lib/fairlead-controller, shared:/shared]

  controller-2:
    <<: *controller
    command:
      - serve
      - --name=controller-2
      - --database-url-file=/run/secrets/database-url
      - --key-file=/run/secrets/seal-key
      - --shared-dir=/shared
      - --health-port=7075
    volumes: [controller-2:/var/lib/fairlead-controller, shared:/shared]

  load-balancer:
    image: haproxy:3.0
    logging: *logging
    restart: unless-stopped
    security_opt: [label=disable]
    labels: {fairlead.controller: "true"}
    ports: ["${FAIRLEAD_LISTEN:-0.0.0.0}:7070-7072:7070-7072"]
    volumes: [./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro]
    depends_on: [controller-1, controller-2]

  postgres-primary:
    <<: *postgres
    command: [primary]
    secrets: [database-password, replication-password]
    volumes: [postgres-primary:/var/lib/postgresql/data, ./postgres.sh:/postgres.sh:ro]

  postgres-replica:
    <<: *postgres
    command: [replica, postgres-primary]
    secrets: [replication-password]
    volumes: [postgres-replica:/var/lib/postgresql/data, ./postgres.sh:/postgres.sh:ro]
    depends_on:
      postgres-primary: {condition: service_healthy}

networks:
  database: {internal: true}

volumes:
  controller-1:
  controller-2:
  shared:
  postgres-primary:
  postgres-replica:

secrets:
  database-url: {file: secrets/database-url}
  database-password: {file: secrets/database-password}
  replication-password: {file: secrets/replication-password}
  seal-key: {file: secrets/seal.key}
