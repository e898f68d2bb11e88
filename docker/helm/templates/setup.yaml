{{- define "zkraft.setupPod" -}}
{{- $this := dict "root" . "target" "coordinator" -}}
metadata:
  labels: {{- include "zkraft.labels" "setup" | nindent 4 }}
spec:
  {{- include "zkraft.pod" $this | nindent 2 }}
  restartPolicy: OnFailure
  containers:
    - name: setup
      {{- include "zkraft.container" $this | nindent 6 }}
      args: [setup, --depth, {{ join "," .Values.merkleDepths | quote }}, --publish]
      env: {{- include "zkraft.databaseEnv" $this | nindent 8 }}
      resources:
        requests: { cpu: 100m, memory: 512Mi }
        limits: { memory: 2Gi }
      volumeMounts:
        {{- include "zkraft.databaseMounts" $this | nindent 8 }}
        - { name: data, mountPath: /var/lib/zkp/data }
        - { name: tmp, mountPath: /tmp }
  volumes:
    {{- include "zkraft.databaseVolumes" $this | nindent 4 }}
    - name: data
      emptyDir: { sizeLimit: 1Gi }
    - name: tmp
      emptyDir: { sizeLimit: 128Mi }
{{- end }}

{{- if include "zkraft.isRunning" . }}
{{- $pod := include "zkraft.setupPod" . }}
# Publishes the missing Merkle keys, and is retried until the schema exists. It cannot be a hook that follows the
# installation, because a gateway is ready only once it has a circuit. A Job can neither change nor run again, so each has a new name.
apiVersion: batch/v1
kind: Job
metadata:
  name: setup-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
spec:
  backoffLimit: 100
  template: {{- $pod | nindent 4 }}
{{- end }}
