# Optional pod that mounts the backup volume for `zkraft admin restore`; not included in kustomization.yaml. See
# ../README.md.
apiVersion: v1
kind: Pod
metadata:
  name: restore
  namespace: zkraft
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: shell
      image: zkraft-backup
      command: [sleep]
      args: [infinity]
      env:
        - { name: ZKRAFT_ENCRYPTION_KEY_FILE, value: /etc/zkraft/encryption/key }
      envFrom:
        - configMapRef:
            name: database
      resources:
        requests: { cpu: 100m, memory: 256Mi }
        limits: { memory: 1Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - { name: backups, mountPath: /backups }
        - { name: tmp, mountPath: /tmp }
        - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
        - { name: encryption, mountPath: /etc/zkraft/encryption, readOnly: true }
  volumes:
    - name: backups
      persistentVolumeClaim: { claimName: backups }
    - name: tmp
      emptyDir: { sizeLimit: 16Mi }
    - name: database
      secret: { secretName: database, defaultMode: 0440 }
    - name: encryption
      secret: { secretName: encryption, defaultMode: 0440 }
