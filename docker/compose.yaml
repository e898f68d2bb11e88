# A single-machine cluster: PostgreSQL, three coordinators, a gateway and two workers. Generate the secrets first with
# `zkraft cluster init --containers --out docker/secrets`; see README.md.
#
# Published ports bind to loopback. ZKRAFT_BIND exposes those with TLS: coordinator gRPC (9090-9092). ZKRAFT_PLAINTEXT_BIND
# exposes the others: gateway (8080), and coordinator health and metrics (8090-8092). PostgreSQL and the Raft port (7000) are not published.
name: zkraft

x-process: &process
  restart: unless-stopped
  # CPU weight under contention. Coordinators and workers get less, because clients wait for the gateway and database.
  cpu_shares: 1024
  init: true
  read_only: true
  tmpfs:
    - /tmp:size=128m,mode=1777
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
  # Allows for a shutdown of three components with a timeout of 20 s each.
  stop_grace_period: 70s
  logging: &logging
    driver: json-file
    options:
      max-size: 10m
      max-file: '3'

x-database: &database
  DATABASE_HOST: postgres
  # Only for the service postgres, on its internal network. Remove this line if you use another server.
  DATABASE_SSL_MODE: disable
  DATABASE_DATABASE: zkp_network
  DATABASE_USER: zkp_user
  DATABASE_PASSWORD_FILE: /run/secrets/database-password

x-coordinator: &coordinator
  <<: *process
  image: zkraft-coordinator:${ZKRAFT_VERSION:-1.0.0-rc.6}
  build: &coordinator-build
    context: ..
    dockerfile: docker/Dockerfile
    target: coordinator
  depends_on:
    postgres:
      condition: service_healthy
  networks: [database, work, edge]
  cpu_shares: 640
  deploy:
    resources:
      limits:
        cpus: '1.0'
        memory: 1g
        pids: 256

x-coordinator-settings: &coordinator-settings
  <<: *database
  ZKRAFT_ENCRYPTION_KEY_FILE: /run/secrets/encryption-key
  ZKRAFT_COORDINATOR_GRPC_HOST: 0.0.0.0
  ZKRAFT_METRICS_HOST: 0.0.0.0
  ZKRAFT_WORKER_TOKEN_FILE: /run/secrets/worker-token
  ZKRAFT_TLS_CERT_FILE: /run/secrets/grpc.crt
  ZKRAFT_TLS_KEY_FILE: /run/secrets/grpc.key
  ZKRAFT_TLS_CA_FILE: /run/secrets/grpc-ca.crt
  # The CA's private key is in the same directory, with the ending `key`.
  ZKRAFT_COORDINATOR_WORKER_CA_CERT_FILE: /run/secrets/worker-ca-crt
  COORDINATOR_RAFT_PORT: '7000'
  COORDINATOR_RAFT_DIR: /var/lib/zkp/raft
  COORDINATOR_RAFT_PEERS: coordinator-1=coordinator-1:7000,coordinator-2=coordinator-2:7000,coordinator-3=coordinator-3:7000
  # Set to false during recovery, so that coordinators with empty directories cannot bootstrap a second cluster.
  COORDINATOR_RAFT_BOOTSTRAP: '${ZKRAFT_BOOTSTRAP:-true}'
  COORDINATOR_RAFT_TLS_ENABLED: 'true'
  COORDINATOR_RAFT_CERT_FILE: /run/secrets/raft.crt
  COORDINATOR_RAFT_KEY_FILE: /run/secrets/raft.key
  COORDINATOR_RAFT_CA_FILE: /run/secrets/raft-ca.crt
  # The collector that receives the spans of sampled tasks, if any.
  OTEL_EXPORTER_OTLP_ENDPOINT: '${OTEL_EXPORTER_OTLP_ENDPOINT:-}'
  OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: '${OTEL_EXPORTER_OTLP_TRACES_ENDPOINT:-}'
  OTEL_EXPORTER_OTLP_HEADERS: '${OTEL_EXPORTER_OTLP_HEADERS:-}'
  OTEL_SERVICE_NAME: '${OTEL_SERVICE_NAME:-}'
  OTEL_RESOURCE_ATTRIBUTES: '${OTEL_RESOURCE_ATTRIBUTES:-}'
  # Docker can pass its proxy variables to every container, where workers and the Raft commands would use them.
  no_proxy: &coordinator-hosts coordinator-1,coordinator-2,coordinator-3

