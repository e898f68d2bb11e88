# Optional autoscaler driven by coordinator_workers_wanted; not included in kustomization.yaml. It requires an external
# metrics adapter. See ../README.md for the prometheus-adapter rule.
# The metric follows queued proving time (coordinator_queue_seconds), so a few slow proofs count like many fast ones.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: worker
  namespace: zkraft
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: worker
  minReplicas: 1
  maxReplicas: 20
  metrics:
    - type: External
      external:
        metric:
          name: coordinator_workers_wanted
        target:
          # The replica count is the metric value divided by averageValue.
          type: AverageValue
          averageValue: '1'
  behavior:
    scaleDown:
      # Ignore brief idle periods, because a stopping worker releases its unstarted tasks for reassignment.
      stabilizationWindowSeconds: 300
