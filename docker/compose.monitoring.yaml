# Adds Prometheus and Grafana, with alert rules and a dashboard, to the cluster in compose.yaml:
#
#   docker compose --file docker/compose.yaml --file docker/compose.monitoring.yaml up --detach
name: zkraft

x-process: &process
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
  logging:
    driver: json-file
    options:
      max-size: 10m
      max-file: '3'
  deploy:
    resources:
      limits:
        cpus: '1.0'
        memory: 1g
        pids: 256

services:
  prometheus:
    <<: *process
    image: prom/prometheus:v3.15.0
    user: '65534:65534'
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
    secrets: [metrics-token]
    volumes:
      - ./monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus
    networks: [work, edge]
    ports:
      - '${ZKRAFT_PLAINTEXT_BIND:-127.0.0.1}:9095:9090'

  grafana:
    <<: *process
    image: grafana/grafana:13.2.3
    user: '472:0'
    tmpfs:
      - /tmp:size=64m,mode=1777
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana-password
      GF_USERS_ALLOW_SIGN_UP: 'false'
      GF_ANALYTICS_REPORTING_ENABLED: 'false'
      GF_ANALYTICS_CHECK_FOR_UPDATES: 'false'
    secrets: [grafana-password]
    volumes:
      - ./monitoring/grafana/datasources.yml:/etc/grafana/provisioning/datasources/zkraft.yml:ro
      - ./monitoring/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/zkraft.yml:ro
      - ./monitoring/grafana/zkraft.json:/etc/grafana/dashboards/zkraft.json:ro
      - grafana:/var/lib/grafana
    networks: [edge]
    ports:
      - '${ZKRAFT_PLAINTEXT_BIND:-127.0.0.1}:3000:3000'

volumes:
  prometheus: {}
  grafana: {}

secrets:
  grafana-password: { file: ./secrets/grafana-password }