x-worker: &worker
  <<: *process
  # One minute more than worker.drain_timeout. An idle worker stops at once.
  stop_grace_period: 960s
  image: zkraft-worker:${ZKRAFT_VERSION:-1.0.0-rc.6}
  build:
    context: ..
    dockerfile: docker/Dockerfile
    target: worker
  depends_on:
    coordinator-1:
      condition: service_healthy
    coordinator-2:
      condition: service_healthy
    coordinator-3:
      condition: service_healthy
  networks: [work]
  cpu_shares: 320
  deploy:
    resources:
      # These limits determine the threads: each needs one CPU and 768 MiB, after a base of 384 MiB.
      limits:
        cpus: '2.0'
        memory: 2g
        pids: 1024

x-worker-settings: &worker-settings
  no_proxy: *coordinator-hosts
  WORKER_COORDINATOR_ADDRESS: coordinator-1:9090,coordinator-2:9090,coordinator-3:9090
  ZKRAFT_WORKER_TOKEN_FILE: /run/secrets/worker-token
  ZKRAFT_TLS_CA_FILE: /run/secrets/grpc-ca.crt
  ZKRAFT_TLS_CERT_FILE: /run/secrets/grpc.crt
  ZKRAFT_TLS_KEY_FILE: /run/secrets/grpc.key
  ZKRAFT_METRICS_HOST: 0.0.0.0

x-gpu-worker: &gpu-worker
  <<: *worker
  image: zkraft-worker-gpu:${ZKRAFT_VERSION:-1.0.0-rc.6}
  build:
    context: ..
    dockerfile: docker/Dockerfile
    target: worker-gpu
  secrets:
    - worker-token
    - { source: grpc-ca, target: grpc-ca.crt }
    - { source: grpc-worker-crt, target: grpc.crt }
    - { source: grpc-worker-key, target: grpc.key }
  deploy:
    resources:
      # The driver's process needs memory too.
      limits:
        cpus: '2.0'
        memory: 4g
        pids: 1024

x-gpu-worker-settings: &gpu-worker-settings
  <<: *worker-settings
  ZKRAFT_ZKP_GPU_ADAPTER: '${ZKRAFT_ZKP_GPU_ADAPTER:-}'
  ZKRAFT_ZKP_GPU_MEMORY_MB: '${ZKRAFT_ZKP_GPU_MEMORY_MB:-0}'
  # Hide the software adapter, so that a worker that cannot reach its GPU fails with an error.
  VK_LOADER_DRIVERS_DISABLE: lvp_*

