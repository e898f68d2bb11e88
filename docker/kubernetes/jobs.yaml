# Both Jobs are idempotent. A Job's template is immutable, so each Job is deleted ten minutes after it finishes and the
# next `apply` recreates it.
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  namespace: zkraft
spec:
  backoffLimit: 10
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: zkraft
        app.kubernetes.io/component: migrate
    spec:
      restartPolicy: OnFailure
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
        - name: migrate
          image: zkraft-coordinator
          args: [admin, migrate, up]
          envFrom:
            - configMapRef:
                name: database
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
      volumes:
        - name: database
          secret: { secretName: database, defaultMode: 0440 }
---
# This Job fails and is retried until the migrate Job has created the schema.
apiVersion: batch/v1
kind: Job
metadata:
  name: setup
  namespace: zkraft
spec:
  backoffLimit: 10
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: zkraft
        app.kubernetes.io/component: setup
    spec:
      restartPolicy: OnFailure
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
        - name: setup
          image: zkraft-coordinator
          args: [setup, --depth, '8,16,20', --publish]
          envFrom:
            - configMapRef:
                name: database
          resources:
            requests: { cpu: '1', memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
            - { name: data, mountPath: /var/lib/zkp/data }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: database
          secret: { secretName: database, defaultMode: 0440 }
        - name: data
          emptyDir: { sizeLimit: 1Gi }
        - name: tmp
          emptyDir: { sizeLimit: 128Mi }
