# The Job is idempotent, and is retried until a coordinator or gateway has created the schema. Its template is immutable,
# so it is deleted ten minutes after it finishes and the next `apply` recreates it.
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
