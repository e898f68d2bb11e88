apiVersion: v1
kind: Service
metadata:
  name: gateway
  namespace: zkraft
  labels: &labels
    app.kubernetes.io/name: zkraft
    app.kubernetes.io/component: gateway
spec:
  selector: *labels
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gateway
  namespace: zkraft
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: gateway
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gateway
  namespace: zkraft
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: gateway
  template:
    metadata:
      labels: *labels
      annotations:
        prometheus.io/scrape: 'true'
        prometheus.io/port: '8080'
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Includes 5 s for the preStop hook.
      terminationGracePeriodSeconds: 75
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
        fsGroup: 10001
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: *labels
      containers:
        - name: gateway
          image: zkraft-gateway
          args: [gateway]
          envFrom:
            - configMapRef:
                name: database
            - configMapRef:
                name: gateway
          ports:
            - { name: http, containerPort: 8080 }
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
          lifecycle:
            # Keep serving until all nodes have removed this pod from the Service endpoints.
            preStop:
              exec:
                command: [node, --eval, 'setTimeout(() => {}, 5000)']
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            # Twice 4 GiB (circuits.validation_memory_bytes_max) are for the two processes that validate circuits.
            limits: { memory: 9Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: database, mountPath: /etc/zkraft/database, readOnly: true }
            - { name: encryption, mountPath: /etc/zkraft/encryption, readOnly: true }
            - { name: tokens, mountPath: /etc/zkraft/tokens, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # Holds the files of two circuits during validation. The size must exceed twice server.storage_bytes_max.
        - name: tmp
          emptyDir: { sizeLimit: 36Gi }
        - name: database
          secret: { secretName: database, defaultMode: 0440 }
        - name: encryption
          secret: { secretName: encryption, defaultMode: 0440 }
        - name: tokens
          secret:
            secretName: tokens
            defaultMode: 0440
            items: [{ key: metrics-token, path: metrics-token }, { key: api-key.sha256, path: api-key.sha256 }]
