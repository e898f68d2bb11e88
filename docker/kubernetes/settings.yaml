# Non-secret settings, which pods read at startup. See docs/reference/settings.md for the variable names.
apiVersion: v1
kind: ConfigMap
metadata:
  name: database
  namespace: zkraft
data:
  DATABASE_HOST: postgres.database.svc
  DATABASE_PORT: '5432'
  DATABASE_DATABASE: zkp_network
  DATABASE_USER: zkp_user
  # To use a private CA, mount its certificate and set NODE_EXTRA_CA_CERTS.
  DATABASE_SSL_MODE: verify-full
  DATABASE_PASSWORD_FILE: /etc/zkraft/database/password
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: coordinator
  namespace: zkraft
data:
  ZKRAFT_ENCRYPTION_KEY_FILE: /etc/zkraft/encryption/key
  ZKRAFT_COORDINATOR_GRPC_HOST: 0.0.0.0
  ZKRAFT_METRICS_HOST: 0.0.0.0
  ZKRAFT_WORKER_TOKEN_FILE: /etc/zkraft/tokens/worker-token
  ZKRAFT_TLS_CERT_FILE: /etc/zkraft/grpc/tls.crt
  ZKRAFT_TLS_KEY_FILE: /etc/zkraft/grpc/tls.key
  ZKRAFT_TLS_CA_FILE: /etc/zkraft/grpc/ca.crt
  # The CA's private key is in the same directory, with the ending `key`.
  ZKRAFT_COORDINATOR_WORKER_CA_CERT_FILE: /etc/zkraft/grpc/worker-ca.crt
  COORDINATOR_RAFT_PORT: '7000'
  COORDINATOR_RAFT_DIR: /var/lib/zkp/raft
  # All coordinators, by pod name. The first one bootstraps the cluster.
  COORDINATOR_RAFT_PEERS: coordinator-1=coordinator-1.coordinators:7000,coordinator-2=coordinator-2.coordinators:7000,coordinator-3=coordinator-3.coordinators:7000
  # Set to false during recovery, so that coordinators with empty directories cannot bootstrap a second cluster.
  COORDINATOR_RAFT_BOOTSTRAP: 'true'
  COORDINATOR_RAFT_TLS_ENABLED: 'true'
  COORDINATOR_RAFT_CERT_FILE: /etc/zkraft/raft/tls.crt
  COORDINATOR_RAFT_KEY_FILE: /etc/zkraft/raft/tls.key
  COORDINATOR_RAFT_CA_FILE: /etc/zkraft/raft/ca.crt
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: gateway
  namespace: zkraft
data:
  ZKRAFT_ENCRYPTION_KEY_FILE: /etc/zkraft/encryption/key
  ZKRAFT_METRICS_TOKEN_FILE: /etc/zkraft/tokens/metrics-token
  SERVER_HOST: 0.0.0.0
  ZKRAFT_AUTH_MODE: keys
  ZKRAFT_AUTH_FIRST_KEY_SHA256_FILE: /etc/zkraft/tokens/api-key.sha256
  # The setup job generates single-party keys. The gateway rejects tasks for those keys until ceremony keys replace them
  # or this setting is true. See docker/README.md.
  ZKRAFT_CIRCUITS_ALLOW_SINGLE_PARTY_KEYS: 'false'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: worker
  namespace: zkraft
data:
  WORKER_COORDINATOR_ADDRESS: coordinator-1.coordinators:9090,coordinator-2.coordinators:9090,coordinator-3.coordinators:9090
  ZKRAFT_WORKER_TOKEN_FILE: /etc/zkraft/tokens/worker-token
  ZKRAFT_TLS_CA_FILE: /etc/zkraft/grpc/ca.crt
  ZKRAFT_TLS_CERT_FILE: /etc/zkraft/grpc/tls.crt
  ZKRAFT_TLS_KEY_FILE: /etc/zkraft/grpc/tls.key
  ZKRAFT_METRICS_HOST: 0.0.0.0
