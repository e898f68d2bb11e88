# All pods share the certificate named `worker`. Worker IDs must start with that name, which the pod names do.
# The pods are therefore one identity; see "Worker identity" in ../README.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  namespace: zkraft
spec:
  replicas: 2
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels: *labels
      annotations:
        prometheus.io/scrape: 'true'
        prometheus.io/port: '9464'
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # One minute more than worker.drain_timeout. An idle worker stops at once.
      terminationGracePeriodSeconds: 960
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      containers:
        - name: worker
          image: zkraft-worker
          args: [worker]
          envFrom:
            - configMapRef:
                name: worker
          env:
            - name: WORKER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          ports:
            - { name: http, containerPort: 9464 }
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          # The limits determine the threads: each needs one CPU and 768 MiB, after a base of 384 MiB.
          resources:
            requests: { cpu: '2', memory: 2Gi }
            limits: { cpu: '2', memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/zkp/data }
            - { name: tokens, mountPath: /etc/zkraft/tokens, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/ca.crt, subPath: ca.crt, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/tls.crt, subPath: worker.crt, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/tls.key, subPath: worker.key, readOnly: true }
      volumes:
        # Cached circuits, key check results and the worker key survive a container restart, but not pod deletion. A
        # task whose proof is lost is reassigned.
        - name: data
          emptyDir: { sizeLimit: 4Gi }
        - name: tokens
          secret:
            secretName: tokens
            defaultMode: 0440
            items: [{ key: worker-token, path: worker-token }]
        - name: grpc-certs
          secret:
            secretName: grpc-certs
            defaultMode: 0440
            items:
              - { key: ca.crt, path: ca.crt }
              - { key: worker.crt, path: worker.crt }
              - { key: worker.key, path: worker.key }
