# Alert rules for Prometheus. The alerts that etcd has, too, keep their names. The guide to each alert is the section
# with its name in docs/guides/alerts.md; replace DOCS by the address where you keep the documents.
#
# The rules select all jobs with "etcd" or "quorate" in their name. The alerts about backups use the metrics that
# `quorate backup --metrics-file` writes for the node exporter, or that the leader exports with --backup-to.
groups:
  - name: quorate-cluster
    rules:
      - alert: etcdMembersDown
        expr: count by (job) (up{job=~".*(etcd|quorate).*"} == 0) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} do not respond"
          runbook_url: DOCS/guides/alerts.md#etcdmembersdown
      - alert: etcdInsufficientMembers
        expr: |
          sum by (job) (up{job=~".*(etcd|quorate).*"})
            < (count by (job) (up{job=~".*(etcd|quorate).*"}) + 1) / 2
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "only {{ $value }} members of {{ $labels.job }} respond, which is no majority: writes fail"
          runbook_url: DOCS/guides/alerts.md#etcdinsufficientmembers
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*(etcd|quorate).*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          runbook_url: DOCS/guides/alerts.md#etcdnoleader
      - alert: etcdHighNumberOfLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*(etcd|quorate).*"}[15m])) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has changed its leader {{ $value }} times in 15 minutes"
          runbook_url: DOCS/guides/alerts.md#etcdhighnumberofleaderchanges
      - alert: etcdMemberCommunicationSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, To, le) (
            rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*(etcd|quorate).*"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one in 100 round trips from {{ $labels.instance }} to member {{ $labels.To }} takes {{ $value }} s"
          runbook_url: DOCS/guides/alerts.md#etcdmembercommunicationslow
      - alert: quorateFinding
        expr: max by (job, kind, member) (quorate_verdict_finding{job=~".*(etcd|quorate).*", level="warning"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "quorate status reports {{ $labels.kind }} {{ $labels.member }}"
          runbook_url: DOCS/guides/alerts.md#quoratefinding
      - alert: quorateCriticalFinding
        expr: max by (job, kind, member) (quorate_verdict_finding{job=~".*(etcd|quorate).*", level="critical"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "quorate status reports {{ $labels.kind }} {{ $labels.member }}"
          runbook_url: DOCS/guides/alerts.md#quoratefinding
      - alert: quorateAlarm
        expr: max by (job, alarm_type, server_id) (etcd_debugging_server_alarms{job=~".*(etcd|quorate).*"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "member {{ $labels.server_id }} has raised the alarm {{ $labels.alarm_type }}"
          runbook_url: DOCS/guides/alerts.md#quoratealarm
      - alert: quorateStateDiffered
        expr: increase(quorate_state_differed_total{job=~".*(etcd|quorate).*"}[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "the data of {{ $labels.instance }} differed from the majority's, and was replaced"
          runbook_url: DOCS/guides/alerts.md#quoratestatediffered

  - name: quorate-requests
    rules:
      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: |
          sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{
            job=~".*(etcd|quorate).*",
            grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_service, grpc_method) (
            rate(grpc_server_handled_total{job=~".*(etcd|quorate).*"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.grpc_method }} requests to {{ $labels.instance }} fail"
          runbook_url: DOCS/guides/alerts.md#etcdhighnumberoffailedgrpcrequests
      - alert: etcdGRPCRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, type, le) (
            rate(etcd_server_request_duration_seconds_bucket{job=~".*(etcd|quorate).*"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one in 100 {{ $labels.type }} requests to {{ $labels.instance }} takes {{ $value }} s"
          runbook_url: DOCS/guides/alerts.md#etcdgrpcrequestsslow
      - alert: etcdHighNumberOfFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job=~".*(etcd|quorate).*"}[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} writes per second fail at {{ $labels.instance }}"
          runbook_url: DOCS/guides/alerts.md#etcdhighnumberoffailedproposals
      - alert: quorateRequestsRefused
        expr: sum by (job, instance, limit) (rate(quorate_requests_refused_total{job=~".*(etcd|quorate).*"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value }} requests per second because of the limit {{ $labels.limit }}"
          runbook_url: DOCS/guides/alerts.md#quoraterequestsrefused

  - name: quorate-disk
    rules:
      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*(etcd|quorate).*"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one in 100 syncs of the write-ahead log of {{ $labels.instance }} takes {{ $value }} s"
          runbook_url: DOCS/guides/alerts.md#etcdhighfsyncdurations
      - alert: etcdHighCommitDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*(etcd|quorate).*"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one in 100 writes to the state store of {{ $labels.instance }} takes {{ $value }} s"
          runbook_url: DOCS/guides/alerts.md#etcdhighcommitdurations
      - alert: etcdDatabaseQuotaLowSpace
        expr: |
          etcd_mvcc_db_total_size_in_bytes{job=~".*(etcd|quorate).*"}
            / (etcd_server_quota_backend_bytes{job=~".*(etcd|quorate).*"} > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the data of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota"
          runbook_url: DOCS/guides/alerts.md#etcddatabasequotalowspace
      - alert: etcdExcessiveDatabaseGrowth
        expr: |
          predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*(etcd|quorate).*"}[4h], 4 * 3600)
            > (etcd_server_quota_backend_bytes{job=~".*(etcd|quorate).*"} > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "at its present growth, the data of {{ $labels.instance }} reaches the quota within four hours"
          runbook_url: DOCS/guides/alerts.md#etcdexcessivedatabasegrowth
      - alert: quorateLogGrows
        expr: quorate_wal_kept_bytes{job=~".*(etcd|quorate).*"} > 6 * 1024 ^ 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the write-ahead log of {{ $labels.instance }} needs {{ $value | humanize1024 }}B on disk"
          runbook_url: DOCS/guides/alerts.md#quorateloggrows
      - alert: quorateFilesRunOut
        expr: process_open_fds{job=~".*(etcd|quorate).*"} / process_max_fds{job=~".*(etcd|quorate).*"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the files and connections that it may open"
          runbook_url: DOCS/guides/alerts.md#quoratefilesrunout
      - alert: quorateRestored
        expr: time() - max by (job) (quorate_restored_timestamp_seconds{job=~".*(etcd|quorate).*"} > 0) < 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the cluster was restored or recovered, and may have lost writes"
          runbook_url: DOCS/guides/alerts.md#quoraterestored
      - alert: quorateMemberReplaced
        expr: time() - max by (job) (quorate_replaced_timestamp_seconds{job=~".*(etcd|quorate).*"} > 0) < 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a member had no usable data, and has replaced itself"
          runbook_url: DOCS/guides/alerts.md#quoratememberreplaced

  - name: quorate-backup
    rules:
      - alert: quorateBackupBehind
        expr: time() - quorate_backup_changes_saved_until_timestamp_seconds > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the backup lacks the changes of the last {{ $value | humanizeDuration }}"
          runbook_url: DOCS/guides/alerts.md#quoratebackupbehind
      - alert: quorateBackupSlow
        expr: timestamp(quorate_backup_changes_saved_until_timestamp_seconds) - quorate_backup_changes_saved_until_timestamp_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the backup is {{ $value }} s behind: its bucket or disk is slow or unreachable"
          runbook_url: DOCS/guides/alerts.md#quoratebackupslow
      - alert: quorateBackupMissing
        expr: absent(quorate_backup_snapshot_timestamp_seconds)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus gets no metrics of a backup"
          runbook_url: DOCS/guides/alerts.md#quoratebackupmissing
      - alert: quorateBackupFails
        expr: quorate_backup_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "a part of the backup has failed for 15 minutes"
          runbook_url: DOCS/guides/alerts.md#quoratebackupbehind
      - alert: quorateBackupUnverified
        expr: time() - quorate_backup_verified_timestamp_seconds > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the last successful trial restore of the backup was {{ $value | humanizeDuration }} ago"
          runbook_url: DOCS/guides/alerts.md#quoratebackupunverified
      - alert: quorateBackupRefused
        expr: quorate_backup_refused > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the backup has data that the cluster lacks, and saves nothing"
          runbook_url: DOCS/guides/alerts.md#quoratebackuprefused
