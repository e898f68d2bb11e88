{{- $names := list "coordinator-1" "coordinator-2" "coordinator-3" }}
{{- $labels := include "zkraft.labels" "coordinator" }}
{{- $values := .Values.coordinator }}
{{- $this := dict "root" . "data" true "placement" $values "target" "coordinator" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: zkraft
  annotations: {{ toJson .Values.s3.serviceAccountAnnotations }}
---
apiVersion: v1
kind: Service
metadata:
  name: coordinators
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # Coordinators must resolve each other's names before any of them can become ready.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: grpc, port: 9090, targetPort: grpc }
    - { name: http, port: 8090, targetPort: http }
    - { name: raft, port: 7000, targetPort: raft }
{{- if $values.external.enabled }}
{{- range $names }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}-external
  labels: {{- include "zkraft.labels" "external" | nindent 4 }}
  annotations: {{ toJson $values.external.annotations }}
spec:
  type: {{ $values.external.type }}
  # Keep the workers' addresses, which the network policy checks and the leader logs.
  externalTrafficPolicy: Local
  # Workers must reach the leader while the database is unavailable, too.
  publishNotReadyAddresses: true
  {{- if eq $values.external.type "LoadBalancer" }}
  loadBalancerSourceRanges: {{ toJson $values.external.sourceRanges }}
  {{- end }}
  selector: { statefulset.kubernetes.io/pod-name: {{ . }} }
  ports:
    - { name: grpc, port: 9090, targetPort: grpc }
{{- end }}
{{- end }}
{{- if include "zkraft.isRunning" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinators
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
spec:
  serviceName: coordinators
  replicas: {{ len $names }}
  ordinals: { start: 1 }
  # Start the pods in parallel, because none becomes ready without a quorum. Updates still replace one pod at a time,
  # and minReadySeconds gives each follower time to catch up.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      # Allows for leadership transfer and a shutdown of three components with a timeout of 20 s each.
      terminationGracePeriodSeconds: 70
      {{- if $values.separateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $labels | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      containers:
        - name: coordinator
          {{- include "zkraft.container" $this | nindent 10 }}
          args: [coordinator]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            {{- include "zkraft.databaseEnv" $this | nindent 12 }}
            {{- $peers := list }}
            {{- range $names }}{{ $peers = append $peers (printf "%s=%s.coordinators:7000" . .) }}{{ end }}
            {{- $fixed := dict
              "coordinator.id" "$(POD_NAME)"
              "coordinator.advertise_address" "$(POD_NAME).coordinators:9090"
              "coordinator.grpc_host" "0.0.0.0"
              "coordinator.grpc_port" 9090
              "coordinator.http_port" 8090
              "coordinator.worker_ca_cert_file" "/etc/zkraft/keys/worker-ca.crt"
              "coordinator.raft.node_id" "$(POD_NAME)"
              "coordinator.raft.raft_port" 7000
              "coordinator.raft.raft_dir" "/var/lib/zkp/raft"
              "coordinator.raft.peers" $peers
              "coordinator.raft.tls_enabled" true
              "coordinator.raft.cert_file" "/etc/zkraft/keys/raft.crt"
              "coordinator.raft.key_file" "/etc/zkraft/keys/raft.key"
              "coordinator.raft.ca_file" "/etc/zkraft/keys/raft-ca.crt"
              "tls.cert_file" "/etc/zkraft/keys/grpc.crt"
              "tls.key_file" "/etc/zkraft/keys/grpc.key"
              "tls.ca_file" "/etc/zkraft/keys/grpc-ca.crt"
              "worker.token_file" "/etc/zkraft/keys/worker-token"
              "auth.first_key_sha256_file" "/etc/zkraft/tokens/api-key.sha256"
              "metrics.host" "0.0.0.0" }}
            {{- include "zkraft.env" (dict "root" . "fixed" $fixed "own" $values.settings "path" "coordinator.settings") | indent 12 }}
            {{- range $values.extraEnv }}
            {{- if hasPrefix "ZKRAFT_" .name }}
            {{- fail (printf "coordinator.extraEnv has the setting %s; move it to coordinator.settings" .name) }}
            {{- end }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: grpc, containerPort: 9090 }
            - { name: http, containerPort: 8090 }
            - { name: raft, containerPort: 7000 }
          {{- include "zkraft.probes" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - { name: raft, mountPath: /var/lib/zkp/raft }
            {{- include "zkraft.databaseMounts" $this | nindent 12 }}
            - { name: tokens, mountPath: /etc/zkraft/tokens, readOnly: true }
            # Mount files individually, so that each container sees only its own private keys.
            {{- range $file, $key := dict
              "worker-token" "worker-token" "worker-ca.crt" "grpc-worker-ca.crt" "worker-ca.key" "grpc-worker-ca.key"
              "raft-ca.crt" "raft-ca.crt" "raft.crt" "raft-$(POD_NAME).crt" "raft.key" "raft-$(POD_NAME).key"
              "grpc-ca.crt" "grpc-ca.crt" "grpc.crt" "grpc-$(POD_NAME).crt" "grpc.key" "grpc-$(POD_NAME).key" }}
            - { name: keys, mountPath: /etc/zkraft/keys/{{ $file }}, subPathExpr: {{ $key }}, readOnly: true }
            {{- end }}
      volumes:
        {{- include "zkraft.databaseVolumes" $this | nindent 8 }}
        - name: keys
          secret: { secretName: coordinator-keys, defaultMode: 0440 }
        - name: tokens
          secret: { secretName: gateway-tokens, defaultMode: 0440, items: [{ key: api-key.sha256, path: api-key.sha256 }] }
  volumeClaimTemplates:
    - metadata: { name: raft }
      spec: {{- include "zkraft.claim" (list . $values.storageGiB) | nindent 8 }}
{{- end }}
