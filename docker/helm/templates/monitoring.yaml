{{- with .Values.monitoring.serviceMonitor }}{{ if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: zkraft
  labels: {{ toJson .labels }}
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: zkraft }
  endpoints:
    - port: http
      interval: 15s
      # Only the gateways require the token.
      authorization:
        credentials: { name: gateway-tokens, key: metrics-token }
      # The alert rules and the dashboard depend on these labels.
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          targetLabel: job
          replacement: zkraft-$1
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}{{ end }}