services:
  postgres:
    image: postgres:18.6-bookworm
    restart: unless-stopped
    cpu_shares: 1024
    user: '999:999'
    read_only: true
    tmpfs:
      - /tmp:size=64m,mode=1777
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges:true
    shm_size: 256m
    stop_grace_period: 60s
    logging: *logging
    environment:
      POSTGRES_DB: zkp_network
      POSTGRES_USER: zkp_user
      POSTGRES_PASSWORD_FILE: /run/secrets/database-password
    secrets: [database-password]
    volumes:
      - postgres:/var/lib/postgresql
      # A volume inherits its owner from the image. Podman cannot set the owner of a tmpfs.
      - postgres-socket:/var/run/postgresql
    networks: [database]
    healthcheck:
      # Check over TCP, because the temporary server used for initialization accepts Unix socket connections.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, zkp_user, --dbname, zkp_network]
      interval: 5s
      timeout: 30s
      start_period: 60s
      retries: 5
    deploy:
      resources:
        limits:
          cpus: '2.0'
          memory: 1g
          pids: 256

  # Generates missing keys for these depths, publishes them to the database, then exits. The coordinators
  # create the schema.
  setup:
    <<: *process
    image: zkraft-coordinator:${ZKRAFT_VERSION:-1.0.0-rc.6}
    build: *coordinator-build
    restart: on-failure:5
    command: [setup, --depth, '8,16,20', --publish]
    environment: *database
    secrets: [database-password]
    volumes:
      - keys:/var/lib/zkp/data
    depends_on:
      coordinator-1:
        condition: service_healthy
    networks: [database]
    healthcheck:
      disable: true
    deploy:
      resources:
        limits:
          cpus: '2.0'
          memory: 2g
          pids: 256

  coordinator-1:
    <<: *coordinator
    environment:
      <<: *coordinator-settings
      COORDINATOR_ID: coordinator-1
      ZKRAFT_COORDINATOR_ADVERTISE_ADDRESS: coordinator-1:9090
      # Only this coordinator can create the cluster, which is when the first API key is stored.
      ZKRAFT_AUTH_FIRST_KEY_SHA256_FILE: /run/secrets/api-key-sha256
    secrets:
      - api-key-sha256
      - database-password
      - encryption-key
      - worker-token
      - worker-ca-crt
      - worker-ca-key
      - { source: raft-ca, target: raft-ca.crt }
      - { source: raft-coordinator-1-crt, target: raft.crt }
      - { source: raft-coordinator-1-key, target: raft.key }
      - { source: grpc-ca, target: grpc-ca.crt }
      - { source: grpc-coordinator-1-crt, target: grpc.crt }
      - { source: grpc-coordinator-1-key, target: grpc.key }
    volumes:
      - raft-1:/var/lib/zkp/raft
    ports:
      - '${ZKRAFT_PLAINTEXT_BIND:-127.0.0.1}:8090:8090'
      - '${ZKRAFT_BIND:-127.0.0.1}:9090:9090'

  coordinator-2:
    <<: *coordinator
    environment:
      <<: *coordinator-settings
      COORDINATOR_ID: coordinator-2
      ZKRAFT_COORDINATOR_ADVERTISE_ADDRESS: coordinator-2:9090
    secrets:
      - database-password
      - encryption-key
      - worker-token
      - worker-ca-crt
      - worker-ca-key
      - { source: raft-ca, target: raft-ca.crt }
      - { source: raft-coordinator-2-crt, target: raft.crt }
      - { source: raft-coordinator-2-key, target: raft.key }
      - { source: grpc-ca, target: grpc-ca.crt }
      - { source: grpc-coordinator-2-crt, target: grpc.crt }
      - { source: grpc-coordinator-2-key, target: grpc.key }
    volumes:
      - raft-2:/var/lib/zkp/raft
    ports:
      - '${ZKRAFT_PLAINTEXT_BIND:-127.0.0.1}:8091:8090'
      - '${ZKRAFT_BIND:-127.0.0.1}:9091:9090'

  coordinator-3:
    <<: *coordinator
    environment:
      <<: *coordinator-settings
      COORDINATOR_ID: coordinator-3
      ZKRAFT_COORDINATOR_ADVERTISE_ADDRESS: coordinator-3:9090
    secrets:
      - database-password
      - encryption-key
      - worker-token
      - worker-ca-crt
      - worker-ca-key
      - { source: raft-ca, target: raft-ca.crt }
      - { source: raft-coordinator-3-crt, target: raft.crt }
      - { source: raft-coordinator-3-key, target: raft.key }
      - { source: grpc-ca, target: grpc-ca.crt }
      - { source: grpc-coordinator-3-crt, target: grpc.crt }
      - { source: grpc-coordinator-3-key, target: grpc.key }
    volumes:
      - raft-3:/var/lib/zkp/raft
    ports:
      - '${ZKRAFT_PLAINTEXT_BIND:-127.0.0.1}:8092:8090'
      - '${ZKRAFT_BIND:-127.0.0.1}:9092:9090'

  gateway:
    <<: *process
    image: zkraft-gateway:${ZKRAFT_VERSION:-1.0.0-rc.6}
    build:
      context: ..
      dockerfile: docker/Dockerfile
      target: gateway
    environment:
      <<: *database
      SERVER_HOST: 0.0.0.0
      # Only the other containers and, through the published port, this machine reach the gateway.
      ZKRAFT_SERVER_PRIVATE_NETWORK: 'true'
      ZKRAFT_AUTH_MODE: keys
      # The setup job generates single-party keys. Accept them only for an evaluation; see README.md.
      ZKRAFT_CIRCUITS_ALLOW_SINGLE_PARTY_KEYS: '${ZKRAFT_ALLOW_SINGLE_PARTY_KEYS:-false}'
      # Circuit validation copies the uploaded files here, because /tmp is small and counts as memory.
      TMPDIR: /var/lib/zkp/data
      ZKRAFT_ENCRYPTION_KEY_FILE: /run/secrets/encryption-key
      ZKRAFT_METRICS_TOKEN_FILE: /run/secrets/metrics-token
    secrets: [database-password, encryption-key, metrics-token]
    volumes:
      - validation:/var/lib/zkp/data
    depends_on:
      setup:
        condition: service_completed_successfully
    networks: [database, edge]
    ports:
      - '${ZKRAFT_PLAINTEXT_BIND:-127.0.0.1}:8080:8080'
    deploy:
      resources:
        # One CPU and all but 1 GiB are for the two processes that validate circuits (circuits.validation_memory_bytes_max).
        limits:
          cpus: '2.0'
          memory: 9g
          pids: 256

  worker-1:
    <<: *worker
    environment:
      <<: *worker-settings
      WORKER_ID: worker-1
    secrets:
      - worker-token
      - { source: grpc-ca, target: grpc-ca.crt }
      - { source: grpc-worker-1-crt, target: grpc.crt }
      - { source: grpc-worker-1-key, target: grpc.key }
    volumes:
      - worker-1:/var/lib/zkp/data

  worker-2:
    <<: *worker
    environment:
      <<: *worker-settings
      WORKER_ID: worker-2
    secrets:
      - worker-token
      - { source: grpc-ca, target: grpc-ca.crt }
      - { source: grpc-worker-2-crt, target: grpc.crt }
      - { source: grpc-worker-2-key, target: grpc.key }
    volumes:
      - worker-2:/var/lib/zkp/data

  # Experimental. Started with `--profile gpu`, for an AMD or Intel GPU; see README.md.
  worker-gpu:
    <<: *gpu-worker
    profiles: [gpu]
    environment:
      <<: *gpu-worker-settings
      WORKER_ID: worker-gpu
    devices: [/dev/dri]
    # The numeric group of /dev/dri/renderD*, which differs between hosts. The default is no group, so that the error
    # names the variable.
    group_add: ['${ZKRAFT_RENDER_GID:-set-ZKRAFT_RENDER_GID}']
    volumes:
      - worker-gpu:/var/lib/zkp/data

  # Experimental. Started with `--profile nvidia`. A device reservation alone does not always mount NVIDIA's Vulkan driver.
  worker-nvidia:
    <<: *gpu-worker
    profiles: [nvidia]
    runtime: nvidia
    environment:
      <<: *gpu-worker-settings
      WORKER_ID: worker-nvidia
      NVIDIA_VISIBLE_DEVICES: all
    volumes:
      - worker-nvidia:/var/lib/zkp/data

  # Not started by `up`; see README.md. `restore` checks the master key, but `backup` does not copy it.
  backup:
    <<: *process
    image: zkraft-backup:${ZKRAFT_VERSION:-1.0.0-rc.6}
    build:
      context: ..
      dockerfile: docker/Dockerfile
      target: backup
    profiles: [backup]
    restart: on-failure:1
    environment:
      <<: *database
      ZKRAFT_ENCRYPTION_KEY_FILE: /run/secrets/encryption-key
    secrets: [database-password, encryption-key]
    depends_on:
      postgres:
        condition: service_healthy
    networks: [database]
    volumes:
      - ${ZKRAFT_BACKUPS:-backups}:/backups
    healthcheck:
      disable: true
    deploy:
      resources:
        limits:
          cpus: '1.0'
          memory: 512m
          pids: 128

