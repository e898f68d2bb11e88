{{- if include "zkraft.isRunning" . }}
{{- $this := dict "root" . "target" "coordinator" }}
# Publishes the missing Merkle keys. Without `helm --wait`, it is retried until the services have created the schema.
apiVersion: batch/v1
kind: Job
metadata:
  name: setup
  annotations: {{- include "zkraft.hook" (list "post-install,post-upgrade" 0) | nindent 4 }}
spec:
  backoffLimit: 4
  template:
    metadata:
      labels: {{- include "zkraft.labels" "setup" | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: setup
          {{- include "zkraft.container" $this | nindent 10 }}
          args: [setup, --depth, {{ join "," .Values.merkleDepths | quote }}, --publish]
          env: {{- include "zkraft.databaseEnv" $this | nindent 12 }}
          resources:
            requests: { cpu: 100m, memory: 512Mi }
            limits: { memory: 2Gi }
          volumeMounts:
            {{- include "zkraft.databaseMounts" $this | nindent 12 }}
            - { name: data, mountPath: /var/lib/zkp/data }
            - { name: tmp, mountPath: /tmp }
      volumes:
        {{- include "zkraft.databaseVolumes" $this | nindent 8 }}
        - name: data
          emptyDir: { sizeLimit: 1Gi }
        - name: tmp
          emptyDir: { sizeLimit: 128Mi }
{{- end }}
