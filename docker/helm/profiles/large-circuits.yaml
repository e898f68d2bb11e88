# An example for circuits of up to 16 million constraints (a domain of 2^24). zkraft info KEY prints what yours needs.
# Also set s3.bucket, so that workers do not download several gigabytes each through the leader.
gateway:
  # Reserve the memory and the temporary disk space for one validation of such a key with its ptau file.
  resources:
    requests: { memory: 6Gi, ephemeral-storage: 40Gi }

pools:
  # The default pool cpu stays, and its workers are too small to receive these tasks.
  large:
    # A proof uses all threads that are free. The memory holds the key and two proofs.
    threads: 15
    memoryMiB: 14336
    # Two versions of a key, so that a rotation does not evict the one in use.
    cacheGiB: 30
    # Keep a worker, because a new one must first download and load the key.
    replicas: 1
    nodeSelector: { example.com/pool: compute }
