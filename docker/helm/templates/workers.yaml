{{- $labels := include "zkraft.labels" "worker" }}
# Lets the ServiceMonitor find the workers.
apiVersion: v1
kind: Service
metadata:
  name: workers
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: http, port: 9464, targetPort: http }
{{- range $name, $pool := include "zkraft.pools" . | fromJson }}
---
# The pod `invitations` writes the pool's join token here.
apiVersion: v1
kind: Secret
metadata:
  name: worker-{{ $name }}
{{- if include "zkraft.isRunning" $ }}
{{- $poolLabels := printf "%s\nzkraft.dev/pool: %q" $labels $name }}
{{- $this := dict "root" $ "placement" $pool "image" .image "target" (eq .backend "webgpu" | ternary "worker-gpu" "worker") }}
{{- /* Beside the cache, the data directory holds a GPU driver's compiled shaders. */}}
{{- $dataGiB := add .cacheGiB 2 }}
{{- /* The command backend writes keys and witnesses to the temporary directory. */}}
{{- $tmpGiB := eq .backend "command" | ternary $dataGiB 1 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker-{{ $name }}
spec:
  {{- if not .autoscaling.enabled }}
  replicas: {{ .replicas }}
  {{- end }}
  strategy:
    # A pool may have no spare node or GPU for an additional pod.
    rollingUpdate: { maxUnavailable: 25%, maxSurge: 0 }
  selector:
    matchLabels: {{- $poolLabels | nindent 6 }}
  template:
    metadata:
      labels: {{- $poolLabels | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .drainSeconds 60 }}
      containers:
        - name: worker
          {{- include "zkraft.container" $this | nindent 10 }}
          args: [worker]
          env:
            {{- $fixed := dict
              "worker.token_file" "/etc/zkraft/pool/token"
              "worker.concurrency" .threads
              "worker.cache_bytes_max" (mul .cacheGiB 1073741824)
              "worker.drain_timeout" (printf "%ds" (int .drainSeconds))
              "zkp.backend" .backend
              "metrics.host" "0.0.0.0"
              "metrics.port" 9464 }}
            {{- include "zkraft.env" (dict "root" $ "fixed" $fixed "own" .settings "path" (printf "pools.%s.settings" $name)) | indent 12 }}
            {{- $extraNames := list }}
            {{- range .extraEnv }}
            {{- $extraNames = append $extraNames .name }}
            - {{ toJson . }}
            {{- end }}
            {{- if and (eq .backend "webgpu") (not (has "VK_LOADER_DRIVERS_DISABLE" $extraNames)) }}
            # Hide the software adapter, so that a worker that cannot reach its GPU fails with an error.
            - { name: VK_LOADER_DRIVERS_DISABLE, value: lvp_* }
            {{- end }}
          ports:
            - { name: http, containerPort: 9464 }
          {{- include "zkraft.probes" $ | nindent 10 }}
          {{- $limits := dict "cpu" (int .threads | toString) "memory" (printf "%dMi" (int .memoryMiB)) }}
          {{- $requests := merge (dict "ephemeral-storage" (printf "%dGi" (add $dataGiB $tmpGiB))) $limits }}
          resources: {{ mergeOverwrite (dict "limits" $limits "requests" $requests) .resources | toJson }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/zkp/data }
            - { name: tmp, mountPath: /tmp }
            - { name: token, mountPath: /etc/zkraft/pool, readOnly: true }
      volumes:
        - name: data
          emptyDir: { sizeLimit: {{ $dataGiB }}Gi }
        - name: tmp
          emptyDir: { sizeLimit: {{ $tmpGiB }}Gi }
        - name: token
          secret:
            secretName: worker-{{ $name }}
            defaultMode: 0440
            items: [{ key: {{ .tokenKey }}, path: token }]
{{- if .autoscaling.enabled }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker-{{ $name }}
spec:
  scaleTargetRef: { name: worker-{{ $name }} }
  minReplicaCount: {{ .autoscaling.minReplicas }}
  maxReplicaCount: {{ .autoscaling.maxReplicas }}
  pollingInterval: 15
  cooldownPeriod: {{ .autoscaling.scaleDownSeconds }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown: { stabilizationWindowSeconds: {{ .autoscaling.scaleDownSeconds }} }
  triggers:
    {{- /* The metric is a number of replicas. While it is absent, the pool must keep its size, and not shrink to zero. */}}
    {{- $metadata := dict
      "serverAddress" $.Values.monitoring.prometheusUrl
      "query" (printf "max(coordinator_workers_wanted{namespace=%q,pool=%q})" $.Release.Namespace $name)
      "threshold" "1"
      "ignoreNullValues" "false" }}
    - {{ mergeOverwrite (dict "type" "prometheus" "metricType" "AverageValue" "metadata" $metadata) (deepCopy $.Values.monitoring.trigger) | toJson }}
{{- end }}
{{- end }}
{{- end }}
