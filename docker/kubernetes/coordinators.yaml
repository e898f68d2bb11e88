# The pod names, coordinator-1 to coordinator-3, are also the Raft node names. To add coordinators, change `replicas`,
# update COORDINATOR_RAFT_PEERS and WORKER_COORDINATOR_ADDRESS in settings.yaml, and issue their certificates.
apiVersion: v1
kind: Service
metadata:
  name: coordinators
  namespace: zkraft
  labels: &labels
    app.kubernetes.io/name: zkraft
    app.kubernetes.io/component: coordinator
spec:
  clusterIP: None
  # Coordinators must resolve each other's names before any of them can become ready.
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - { name: grpc, port: 9090, targetPort: grpc }
    - { name: http, port: 8090, targetPort: http }
    - { name: raft, port: 7000, targetPort: raft }
---
# Evict at most one coordinator at a time, to preserve the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinators
  namespace: zkraft
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: coordinator
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  namespace: zkraft
spec:
  serviceName: coordinators
  replicas: 3
  ordinals:
    start: 1
  # Start the pods in parallel, because none becomes ready without a quorum. Updates still replace one pod at a time,
  # and minReadySeconds gives each follower time to catch up.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      labels: *labels
      annotations:
        prometheus.io/scrape: 'true'
        prometheus.io/port: '8090'
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Allows for leadership transfer and a shutdown of three components with a timeout of 20 s each.
      terminationGracePeriodSeconds: 70
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: *labels
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      containers:
        - name: coordinator
          image: zkraft-coordinator
          args: [coordinator]
          envFrom:
            - configMapRef:
                name: database
            - configMapRef:
                name: coordinator
          env:
            - name: COORDINATOR_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: ZKRAFT_COORDINATOR_ADVERTISE_ADDRESS
              value: $(COORDINATOR_ID).coordinators:9090
          ports:
            - { name: grpc, containerPort: 9090 }
            - { name: http, containerPort: 8090 }
            - { name: raft, containerPort: 7000 }
          # Probes that restart the pod use /livez, because a restart cannot fix an unavailable database or leader.
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 90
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
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: raft, mountPath: /var/lib/zkp/raft }
            - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
            - { name: encryption, mountPath: /etc/zkraft/encryption, readOnly: true }
            - { name: tokens, mountPath: /etc/zkraft/tokens, readOnly: true }
            # Mount files individually, so that each container sees only its own private keys.
            - { name: raft-certs, mountPath: /etc/zkraft/raft/ca.crt, subPath: ca.crt, readOnly: true }
            - { name: raft-certs, mountPath: /etc/zkraft/raft/tls.crt, subPathExpr: $(COORDINATOR_ID).crt, readOnly: true }
            - { name: raft-certs, mountPath: /etc/zkraft/raft/tls.key, subPathExpr: $(COORDINATOR_ID).key, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/ca.crt, subPath: ca.crt, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/tls.crt, subPathExpr: $(COORDINATOR_ID).crt, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/tls.key, subPathExpr: $(COORDINATOR_ID).key, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/worker-ca.crt, subPath: worker-ca.crt, readOnly: true }
            - { name: grpc-certs, mountPath: /etc/zkraft/grpc/worker-ca.key, subPath: worker-ca.key, readOnly: true }
      volumes:
        - name: database
          secret: { secretName: database, defaultMode: 0440 }
        - name: encryption
          secret: { secretName: encryption, defaultMode: 0440 }
        - name: tokens
          secret:
            secretName: tokens
            defaultMode: 0440
            items: [{ key: worker-token, path: worker-token }]
        - name: raft-certs
          secret: { secretName: raft-certs, defaultMode: 0440 }
        - name: grpc-certs
          secret: { secretName: grpc-certs, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: raft
      spec:
        accessModes: [ReadWriteOncePod]
        resources:
          requests:
            storage: 10Gi
