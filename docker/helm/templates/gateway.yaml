{{- $labels := include "zkraft.labels" "gateway" }}
{{- $values := .Values.gateway }}
{{- $this := dict "root" . "data" true "target" "gateway" }}
apiVersion: v1
kind: Service
metadata:
  name: gateway
  labels: {{- $labels | nindent 4 }}
spec:
  # The gateways have no TLS, so only the ingress may expose them beyond the cluster.
  type: ClusterIP
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: http, port: 80, targetPort: http }
{{- with .Values.ingress }}{{ if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: gateway
  annotations: {{ toJson .annotations }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls:
    - { hosts: [{{ quote .host }}], secretName: {{ quote .tlsSecret }} }
  {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: gateway, port: { name: http } }
{{- end }}{{ end }}
{{- if include "zkraft.isRunning" . }}
{{- $settings := include "zkraft.settings" (list . $values.settings) | fromJson }}
{{- /* A gateway validates two circuits at once. Each takes this memory, and up to an owner's quota on disk. */}}
{{- $validatorMiB := div (dig "circuits.validation_memory_bytes_max" 8589934592 $settings | int64) 1048576 }}
{{- $quotaMiB := div (dig "server.storage_bytes_max" 68719476736 $settings | int64) 1048576 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gateway
spec:
  replicas: {{ $values.replicas }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      # Includes 5 s for the preStop hook.
      terminationGracePeriodSeconds: 75
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      containers:
        - name: gateway
          {{- include "zkraft.container" $this | nindent 10 }}
          args: [gateway]
          env:
            {{- include "zkraft.databaseEnv" $this | nindent 12 }}
            {{- $fixed := dict
              "server.host" "0.0.0.0"
              "server.port" 8080
              "server.private_network" true
              "auth.mode" "keys"
              "metrics.token_file" "/etc/zkraft/tokens/metrics-token"
              "circuits.allow_single_party_keys" .Values.allowSinglePartyKeys }}
            {{- if .Values.ingress.enabled }}{{ $_ := set $fixed "server.trust_proxy" .Values.ingress.proxyRanges }}{{ end }}
            {{- include "zkraft.env" (dict "root" . "fixed" $fixed "own" $values.settings "path" "gateway.settings") | indent 12 }}
          ports:
            - { name: http, containerPort: 8080 }
          {{- include "zkraft.probes" . | nindent 10 }}
          lifecycle:
            # Keep serving until all nodes have removed this pod from the Service endpoints.
            preStop:
              sleep: { seconds: 5 }
          {{- $limits := dict "limits" (dict "memory" (printf "%dMi" (add 1024 (mul 2 $validatorMiB)))) }}
          resources: {{ mergeOverwrite $limits $values.resources | toJson }}
          volumeMounts:
            {{- include "zkraft.databaseMounts" $this | nindent 12 }}
            - { name: tokens, mountPath: /etc/zkraft/tokens, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        {{- include "zkraft.databaseVolumes" $this | nindent 8 }}
        - name: tokens
          secret: { secretName: gateway-tokens, defaultMode: 0440, items: [{ key: metrics-token, path: metrics-token }] }
        - name: tmp
          emptyDir: { sizeLimit: {{ add 4096 (mul 2 $quotaMiB) }}Mi }
{{- end }}
