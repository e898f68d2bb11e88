{{- $values := dict "url" "http://gateway" "depth" (first .Values.merkleDepths) }}
{{- $this := dict "root" . "target" "coordinator" "program" "test" "values" $values }}
# Submits a task, waits for its proof and verifies it.
apiVersion: v1
kind: Pod
metadata:
  name: test
  labels: {{- include "zkraft.labels" "test" | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec:
  {{- include "zkraft.pod" $this | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: test
      {{- include "zkraft.container" $this | nindent 6 }}
      env:
        - name: ZKRAFT_API_KEY
          valueFrom:
            secretKeyRef: { name: api-key, key: key }
