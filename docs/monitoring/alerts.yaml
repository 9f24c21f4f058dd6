# Prometheus alert rules for meshd; see ../monitoring.md. They expect one job for each cluster, which
# scrapes every node. Rules about nodes and services use the leader's view.
groups:
  - name: meshd-cluster
    rules:
      - alert: MeshdNoLeader
        expr: max by (job) (meshd_raft_is_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader.
          description: Traffic continues, but no failed task is replaced. Start the managers that are down.

      # The other rules need metrics, so they are silent when every node, or the only one, is down.
      - alert: MeshdClusterUnreachable
        expr: |
          max by (job) (up) == 0 and max by (job) (last_over_time(meshd_raft_is_leader[7d]))
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No node of the cluster responds to Prometheus.
          description: Check the machines, their daemons, and the route to `--metrics-addr`.

      - alert: MeshdFrequentElections
        expr: max by (job) (delta(meshd_raft_term[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The managers held more than five elections in 15 minutes.
          description: Check the load, the disks and the network of the managers with `meshctl doctor`.

      - alert: MeshdNodeDown
        expr: |
          max by (job, node, node_id, role) (
            meshd_node_up and on (job, instance) meshd_raft_is_leader == 1
          ) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The {{ $labels.role }} {{ $labels.node }} is down.
          description: Start it, or remove it with `meshctl node rm`.

      - alert: MeshdDiskFault
        expr: max by (job, node) (meshd_node_disk_fault) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.node }} is full or hangs, so the node gets no new tasks.
          description: Run `meshctl doctor`.

      - alert: MeshdDiskFilling
        expr: max by (job, node) (meshd_node_disk_pressure) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A disk of {{ $labels.node }} is filling up, although meshd has removed what it can.
          description: Run `meshctl doctor`.

      - alert: MeshdQuorumAtRisk
        expr: |
          count by (job) (
            meshd_node_up{role="manager"} == 0 and on (job, instance) meshd_raft_is_leader == 1
          ) >= floor((count by (job) (
            meshd_node_up{role="manager"} and on (job, instance) meshd_raft_is_leader == 1
          ) - 1) / 2)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The cluster loses its quorum if one more manager fails.
          description: Start the managers that are down, or replace them.

      - alert: MeshdDaemonSlow
        expr: meshd_event_loop_delay_seconds > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The daemon at {{ $labels.instance }} pauses for more than a second.
          description: The machine may be short of CPU or memory. See `meshctl top --nodes`.

      - alert: MeshdNodeCertificateExpiring
        expr: meshd_node_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The node certificate of {{ $labels.instance }} expires within a week.
          description: Its renewal fails. The log of the node says why.

  - name: meshd-services
    rules:
      - alert: MeshdServiceShortOfTasks
        expr: |
          max by (job, service) (
            (meshd_service_desired_tasks - meshd_service_running_tasks)
            and on (job, instance) meshd_raft_is_leader == 1
          ) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Service {{ $labels.service }} is short of tasks by {{ $value }}.
          description: '`meshctl service ps {{ $labels.service }}` says why.'

      - alert: MeshdServiceDown
        expr: |
          max by (job, service) (
            meshd_service_running_tasks == 0
            and meshd_service_desired_tasks > 0
            and on (job, instance) meshd_raft_is_leader == 1
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Service {{ $labels.service }} has no running task.
          description: '`meshctl service ps {{ $labels.service }}` says why.'

      - alert: MeshdJobFailed
        expr: |
          max by (job, service) (meshd_job_failed and on (job, instance) meshd_raft_is_leader == 1) == 1
        labels: { severity: critical }
        annotations:
          summary: Job {{ $labels.service }} fails.
          description: '`meshctl service logs {{ $labels.service }}` has its output.'

      - alert: MeshdJobOverdue
        expr: |
          max by (job, service) (meshd_job_overdue and on (job, instance) meshd_raft_is_leader == 1) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: A run of job {{ $labels.service }} has not started.
          description: '`meshctl doctor` says why.'

      - alert: MeshdJobSkipsRuns
        expr: |
          max by (job, service) (meshd_job_skipped and on (job, instance) meshd_raft_is_leader == 1) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Job {{ $labels.service }} has skipped its latest run.
          description: '`meshctl doctor` says why.'

      - alert: MeshdVolumeUnavailable
        expr: |
          max by (job, volume) (
            meshd_volume_waiting and on (job, instance) meshd_raft_is_leader == 1
          ) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No task can start on volume {{ $labels.volume }}.
          description: '`meshctl volume ls` says why, and what to do.'

      - alert: MeshdBackupFailed
        expr: |
          max by (job, volume, target) (
            meshd_backup_failed == 1
            and on (job, instance) meshd_raft_is_leader == 1
          )
        labels: { severity: critical }
        annotations:
          summary: The backup of {{ $labels.volume }} on {{ $labels.target }} failed, was empty or has shrunk.
          description: '`meshctl backup ls` says why.'

      - alert: MeshdBackupOverdue
        expr: |
          max by (job, volume, target) (
            meshd_backup_overdue == 1
            and on (job, instance) meshd_raft_is_leader == 1
          )
        labels: { severity: critical }
        annotations:
          summary: The backup of {{ $labels.volume }} on {{ $labels.target }} is overdue.
          description: '`meshctl backup ls` says why.'

      - alert: MeshdBackupUnrestorable
        expr: |
          max by (job, volume, target) (
            meshd_backup_verify_failed == 1
            and on (job, instance) meshd_raft_is_leader == 1
          )
        labels: { severity: critical }
        annotations:
          summary: The trial restore of {{ $labels.volume }} on {{ $labels.target }} failed.
          description: '`meshctl backup ls` says why.'

      - alert: MeshdBackupUnverified
        expr: |
          max by (job, volume, target) (
            meshd_backup_verified_age_seconds - meshd_backup_age_seconds > 15 * 86400
            and on (job, instance) meshd_raft_is_leader == 1
          )
        for: 8d
        labels: { severity: warning }
        annotations:
          summary: No recent backup of {{ $labels.volume }} on {{ $labels.target }} is verified.
          description: '`meshctl backup ls` says why.'

      - alert: MeshdHighErrorRate
        expr: |
          (
            sum by (job, service) (rate(meshd_http_responses_total{code="5xx"}[5m]))
            + sum by (job, service) (
              rate(meshd_http_failures_total{reason!~"bad-request|client-timeout|client-gone"}[5m])
            )
          ) / (sum by (job, service) (rate(meshd_http_requests_total[5m])) > 0.1) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests to {{ $labels.service }} fail.'
          description: '`meshctl top {{ $labels.service }}` shows which tasks fail.'

      # This includes the errors that reach no service, such as those of a closed route or a login.
      - alert: MeshdRouteErrors
        expr: |
          sum by (job, route) (rate(meshd_route_errors_total{route!="(none)"}[5m]))
          / (sum by (job, route) (rate(meshd_route_requests_total[5m])) > 0.1) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests of {{ $labels.route }} fail.'
          description: '`meshctl tap --errors` says why.'

      - alert: MeshdHighLatency
        expr: |
          histogram_quantile(0.95,
            sum by (job, service, le) (rate(meshd_http_latency_seconds_bucket[5m]))
          ) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p95 latency of {{ $labels.service }} is {{ $value | humanizeDuration }}.
          description: '`meshctl top {{ $labels.service }}` shows which tasks are slow.'

  - name: meshd-ingress
    rules:
      - alert: MeshdTunnelDown
        expr: meshd_tunnel_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The ingress at {{ $labels.instance }} cannot reach node {{ $labels.peer }}.
          description: If that node is up, open port 4789/tcp between the two.

      - alert: MeshdIngressFailingOver
        expr: increase(meshd_ingress_take_overs_total[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: The ingress at {{ $labels.instance }} keeps failing.
          description: Each failure resets its connections. The log of the node has the cause.

      - alert: MeshdIngressRefusingClients
        expr: increase(meshd_ingress_refusals_total{reason=~"source-share|upstream-share|path-share|header-memory|peer"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The ingress at {{ $labels.instance }} is near a limit, and refuses clients.
          description: The reason is {{ $labels.reason }}. `meshctl doctor` names the source and a remedy.

      - alert: MeshdCertificateExpiring
        # A short-lived certificate is always near its end, so a renewal in the last week silences this.
        expr: |
          max by (job, name) (meshd_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
          unless on (job, name) changes(meshd_certificate_expiry_timestamp_seconds[7d]) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The certificate for {{ $labels.name }} expires within two weeks.
          description: '`meshctl cert ls` shows whether it is renewed, and why not.'

      - alert: MeshdCertificateOrderFailing
        expr: max by (job, name) (meshd_acme_order_failures) >= 3
        labels: { severity: warning }
        annotations:
          summary: The ACME order for {{ $labels.name }} keeps failing.
          description: '`meshctl cert ls` shows the error.'

      - alert: MeshdNetworkNearlyFull
        expr: |
          max by (job, network) (meshd_network_addresses_used / meshd_network_addresses_capacity) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Network {{ $labels.network }} has used over 90 % of its addresses.
          description: New tasks will stay pending. Move its services to a larger network.
