# Scrape configuration for the pods in ../kubernetes. Add it to your existing Prometheus configuration. It produces the
# same job labels as prometheus.yml.
scrape_configs:
  - job_name: zkraft
    # Gateways require metrics.token. Mount a copy of docker/secrets/metrics-token at this path.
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
