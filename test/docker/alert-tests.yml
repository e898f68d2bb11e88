# Run with: promtool test rules test/docker/alert-tests.yml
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
  - name: a healthy network
    interval: 1h
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 1x2 }
      - { series: 'coordinator_disk_full', values: 0x2 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples: []
  - name: a full disk stops the network
    interval: 1h
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 0x2 }
      - { series: 'gateway_problems{instance="a",code="disk_full",level="error"}', values: 1x2 }
      - { series: 'coordinator_disk_full', values: 1x2 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="ZkraftCannotProve"}', value: 1 }
          - { labels: '{alertname="ZkraftRaftDiskFull"}', value: 1 }
  - name: the only circuit in use is suspended, and its tasks wait
    interval: 1h
    input_series:
      - { series: 'gateway_problems{instance="a",code="circuit_suspended",level="warning"}', values: 1x2 }
      - { series: 'coordinator_queue_depth', values: 17x2 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="ZkraftNoProofs",alertstate="firing"})
        eval_time: 2h
        exp_samples: [{ labels: '{}', value: 1 }]
  - name: a circuit is suspended, and others are proved
    interval: 1m
    input_series:
      - { series: 'gateway_problems{instance="a",code="circuit_suspended",level="warning"}', values: 1x120 }
      - { series: 'coordinator_queue_depth', values: 17x120 }
      - { series: 'coordinator_tasks_total{outcome="completed"}', values: 0+1x120 }
    alert_rule_test:
      - { eval_time: 2h, alertname: ZkraftNoProofs, exp_alerts: [] }
  - name: a warning
    interval: 1h
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 1x2 }
      - { series: 'gateway_problems{instance="a",code="mixed_releases",level="warning"}', values: 1x2 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="ZkraftDegraded"}', value: 1 }
  - name: a death fires one alert, which resolves after an hour
    interval: 1m
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 1x120 }
      - { series: 'gateway_problems{instance="a",code="worker_died",level="note"}', values: _x10 1x59 stale }
      - { series: 'coordinator_workers_dead', values: 0x9 1x59 0x50 }
      - { series: 'coordinator_recent_worker_deaths', values: 0x9 1x59 0x50 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="ZkraftWorkerDied"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples: []
  - name: a crash loop is counted, also during an election
    interval: 1m
    input_series:
      - { series: 'coordinator_workers_dead', values: 0x60 }
      - { series: 'coordinator_recent_worker_deaths{instance="a"}', values: 0x9 1+1x3 4x44 stale }
      - { series: 'coordinator_recent_worker_deaths{instance="b"}', values: 0x60 }
    alert_rule_test:
      - alertname: ZkraftWorkerDied
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: 'Deaths of workers in the last hour: 4'
              description: A worker ended without shutting down, and its tasks were retried. `zkraft status` names it, also if it has returned.
  - name: one of two gateways lacks the database
    interval: 1h
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 0x2 }
      - { series: 'gateway_can_prove{instance="b"}', values: 1x2 }
      - { series: 'gateway_problems{instance="a",code="database_unavailable",level="error"}', values: 1x2 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="ZkraftDegraded"}', value: 1 }
  - name: all workers are drained, and nothing waits
    interval: 1h
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 0x2 }
      - { series: 'gateway_problems{instance="a",code="no_worker",level="error"}', values: 1x2 }
      - { series: 'coordinator_workers_active', values: 2x2 }
      - { series: 'coordinator_database_ready', values: 1x2 }
      - { series: 'coordinator_queue_depth', values: 0x2 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples: []
  - name: all workers are drained, and tasks wait
    interval: 1h
    input_series:
      - { series: 'gateway_can_prove{instance="a"}', values: 0x2 }
      - { series: 'gateway_problems{instance="a",code="no_worker",level="error"}', values: 1x2 }
      - { series: 'coordinator_workers_active', values: 2x2 }
      - { series: 'coordinator_database_ready', values: 1x2 }
      - { series: 'coordinator_queue_depth', values: 5x2 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname!="ZkraftNoLeader",alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="ZkraftNoWorkers"}', value: 1 }
  - name: a task names a pool, which may be starting until workers die
    interval: 10m
    input_series:
      - { series: 'coordinator_workers_active', values: 0x30 }
      - { series: 'coordinator_workers_dead', values: 1x12 2+1x18 }
      - { series: 'coordinator_workers_wanted{pool="gpu"}', values: 1x30 }
      - { series: 'coordinator_database_ready', values: 1x30 }
      - { series: 'coordinator_queue_depth', values: 5x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="ZkraftNoWorkers"})
        eval_time: 2h
        exp_samples: []
      - expr: count(ALERTS{alertname="ZkraftNoWorkers"})
        eval_time: 4h
        exp_samples:
          - { labels: '{}', value: 1 }
