{{- /* The template of a pod that mounts the backups. */}}
{{- define "zkraft.backupPod" -}}
metadata:
  labels: {{- include "zkraft.labels" .component | nindent 4 }}
spec:
  {{- include "zkraft.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: {{ .component }}
      {{- include "zkraft.container" (set . "target" "backup") | nindent 6 }}
      {{- if not .program }}
      command: [test, -w, /backups]
      resources:
        limits: { memory: 64Mi }
      {{- end }}
      env: {{- include "zkraft.databaseEnv" . | nindent 8 }}
      volumeMounts:
        {{- include "zkraft.databaseMounts" . | nindent 8 }}
        - { name: backups, mountPath: /backups }
        - { name: tmp, mountPath: /tmp }
  volumes:
    {{- include "zkraft.databaseVolumes" . | nindent 4 }}
    - name: backups
      persistentVolumeClaim: { claimName: {{ default "backups" .root.Values.backup.existingClaim | quote }} }
    - name: tmp
      emptyDir: { sizeLimit: 16Mi }
{{- end }}

{{- with .Values.backup }}
{{- if and .enabled (not .existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backups
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "zkraft.claim" (list $ .storageGiB) | nindent 2 }}
{{- $pod := include "zkraft.backupPod" (dict "root" $ "component" "backup-volume") }}
---
# Most volumes are bound only for their first pod. Without this one, `helm --wait` would wait for the first backup.
apiVersion: batch/v1
kind: Job
metadata:
  name: backup-volume-{{ sha256sum $pod | trunc 8 }}
spec:
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- if and .enabled (include "zkraft.isRunning" $) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A backup that hangs would otherwise prevent all later ones.
      activeDeadlineSeconds: 82800
      template: {{- include "zkraft.backupPod" (dict "root" $ "component" "backup" "s3" (not .withoutFiles) "program" "backup" "values" (pick . "keep" "withoutFiles")) | nindent 8 }}
{{- end }}
{{- end }}

{{- if .Values.restore.from }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: restore
  annotations: {{- include "zkraft.hook" (list "post-install,post-upgrade" 0) | nindent 4 }}
spec:
  backoffLimit: 0
  template: {{- include "zkraft.backupPod" (dict "root" . "data" true "component" "restore" "program" "restore" "values" .Values.restore) | nindent 4 }}
{{- end }}
