{{- $events := "pre-install,pre-upgrade" }}
{{- $database := include "zkraft.databaseSecret" . }}
{{- $settings := list (list "settings" dict) (list "coordinator.settings" .Values.coordinator.settings) (list "gateway.settings" .Values.gateway.settings) }}
{{- range $name, $pool := include "zkraft.pools" . | fromJson }}
{{- $settings = append $settings (list (printf "pools.%s.settings" $name) .settings) }}
{{- end }}
{{- $merged := list }}
{{- range $settings }}{{ $merged = append $merged (list (first .) (include "zkraft.settings" (list $ (last .)) | fromJson)) }}{{ end }}
{{- $values := dict "settings" $merged "databaseSecret" $database "isTrial" .Values.database.trial.enabled "s3Secret" .Values.s3.secret "restore" .Values.restore }}
{{- $this := dict "root" . "account" "prepare" "target" "coordinator" "program" "prepare" "values" $values }}
{{- /* The job can create the master key's Secret, but can neither change nor delete it. */}}
{{- include "zkraft.account" (dict "root" . "name" "prepare" "hook" $events "rules" (list
  (dict "verbs" (list "create"))
  (dict "verbs" (list "get") "resourceNames" (compact (list "master-key" $database .Values.s3.secret)))
  (dict "verbs" (list "get" "patch") "resourceNames" (list "api-key" "gateway-tokens" "certificate-authorities" "coordinator-keys")))) }}
---
# Checks the settings and the database, creates missing Secrets, renews certificates and migrates the schema. The Secrets
# are not part of the release, so Helm never replaces or deletes them.
apiVersion: batch/v1
kind: Job
metadata:
  name: prepare
  annotations: {{- include "zkraft.hook" (list $events 0) | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "zkraft.labels" "prepare" | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: prepare
          {{- include "zkraft.container" $this | nindent 10 }}
          env:
            - { name: NODE_EXTRA_CA_CERTS, value: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tmp
          emptyDir: { medium: Memory, sizeLimit: 16Mi }