networks:
  # Internal networks have no route beyond the host. PostgreSQL and the workers are attached only to such networks.
  # Containers on one network reach all of each other's ports, so only mutual TLS keeps a worker out of Raft.
  database:
    internal: true
  work:
    internal: true
  edge: {}

volumes:
  postgres: {}
  postgres-socket: {}
  keys: {}
  validation: {}
  raft-1: {}
  raft-2: {}
  raft-3: {}
  worker-1: {}
  worker-2: {}
  worker-gpu: {}
  worker-nvidia: {}
  backups: {}

secrets:
  api-key-sha256: { file: ./secrets/api-key.sha256 }
  database-password: { file: ./secrets/database-password }
  encryption-key: { file: ./secrets/encryption-key }
  metrics-token: { file: ./secrets/metrics-token }
  worker-token: { file: ./secrets/worker-token }
  raft-ca: { file: ./secrets/raft/ca.crt }
  raft-coordinator-1-crt: { file: ./secrets/raft/coordinator-1.crt }
  raft-coordinator-1-key: { file: ./secrets/raft/coordinator-1.key }
  raft-coordinator-2-crt: { file: ./secrets/raft/coordinator-2.crt }
  raft-coordinator-2-key: { file: ./secrets/raft/coordinator-2.key }
  raft-coordinator-3-crt: { file: ./secrets/raft/coordinator-3.crt }
  raft-coordinator-3-key: { file: ./secrets/raft/coordinator-3.key }
  grpc-ca: { file: ./secrets/grpc/ca.crt }
  worker-ca-crt: { file: ./secrets/grpc/worker-ca.crt }
  worker-ca-key: { file: ./secrets/grpc/worker-ca.key }
  grpc-coordinator-1-crt: { file: ./secrets/grpc/coordinator-1.crt }
  grpc-coordinator-1-key: { file: ./secrets/grpc/coordinator-1.key }
  grpc-coordinator-2-crt: { file: ./secrets/grpc/coordinator-2.crt }
  grpc-coordinator-2-key: { file: ./secrets/grpc/coordinator-2.key }
  grpc-coordinator-3-crt: { file: ./secrets/grpc/coordinator-3.crt }
  grpc-coordinator-3-key: { file: ./secrets/grpc/coordinator-3.key }
  grpc-worker-1-crt: { file: ./secrets/grpc/worker-1.crt }
  grpc-worker-1-key: { file: ./secrets/grpc/worker-1.key }
  grpc-worker-2-crt: { file: ./secrets/grpc/worker-2.crt }
  grpc-worker-2-key: { file: ./secrets/grpc/worker-2.key }
  grpc-worker-crt: { file: ./secrets/grpc/worker.crt }
  grpc-worker-key: { file: ./secrets/grpc/worker.key }
