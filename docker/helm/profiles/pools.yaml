# An example of autoscaled pools (experimental). It needs KEDA and the Prometheus operator. Change the node labels to yours.
monitoring:
  prometheusUrl: http://prometheus-operated.monitoring:9090
  serviceMonitor: { enabled: true }

pools:
  cpu:
    threads: 15
    memoryMiB: 28672
    cacheGiB: 20
    nodeSelector: { example.com/pool: compute }
    autoscaling: { enabled: true, minReplicas: 0, maxReplicas: 50 }

  # Proves only the tasks of the owner acme. The webgpu backend is experimental, and has not run on a hardware GPU.
  gpu:
    backend: webgpu
    owners: [acme]
    threads: 7
    memoryMiB: 28672
    cacheGiB: 20
    resources:
      limits: { nvidia.com/gpu: 1 }
    nodeSelector: { example.com/pool: gpu }
    tolerations:
      - { key: nvidia.com/gpu, operator: Exists, effect: NoSchedule }
    autoscaling: { enabled: true, minReplicas: 0, maxReplicas: 4 }
    settings:
      # Leave 8 GiB of the pod's memory to the GPU's process.
      worker: { memory_mb: 19456 }
