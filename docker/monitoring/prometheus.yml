# Prometheus configuration for ../compose.yaml. The alert rules and the dashboard depend on these job names.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: zkraft-coordinator
    static_configs:
      - targets: ['coordinator-1:8090', 'coordinator-2:8090', 'coordinator-3:8090']
  - job_name: zkraft-gateway
    authorization:
      credentials_file: /run/secrets/metrics-token
    static_configs:
      - targets: ['gateway:8080']
  - job_name: zkraft-worker
    static_configs:
      - targets: ['worker-1:9464', 'worker-2:9464']
