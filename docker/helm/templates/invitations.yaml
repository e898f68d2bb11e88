{{- if include "zkraft.isRunning" . }}
{{- $labels := include "zkraft.labels" "invitations" }}
{{- $pools := list }}
{{- $rules := list }}
{{- range $name, $pool := include "zkraft.pools" . | fromJson }}
{{- $settings := include "zkraft.settings" (list $ .settings) | fromJson }}
{{- $described := dict
  "name" $name "secret" (print "worker-" $name) "key" .tokenKey "owners" .owners
  "threads" .threads "memoryMiB" .memoryMiB "offerMiB" (get $settings "worker.memory_mb" | int)
  "replicasMax" (ternary .autoscaling.maxReplicas .replicas .autoscaling.enabled) }}
{{- if .poolOnly }}{{ $_ := set $described "poolOnly" true }}{{ end }}
{{- $pools = append $pools $described }}
{{- $rules = append $rules (dict "verbs" (list "get" "patch") "resourceNames" (list (print "worker-" $name))) }}
{{- end }}
{{- $this := dict "root" . "account" "invitations" "target" "coordinator" "program" "invitations" "values" $pools }}
{{- include "zkraft.account" (dict "root" . "name" "invitations" "rules" $rules) }}
---
# Keeps a valid join token in each pool's Secret. Running workers do not depend on this pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: invitations
spec:
  replicas: 1
  # Two pods with different values would replace each other's tokens.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      containers:
        - name: invitations
          {{- include "zkraft.container" $this | nindent 10 }}
          env:
            - { name: NODE_EXTRA_CA_CERTS, value: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt }
            {{- include "zkraft.databaseEnv" $this | nindent 12 }}
          volumeMounts: {{- include "zkraft.databaseMounts" $this | nindent 12 }}
      volumes: {{- include "zkraft.databaseVolumes" $this | nindent 8 }}
{{- end }}
