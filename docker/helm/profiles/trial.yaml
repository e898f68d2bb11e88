# For one node with two CPUs and 8 GiB of memory. It has development keys and a database without a standby.
database:
  trial: { enabled: true }
allowSinglePartyKeys: true
coordinator:
  separateNodes: false
  storageGiB: 2
  resources:
    requests: { cpu: 50m, memory: 256Mi }
gateway:
  replicas: 1
  resources:
    requests: { cpu: 50m }
poolDefaults:
  threads: 1
  memoryMiB: 1024
  cacheGiB: 2
  replicas: 1
  resources:
    requests: { cpu: 100m }
backup:
  storageGiB: 5
