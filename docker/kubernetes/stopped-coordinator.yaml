# Optional pod that mounts a stopped coordinator's Raft volume for `zkraft admin raft recover`; not included in
# kustomization.yaml. See ../README.md.
apiVersion: v1
kind: Pod
metadata:
  name: stopped-coordinator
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
      image: zkraft-coordinator
      command: [sleep]
      args: [infinity]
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
        - { name: raft, mountPath: /var/lib/zkp/raft }
        - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
  volumes:
    - name: raft
      # Set this to the claim of the surviving coordinator.
      persistentVolumeClaim: { claimName: raft-coordinator-1 }
    - name: database
      secret: { secretName: database, defaultMode: 0440 }
