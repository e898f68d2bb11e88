{{- with .Values.database.trial }}{{ if .enabled }}
{{- $labels := include "zkraft.labels" "postgres" }}
{{- $this := dict "root" $ "user" 999 "image" .image }}
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: postgres, port: 5432, targetPort: postgres }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: postgres
spec:
  serviceName: postgres
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      terminationGracePeriodSeconds: 60
      containers:
        - name: postgres
          {{- include "zkraft.container" $this | nindent 10 }}
          env:
            - { name: POSTGRES_DB, value: zkraft }
            - { name: POSTGRES_USER, value: zkraft }
            - { name: POSTGRES_PASSWORD_FILE, value: /etc/zkraft/database/password }
            - { name: PGDATA, value: /var/lib/postgresql/zkraft }
          ports:
            - { name: postgres, containerPort: 5432 }
          # Check over TCP, because the temporary server used for initialization accepts Unix socket connections.
          readinessProbe:
            exec:
              command: [pg_isready, --host, 127.0.0.1, --username, zkraft]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 1Gi }
          volumeMounts:
            {{- include "zkraft.databaseMounts" $this | nindent 12 }}
            - { name: data, mountPath: /var/lib/postgresql }
            - { name: socket, mountPath: /var/run/postgresql }
            - { name: tmp, mountPath: /tmp }
            - { name: shm, mountPath: /dev/shm }
      volumes:
        {{- include "zkraft.databaseVolumes" $this | nindent 8 }}
        {{- range list "socket" "tmp" "shm" }}
        - name: {{ . }}
          emptyDir: { medium: Memory, sizeLimit: 256Mi }
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{- include "zkraft.claim" (list $ .storageGiB) | nindent 8 }}
{{- end }}{{ end }}
