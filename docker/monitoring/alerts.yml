# Severity `page` means that task processing has stopped or is at risk; `ticket` can wait for working hours. Rules use
# max() to select the leader's value for worker and queue metrics.
groups:
  # These rules follow the diagnosis of `zkraft status`. Like that command, they trust the gateway with the best result.
  # Having no worker is normal for an idle fleet, so ZkraftNoWorkers and ZkraftPoolNotStarting cover that error.
  - name: zkraft-diagnosis
    rules:
      - alert: ZkraftCannotProve
        expr: max(gateway_can_prove) == 0 and max(gateway_problems{level="error", code!="no_worker"})
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The network cannot prove
          description: Run `zkraft status` with an admin key for the problem and its remedy.
      - alert: ZkraftNoProofs
        # The diagnosis only warns of failures that one owner's circuits can explain, but that owner may be the only one.
        expr: >-
          max(gateway_problems{level="warning", code=~"attempts_failing|circuit_suspended"}) and max(coordinator_queue_depth) > 0
          unless sum(increase(coordinator_tasks_total{outcome="completed"}[15m])) > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: Tasks are waiting, a circuit is failing or suspended, and nothing has been proved for 30 minutes
          description: Run `zkraft status` with an admin key. After a bad rollout, resume the circuit and requeue the failed tasks.
      - alert: ZkraftDegraded
        expr: max by (code) (gateway_problems{level="warning"} or (gateway_problems{level="error"} and on () max(gateway_can_prove) == 1))
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: 'The diagnosis warns of {{ $labels.code }}'
          description: Run `zkraft status` with an admin key for the details and the remedy.

  - name: zkraft-consensus
    rules:
      - alert: ZkraftNoLeader
        expr: sum(raft_leader) < 1 or absent(raft_leader)
        for: 30s
        labels: { severity: page }
        annotations:
          summary: The cluster has no leader
          description: Gateways still accept tasks, but no tasks are leased and no proofs are accepted. A majority of the coordinators must be running and connected. Check their links with `zkraft admin raft list-peers`.
      - alert: ZkraftCoordinatorDown
        expr: up{job="zkraft-coordinator"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: 'Coordinator {{ $labels.instance }} is not responding'
          description: A cluster of three coordinators tolerates one failure. A second failure stops task processing.
      - alert: ZkraftCoordinatorMissing
        expr: count(up{job="zkraft-coordinator"} == 1) < max(raft_num_peers)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: 'Only {{ $value }} coordinators are up, fewer than the cluster has members'
          description: A member is down or missing from the scrape targets. Start it, or remove it with `zkraft admin raft remove-peer`.
      - alert: ZkraftRaftDiskFull
        # If the disk stops the network, ZkraftCannotProve pages.
        expr: coordinator_disk_full == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: 'The Raft disk of {{ $labels.instance }} has less than 512 MiB free'
          description: The coordinator stores no log entries. Free space or enlarge the disk, but delete nothing in the Raft directory.
      - alert: ZkraftLeaderChanges
        expr: max(increase(raft_leader_changes_total[15m])) > 3
        labels: { severity: ticket }
        annotations:
          summary: The leader changed more than three times in 15 minutes
          description: Check disk latency (raft_append_fsync_seconds), CPU load (raft_event_loop_lag_seconds) and the network between the coordinators.
      - alert: ZkraftFollowerBehind
        expr: max by (peer) (raft_peer_lag_entries) > 5000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: 'Coordinator {{ $labels.peer }} is {{ $value }} log entries behind the leader'
          description: The follower is unavailable or too slow. Until it catches up, another coordinator failure may stop task processing.
      - alert: ZkraftSlowLogWrites
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(raft_append_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: 'The p99 latency of Raft log writes on {{ $labels.instance }} is {{ $value | humanizeDuration }}'
          description: Slow log writes delay commits. If raft_event_loop_lag_seconds is also high, the coordinator is short of CPU. Otherwise, put the Raft directory on a dedicated disk.
      - alert: ZkraftRaftConnectionsRejected
        expr: increase(raft_transport_refused_total[15m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} is rejecting connections on its Raft port'
          description: A peer is unknown or has an invalid or expired certificate. `zkraft admin raft status` shows the rejected peers and the reasons.

  - name: zkraft-tasks
    rules:
      - alert: ZkraftNoWorkers
        # The next alert covers a pool that may be starting. One whose workers have just died is not.
        expr: (max(coordinator_workers_active) < 1 or max(gateway_problems{level="error", code="no_worker"})) and max(coordinator_database_ready) == 1 unless max(coordinator_queue_depth) == 0 unless (max(coordinator_workers_wanted{pool!=""}) > 0 unless max(coordinator_workers_dead) > max(coordinator_workers_dead offset 20m))
        for: 1m
        labels: { severity: page }
        annotations:
          summary: No worker is available, and tasks are pending or cannot be counted
          description: Run `zkraft status`, and check the worker logs and the worker_connected metric.
      - alert: ZkraftPoolNotStarting
        # A pool that scales from zero may need a new node first.
        expr: (max(coordinator_workers_active) < 1 or max(gateway_problems{level="error", code="no_worker"})) and max(last_over_time(coordinator_workers_wanted{pool!=""}[5m])) > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: No worker is available, and tasks are waiting for a worker pool
          description: Run `zkraft admin pools ls`, and check the pool's hosts or autoscaler. With the Helm chart, read the events of its pods and the log of the pod `invitations`.
      - alert: ZkraftTooFewWorkers
        # One failed count of the queue must not restart the 15 minutes.
        expr: sum(max by (pool) (last_over_time(coordinator_workers_wanted[5m]))) > max(coordinator_workers_active)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: 'The current queue needs {{ $value }} workers'
          description: Add workers. This number would clear the queued proving time (coordinator_queue_seconds) within one minute.
      - alert: ZkraftQueueUnknown
        expr: max(coordinator_database_ready) == 1 unless max(coordinator_queue_depth)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: The leader cannot count the pending tasks
          description: The queue's metrics are absent, so an autoscaler cannot follow the load. The leader's log gives the cause.
      - alert: ZkraftSlowQueue
        expr: histogram_quantile(0.95, sum by (le) (rate(coordinator_queue_wait_seconds_bucket[10m]))) > 60
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: 'The p95 queue wait time is {{ $value | humanizeDuration }}'
          description: Add workers, or use `zkraft admin workers ls` to check why the existing workers receive no tasks.
      - alert: ZkraftTasksFail
        expr: sum(rate(coordinator_tasks_total{outcome="failed"}[15m])) / sum(rate(coordinator_tasks_total[15m])) > 0.05
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $value | humanizePercentage }} of tasks are failing'
          description: An owner's bad inputs count too. List the tasks with `zkraft admin tasks ls --status failed`, and find the cause with `zkraft admin tasks show`.
      - alert: ZkraftBadProofs
        expr: sum(increase(coordinator_bad_proofs_total[10m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: A worker submitted an invalid proof
          description: The worker may be faulty or malicious. Identify it with `zkraft admin workers ls`. Three invalid proofs quarantine a worker.
      - alert: ZkraftNoDatabase
        expr: coordinator_database_ready == 0 and on (job, instance) raft_leader == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The leader cannot use the database
          description: The database is unreachable, rejects writes or belongs to another cluster; see the leader's `/health`. Accepted proofs are safe in the Raft log, but clients cannot read them and no new tasks are leased.

  - name: zkraft-gateway
    rules:
      - alert: ZkraftGatewayDown
        expr: up{job="zkraft-gateway"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: 'Gateway {{ $labels.instance }} is not responding'
          description: Check the gateway's log. A database outage does not cause this alert, because the gateway then keeps running and returns 503.
      - alert: ZkraftGatewayErrors
        expr: sum(rate(gateway_http_requests_total{status="5xx"}[5m])) / sum(rate(gateway_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: page }
        annotations:
          summary: '{{ $value | humanizePercentage }} of gateway requests return a 5xx status'
          description: The usual cause is an unavailable database. Check the gateway's `/health`.
      - alert: ZkraftGatewayRejecting
        expr: sum by (resource) (increase(gateway_admission_rejections_total[10m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: A gateway rejects requests because an owner has used its share of {{ $labels.resource }}
          description: If the load is legitimate, start another gateway.

  - name: zkraft-workers
    rules:
      - alert: ZkraftWorkerDisconnected
        expr: worker_connected == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: 'Worker {{ $labels.instance }} is not connected to a coordinator'
          description: Check the worker's log for an invalid token, certificate or address.
      - alert: ZkraftWorkerDied
        # Only the leader reports the count, so the range keeps the alert firing during an election.
        expr: max(max_over_time(coordinator_recent_worker_deaths[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: 'Deaths of workers in the last hour: {{ $value }}'
          description: A worker ended without shutting down, and its tasks were retried. `zkraft status` names it, also if it has returned.
      - alert: ZkraftWorkerEjected
        expr: sum(increase(coordinator_ejections_total[30m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: The leader has ejected a worker after repeated failures
          description: The leader's log and `zkraft admin workers ls` name it. Repair a broken worker, or revoke a hostile one.
      - alert: ZkraftProofsUnacknowledged
        expr: worker_reports_pending > 0 unless on (instance) increase(worker_tasks_total[5m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: 'Worker {{ $labels.instance }} has {{ $value }} unacknowledged proofs'
          description: The worker keeps resending the proofs, and loses them if it restarts. Check the leader's `/health`.
      - alert: ZkraftBlockedProcess
        expr: nodejs_eventloop_lag_p99_seconds{job=~"zkraft-.*"} > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: 'The p99 event loop lag of {{ $labels.job }} {{ $labels.instance }} exceeds 500 ms'
          description: The process may be short of CPU time or swapping.

  - name: zkraft-followers
    rules:
      - alert: ZkraftFollowerBehind
        expr: zkraft_follower_lag_seconds > 600 or up{job="zkraft-follower"} == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: 'The contract follower {{ $labels.instance }} has stopped, or has not completed a new block for 10 minutes'
          description: Its tree may be out of date. The follower's log names the cause, unless it is still reading a long history.

  # Needs kube-state-metrics. Applies to the Helm chart's CronJob, in namespaces that have coordinators.
  - name: zkraft-backups
    rules:
      - alert: ZkraftBackupMissing
        expr: >-
          time() - max by (namespace) (kube_cronjob_status_last_successful_time{cronjob="backup"} or kube_cronjob_created{cronjob="backup"}) > 2 * 86400
          and on (namespace) up{job="zkraft-coordinator"}
        labels: { severity: ticket }
        annotations:
          summary: 'No backup has succeeded in {{ $labels.namespace }} for {{ $value | humanizeDuration }}'
          description: Read the log of the last backup job. If the volume is full, enlarge it.

  - name: zkraft-clocks
    rules:
      - alert: ZkraftClockSkew
        expr: abs(coordinator_clock_skew_seconds) > 60 or abs(gateway_clock_skew_seconds) > 60
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the database's by {{ $value | humanizeDuration }}"
          description: Correct the wrong clock. Beyond 5 minutes, cleanup stops, and workers can neither join nor renew their certificates.

  - name: zkraft-certificates
    rules:
      - alert: ZkraftCertificateExpiring
        expr: min by (job, instance, use) (zkraft_certificate_end_seconds) - time() < 30 * 86400
        labels: { severity: ticket }
        annotations:
          summary: 'The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          description: New TLS connections will fail after expiry. Run `zkraft status` for the remedy, which is `zkraft cluster init --renew`, or `--new-ca` if the CA expires. A worker reports the certificate that it last presented.
