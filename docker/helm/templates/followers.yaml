{{- if and .Values.followers (include "zkraft.isRunning" .) }}
{{- $labels := include "zkraft.labels" "follower" }}
# Lets the ServiceMonitor find the followers.
apiVersion: v1
kind: Service
metadata:
  name: followers
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: http, port: 9464, targetPort: http }
---
# A login allows plaintext only for the gateway. ZKRAFT_ALLOW_PLAINTEXT would also allow it for an RPC URL with a key.
apiVersion: v1
kind: ConfigMap
metadata:
  name: followers-login
data:
  login.json: '{"urls": ["http://gateway"], "allow_plaintext": true}'
{{- range $name, $follower := .Values.followers }}
{{- $ownLabels := printf "%s\nzkraft.dev/follower: %q" $labels $name }}
{{- /* A follower is a client of the gateway. It uses the gateway's image, but none of its Secrets. */}}
{{- $this := dict "root" $ "target" "gateway" }}
{{- $args := list "trees" "follow" (default $name .tree) "--metrics-host=0.0.0.0" "--metrics-port=9464" }}
{{- if .mapping }}
{{- $args = append $args "--mapping=/etc/zkraft/follower/mapping.mjs" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: follower-{{ $name }}
data:
  mapping.mjs: {{ toJson .mapping }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: follower-{{ $name }}
spec:
  replicas: 1
  # Two followers with different mappings would undo each other's changes.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- $ownLabels | nindent 6 }}
  template:
    metadata:
      labels: {{- $ownLabels | nindent 8 }}
      annotations:
        # A change of the mapping restarts the pod.
        zkraft.dev/mapping: {{ default "" .mapping | sha256sum | quote }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      containers:
        - name: follower
          {{- include "zkraft.container" $this | nindent 10 }}
          args: {{ concat $args .flags | toJson }}
          env:
            - { name: ZKRAFT_URL, value: 'http://gateway' }
            - { name: XDG_CONFIG_HOME, value: /etc/zkraft/config }
            {{- range list "ZKRAFT_API_KEY" "ETH_RPC_URL" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef: { name: {{ quote $follower.secret }}, key: {{ . }} }
            {{- end }}
          ports:
            - { name: http, containerPort: 9464 }
          {{- $resources := dict "requests" (dict "cpu" "50m" "memory" "256Mi") "limits" (dict "memory" "1Gi") }}
          resources: {{ mergeOverwrite $resources (default dict .resources) | toJson }}
          volumeMounts:
            - { name: login, mountPath: /etc/zkraft/config/zkraft, readOnly: true }
            {{- if .mapping }}
            - { name: mapping, mountPath: /etc/zkraft/follower, readOnly: true }
            {{- end }}
      volumes:
        - name: login
          configMap: { name: followers-login }
        {{- if .mapping }}
        - name: mapping
          configMap: { name: follower-{{ $name }} }
        {{- end }}
{{- end }}
{{- end }}
