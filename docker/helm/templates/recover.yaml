{{- with .Values.recover.from }}
{{- $this := dict "root" $ "placement" $.Values.coordinator "target" "coordinator" }}
# Makes the surviving coordinator a cluster of its own. The job is retried until that coordinator has stopped.
apiVersion: batch/v1
kind: Job
metadata:
  name: recover
  annotations: {{- include "zkraft.hook" (list "post-upgrade" 0) | nindent 4 }}
spec:
  backoffLimit: 4
  template:
    metadata:
      labels: {{- include "zkraft.labels" "recover" | nindent 8 }}
    spec:
      {{- include "zkraft.pod" $this | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: recover
          {{- include "zkraft.container" $this | nindent 10 }}
          args: [admin, raft, recover, --force-new-cluster, --raft-dir, /var/lib/zkp/raft]
          resources: {{ toJson $.Values.coordinator.resources }}
          volumeMounts:
            - { name: raft, mountPath: /var/lib/zkp/raft }
      volumes:
        - name: raft
          persistentVolumeClaim: { claimName: raft-{{ . }} }
{{- end }}
