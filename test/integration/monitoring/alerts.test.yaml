# Cases for `promtool test rules`. Node n1 leads; n2 is cut off, and sees all others as down.
rule_files: [../../../docs/monitoring/alerts.yaml]
tests:
  - name: only the leader's view of the nodes counts
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1x10 }
      - { series: 'meshd_raft_is_leader{job="c",instance="n2"}', values: 0x10 }
      - { series: 'meshd_node_up{job="c",instance="n1",node="n1",role="manager"}', values: 1x10 }
      - { series: 'meshd_node_up{job="c",instance="n1",node="n2",role="manager"}', values: 1 0x9 }
      - { series: 'meshd_node_up{job="c",instance="n1",node="n3",role="manager"}', values: 1x10 }
      - { series: 'meshd_node_up{job="c",instance="n2",node="n1",role="manager"}', values: 1 0x9 }
      - { series: 'meshd_node_up{job="c",instance="n2",node="n2",role="manager"}', values: 1x10 }
    alert_rule_test:
      - { eval_time: 10m, alertname: MeshdNoLeader }
      - { eval_time: 2m, alertname: MeshdNodeDown }
      - eval_time: 3m
        alertname: MeshdNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: c, node: n2, role: manager }
            exp_annotations:
              summary: The manager n2 is down.
              description: Start it, or remove it with `meshctl node rm`.
      - eval_time: 6m
        alertname: MeshdQuorumAtRisk
        exp_alerts:
          - exp_labels: { severity: critical, job: c }
            exp_annotations:
              summary: The cluster loses its quorum if one more manager fails.
              description: Start the managers that are down, or replace them.

  - name: a disk fault that several managers see raises one alert
    interval: 1m
    input_series:
      - { series: 'meshd_node_disk_fault{job="c",instance="n1",node="n2"}', values: 0 1x9 }
      - { series: 'meshd_node_disk_fault{job="c",instance="n3",node="n2"}', values: 0 1x9 }
    alert_rule_test:
      - { eval_time: 2m, alertname: MeshdDiskFault }
      - eval_time: 3m
        alertname: MeshdDiskFault
        exp_alerts:
          - exp_labels: { severity: critical, job: c, node: n2 }
            exp_annotations:
              summary: The disk of n2 is full or hangs, so the node gets no new tasks.
              description: Run `meshctl doctor`.

  - name: a disk that stays under pressure raises an alert
    interval: 1m
    input_series:
      - { series: 'meshd_node_disk_pressure{job="c",instance="n1",node="n2"}', values: 0 1x9 2x9 }
    alert_rule_test:
      - { eval_time: 15m, alertname: MeshdDiskFilling }
      - eval_time: 17m
        alertname: MeshdDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, job: c, node: n2 }
            exp_annotations:
              summary: A disk of n2 is filling up, although meshd has removed what it can.
              description: Run `meshctl doctor`.

  - name: a volume that tasks wait for raises an alert, by the leader's view
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1x5 }
      - { series: 'meshd_volume_waiting{job="c",instance="n1",volume="a"}', values: 0 1x4 }
      - { series: 'meshd_volume_waiting{job="c",instance="n1",volume="b"}', values: 0x5 }
      - { series: 'meshd_volume_waiting{job="c",instance="n2",volume="b"}', values: 1x5 }
    alert_rule_test:
      - { eval_time: 2m, alertname: MeshdVolumeUnavailable }
      - eval_time: 4m
        alertname: MeshdVolumeUnavailable
        exp_alerts:
          - exp_labels: { severity: critical, job: c, volume: a }
            exp_annotations:
              summary: No task can start on volume a.
              description: '`meshctl volume ls` says why, and what to do.'

  - name: a short election raises no alert, and a lost quorum does
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1 0 1 1 0 0 }
    alert_rule_test:
      - { eval_time: 1m, alertname: MeshdNoLeader }
      - eval_time: 5m
        alertname: MeshdNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: c }
            exp_annotations:
              summary: The cluster has no leader.
              description: Traffic continues, but no failed task is replaced. Start the managers that are down.

  - name: a cluster whose only node is down raises an alert, and another job does not
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1 1 stale }
      - { series: 'up{job="c",instance="n1"}', values: 1 1 0x30 }
      - { series: 'up{job="other",instance="n1"}', values: 0x30 }
    alert_rule_test:
      - { eval_time: 1m, alertname: MeshdClusterUnreachable }
      - eval_time: 30m
        alertname: MeshdClusterUnreachable
        exp_alerts:
          - exp_labels: { severity: critical, job: c }
            exp_annotations:
              summary: No node of the cluster responds to Prometheus.
              description: Check the machines, their daemons, and the route to `--metrics-addr`.

  - name: a failed and an overdue backup raise alerts, and only the leader's view counts
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1x10 }
      - { series: 'meshd_raft_is_leader{job="c",instance="n2"}', values: 0x10 }
      - series: 'meshd_backup_failed{job="c",instance="n1",volume="db",target="s3"}'
        values: 0 1x9
      - series: 'meshd_backup_overdue{job="c",instance="n1",volume="files",target="s3"}'
        values: 1x10
      - series: 'meshd_backup_overdue{job="c",instance="n2",volume="db",target="s3"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 2m
        alertname: MeshdBackupFailed
        exp_alerts:
          - exp_labels: { severity: critical, job: c, volume: db, target: s3 }
            exp_annotations:
              summary: The backup of db on s3 failed, was empty or has shrunk.
              description: '`meshctl backup ls` says why.'
      - eval_time: 2m
        alertname: MeshdBackupOverdue
        exp_alerts:
          - exp_labels: { severity: critical, job: c, volume: files, target: s3 }
            exp_annotations:
              summary: The backup of files on s3 is overdue.
              description: '`meshctl backup ls` says why.'

  - name: a failed job raises an alert, and another job does not
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1x10 }
      - { series: 'meshd_job_failed{job="c",instance="n1",service="dump"}', values: 0 1x9 }
      - { series: 'meshd_job_failed{job="c",instance="n1",service="prune"}', values: 0x10 }
    alert_rule_test:
      - eval_time: 2m
        alertname: MeshdJobFailed
        exp_alerts:
          - exp_labels: { severity: critical, job: c, service: dump }
            exp_annotations:
              summary: Job dump fails.
              description: '`meshctl service logs dump` has its output.'

  - name: a service without tasks is down, unless it is scaled to zero
    interval: 1m
    input_series:
      - { series: 'meshd_raft_is_leader{job="c",instance="n1"}', values: 1x10 }
      - { series: 'meshd_service_desired_tasks{job="c",instance="n1",service="web"}', values: 2x10 }
      - { series: 'meshd_service_running_tasks{job="c",instance="n1",service="web"}', values: 0x10 }
      - { series: 'meshd_service_desired_tasks{job="c",instance="n1",service="off"}', values: 0x10 }
      - { series: 'meshd_service_running_tasks{job="c",instance="n1",service="off"}', values: 0x10 }
    alert_rule_test:
      - eval_time: 2m
        alertname: MeshdServiceDown
        exp_alerts:
          - exp_labels: { severity: critical, job: c, service: web }
            exp_annotations:
              summary: Service web has no running task.
              description: '`meshctl service ps web` says why.'
      - eval_time: 10m
        alertname: MeshdServiceShortOfTasks
        exp_alerts:
          - exp_labels: { severity: warning, job: c, service: web }
            exp_annotations:
              summary: Service web is short of tasks by 2.
              description: '`meshctl service ps web` says why.'

  - name: a route's errors count although no service has got its requests
    interval: 1m
    input_series:
      - { series: 'meshd_route_requests_total{job="c",route="shop"}', values: 0+100x10 }
      - { series: 'meshd_route_errors_total{job="c",route="shop"}', values: 0+100x10 }
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshdRouteErrors
        exp_alerts:
          - exp_labels: { severity: critical, job: c, route: shop }
            exp_annotations:
              summary: 100% of the requests of shop fail.
              description: '`meshctl tap --errors` says why.'

  - name: the error rate has 5xx responses and failures, but not clients that left
    interval: 1m
    input_series:
      - { series: 'meshd_http_requests_total{job="c",service="web"}', values: 0+100x10 }
      - { series: 'meshd_http_responses_total{job="c",service="web",code="5xx"}', values: 0+4x10 }
      - series: 'meshd_http_failures_total{job="c",service="web",reason="no-task"}'
        values: 0+6x10
      - series: 'meshd_http_failures_total{job="c",service="web",reason="client-gone"}'
        values: 0+50x10
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshdHighErrorRate
        exp_alerts:
          - exp_labels: { severity: critical, job: c, service: web }
            exp_annotations:
              summary: 10% of the requests to web fail.
              description: '`meshctl top web` shows which tasks fail.'

  - name: a short-lived certificate alerts only if it is not renewed
    interval: 1m
    input_series:
      - series: 'meshd_certificate_expiry_timestamp_seconds{job="c",name="renewed",source="acme"}'
        values: 30000x10 90000x60
      - series: 'meshd_certificate_expiry_timestamp_seconds{job="c",name="stuck",source="acme"}'
        values: 30000x70
    alert_rule_test:
      - eval_time: 65m
        alertname: MeshdCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: warning, job: c, name: stuck }
            exp_annotations:
              summary: The certificate for stuck expires within two weeks.
              description: '`meshctl cert ls` shows whether it is renewed, and why not.'
