# Scrape configuration for the pods of ../helm, for a Prometheus without the operator. Add it to your existing
# configuration. It produces the same labels as the chart's ServiceMonitor.
scrape_configs:
  - job_name: zkraft
    # Gateways require metrics.token. Mount a copy of the entry metrics-token of the Secret gateway-tokens at this path.
    authorization:
      credentials_file: /etc/prometheus/zkraft/metrics-token
    kubernetes_sd_configs:
      - role: pod
        namespaces:
          names: [zkraft]
    relabel_configs:
      # Scrape only the port named http, which serves /metrics.
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name, __meta_kubernetes_pod_container_port_name]
        regex: zkraft;http
        action: keep
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
        target_label: job
        replacement: zkraft-$1
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
      # The autoscaler's query selects the namespace.
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
