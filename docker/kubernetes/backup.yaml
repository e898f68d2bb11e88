# Optional nightly database backup with 30 days of retention; not included in kustomization.yaml. Put the volume on
# different storage from the database, and keep a copy of the master encryption key elsewhere. Set an alert for
# when kube_cronjob_status_last_successful_time is two days old. See ../README.md for the restore procedure.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backups
  namespace: zkraft
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
  namespace: zkraft
spec:
  schedule: 17 2 * * *
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/name: zkraft
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: zkraft-backup
              command: [sh, -c]
              args:
                - >-
                  node dist/src/cli/main.js admin backup --only database --to "/backups/$(date -u +%Y-%m-%dT%H%M%S)" &&
                  find /backups -mindepth 1 -maxdepth 1 -mtime +30 -exec rm -rf {} +
              envFrom:
                - configMapRef:
                    name: database
              resources:
                requests: { cpu: 100m, memory: 256Mi }
                limits: { memory: 512Mi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
                - { name: backups, mountPath: /backups }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: database
              secret: { secretName: database, defaultMode: 0440 }
            - name: backups
              persistentVolumeClaim: { claimName: backups }
            - name: tmp
              emptyDir: { sizeLimit: 16Mi }
