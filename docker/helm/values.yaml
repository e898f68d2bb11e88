# See README.md. Install each release in a namespace of its own.

image:
  # Prefix of the images zkraft-coordinator, zkraft-gateway, zkraft-worker, zkraft-worker-gpu and zkraft-backup, such as
  # registry.example/team.
  registry: ''
  # By default, the version of the chart.
  tag: ''
  pullPolicy: IfNotPresent
  pullSecrets: []

database:
  # Existing Secret whose entry `url` holds the URL of a PostgreSQL database. The server's certificate is verified unless the
  # URL has another sslmode. Its sslrootcert can name another entry.
  secret: ''
  # One PostgreSQL pod without a standby or TLS, in place of `secret`.
  trial:
    enabled: false
    image: postgres:18.6-bookworm
    storageGiB: 10

# Storage class of all volumes. By default, the cluster's default class. README.md explains how to enlarge a volume.
storageClass: ''

# Tree depths for which the chart publishes missing Merkle keys. `helm test` uses the first.
merkleDepths: [8, 16, 20]
# Accept tasks for those keys, with which the cluster's operator could forge proofs.
allowSinglePartyKeys: false

# Settings of all services, nested as in a settings file (docs/reference/settings.md). Those under coordinator, gateway and
# each pool take precedence.
settings: {}

# Storage for uploaded circuit files. Without a bucket, they are in PostgreSQL.
s3:
  bucket: ''
  # URL of a service other than Amazon S3.
  endpoint: ''
  region: us-east-1
  # Existing Secret with the entries AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Workers do not receive it.
  secret: ''
  # In place of `secret`, annotations that give the service account `zkraft` an IAM role.
  serviceAccountAnnotations: {}
  # Network policy peers at which workers may reach S3. If empty, they may reach the endpoint's port at any address.
  peers: []

coordinator:
  storageGiB: 10
  # Require a node for each of the three coordinators.
  separateNodes: true
  resources:
    requests: { cpu: 250m, memory: 512Mi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  settings: {}
  # Further environment variables, such as OTEL_EXPORTER_OTLP_ENDPOINT. Each has a name, and a value or valueFrom.
  extraEnv: []
  # A Service for each coordinator, through which workers outside the cluster join.
  external:
    enabled: false
    type: LoadBalancer
    annotations: {}
    # Addresses from which those workers connect.
    sourceRanges: []

gateway:
  replicas: 2
  # Without a memory limit here, it follows from circuits.validation_memory_bytes_max.
  resources:
    requests: { cpu: 250m, memory: 256Mi }
  nodeSelector: {}
  tolerations: []
  settings: {}

ingress:
  enabled: false
  host: ''
  className: ''
  annotations: {}
  # Secret with the host's certificate. Requests carry API keys and private inputs.
  tlsSecret: ''
  # In place of `tlsSecret`, if something else terminates TLS, such as a cloud's load balancer, or the network is private.
  allowPlaintext: false
  # Addresses of the ingress controller's pods, whose X-Forwarded-For header the gateways trust.
  proxyRanges: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16, 'fc00::/7']

# Worker pools by name. Each takes the values of poolDefaults. To remove this one, set it to null.
pools:
  cpu: {}

poolDefaults:
  # The size of one worker. Its pod requests and is limited to one CPU for each thread, and this memory.
  threads: 2
  memoryMiB: 2048
  # Further or different requests and limits, such as a GPU, but not a memory limit.
  resources: {}
  # wasm, webgpu (experimental) or command.
  backend: wasm
  # Complete name of another image, such as one with the program of the command backend.
  image: ''
  # The only owners whose tasks the pool receives. If empty, its workers are shared.
  owners: []
  # Whether the workers take only the tasks that name the pool, themselves or through their circuit.
  poolOnly: false
  # Circuit files that a worker keeps on its node's disk. It must hold the largest circuit that fits in its memory.
  cacheGiB: 8
  # Time for which a stopping worker may finish its proofs.
  drainSeconds: 900
  # Ignored with autoscaling.
  replicas: 2
  # Experimental. Requires KEDA and monitoring.prometheusUrl.
  autoscaling:
    enabled: false
    minReplicas: 0
    maxReplicas: 20
    # Time for which fewer workers must suffice before the pool shrinks.
    scaleDownSeconds: 300
  nodeSelector: {}
  tolerations: []
  runtimeClassName: ''
  # Groups that own a GPU's device files.
  supplementalGroups: []
  # Further environment variables, such as those of a driver. Each has a name, and a value or valueFrom.
  extraEnv: []
  settings: {}

# Contract followers by name. Each runs `zkraft trees follow` on an existing tree, and has these values:
#   secret:    existing Secret with the entries ZKRAFT_API_KEY and ETH_RPC_URL
#   flags:     the command's flags, such as [--address=0x..., --from-block=6500000]
#   mapping:   optional and experimental; the text of the file for --mapping
#   tree:      optional; by default, the follower's name
#   resources: optional; by default, the memory limit is 1Gi
followers: {}

monitoring:
  # The namespace of Prometheus, which the network policies admit to the metrics.
  namespace: monitoring
  # Experimental. The Prometheus server from which KEDA reads the autoscaling metric.
  prometheusUrl: ''
  # Experimental. Further fields of KEDA's trigger, such as authenticationRef.
  trigger: {}
  # Requires the Prometheus operator.
  serviceMonitor:
    enabled: false
    labels: {}

networkPolicy:
  enabled: true
  # Peers that may reach the gateway. If empty, any.
  clients: []
  # Peers at which workers reach DNS. For a cache on each node, add its address as an ipBlock.
  dns:
    - namespaceSelector: {}
      podSelector:
        matchLabels: { k8s-app: kube-dns }

backup:
  enabled: true
  schedule: 17 2 * * *
  # Number of backups to keep. Fewer are kept if the volume is too small for them.
  keep: 30
  # Leave the circuit files in S3 out of the backups, if you back up the bucket in another way.
  withoutFiles: false
  storageGiB: 100
  # Use this PersistentVolumeClaim instead of creating `backups`.
  existingClaim: ''

# While `from` is set, the network is stopped.
restore:
  # Name of a backup, or latest.
  from: ''
  # Name of the database, as confirmation that its contents may be replaced.
  replaceDatabase: ''
  # Restore even if that brings back removed members or retired circuit versions, or drops later entries.
  confirmLosses: false

# While `from` is set, the network is stopped.
recover:
  # The coordinator that has outlived a majority, such as coordinator-2.
  from: ''
