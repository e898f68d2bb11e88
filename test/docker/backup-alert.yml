# Run with: promtool test rules test/docker/backup-alert.yml
rule_files: [../../docker/monitoring/alerts.yml]
evaluation_interval: 1h
tests:
  - interval: 1h
    input_series:
      - { series: 'up{job="zkraft-coordinator",namespace="never"}', values: 1x72 }
      - { series: 'up{job="zkraft-coordinator",namespace="stale"}', values: 1x72 }
      - { series: 'up{job="zkraft-coordinator",namespace="healthy"}', values: 1x72 }
      - { series: 'up{job="zkraft-coordinator",namespace="unscheduled"}', values: 1x72 }
      - { series: 'kube_cronjob_created{cronjob="backup",namespace="never"}', values: 0+0x72 }
      - { series: 'kube_cronjob_created{cronjob="backup",namespace="stale"}', values: 0+0x72 }
      - { series: 'kube_cronjob_created{cronjob="backup",namespace="healthy"}', values: 0+0x72 }
      - { series: 'kube_cronjob_created{cronjob="backup",namespace="foreign"}', values: 0+0x72 }
      - { series: 'kube_cronjob_status_last_successful_time{cronjob="backup",namespace="stale"}', values: 3600x72 }
      - { series: 'kube_cronjob_status_last_successful_time{cronjob="backup",namespace="healthy"}', values: 0+3600x72 }
    alert_rule_test:
      - { eval_time: 47h, alertname: ZkraftBackupMissing, exp_alerts: [] }
    promql_expr_test:
      - expr: count by (namespace) (ALERTS{alertname="ZkraftBackupMissing",alertstate="firing"})
        eval_time: 72h
        exp_samples:
          - { labels: '{namespace="never"}', value: 1 }
          - { labels: '{namespace="stale"}', value: 1 }
