# Alerts for Prometheus: name this file under rule_files in its configuration.
groups:
  - name: pentad
    rules:
      - alert: PentadAcceptsNoWrites
        expr: max by (job) (pentad_accepts_writes) == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: No node of {{ $labels.job }} accepts writes.
          description: Run `pentad cluster members`; its first line says why.
      - alert: PentadNodeDown
        expr: up{job=~".*pentad.*"} == 0 or pentad_raft_member_is_reachable == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A node does not answer: {{ $labels.instance }} {{ $labels.member }}"
      - alert: PentadMemberLags
        expr: pentad_raft_member_lag_seconds > 30 unless pentad_raft_member_is_reachable == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} answers, but lags more than 30 seconds behind.
          description: Run `pentad cluster members`; its first line says why.
      - alert: PentadMemberLostLog
        expr: increase(pentad_raft_member_log_losses_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} has lost log entries that it had acknowledged.
          description: It was started from an older image of its disk, or its disk ignores syncs.
      - alert: PentadDiskFillsUp
        expr: pentad_disk_free_bytes < 2 * pentad_disk_kept_bytes
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} is filling up; puts will soon be refused.
      - alert: PentadDiskSlow
        expr: >-
          histogram_quantile(0.99, sum by (le, instance) (rate(pentad_raft_log_append_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} has a p99 log append latency above 0.5 s.
      - alert: PentadNodeStalled
        expr: pentad_raft_stalled_seconds > 30
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has stored nothing for 30 seconds; its disk may hang."
      - alert: PentadElectionsOften
        expr: increase(pentad_raft_elections_total[15m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen more than five elections in 15 minutes."
      - alert: PentadStorePoisoned
        expr: pentad_store_is_poisoned == 1
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.instance }} has failed, and its store accepts no writes.
      - alert: PentadCertificateExpiresSoon
        expr: pentad_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires within 30 days."
          description: Renew it with `pentad certs node`; `pentad certs --help` has the steps for a new CA.
      - alert: PentadCertificateExpiresNow
        expr: pentad_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} has expired, or expires within three days."
      - alert: PentadCertificateRefused
        expr: pentad_certificate_is_accepted == 0
        labels: { severity: critical }
        annotations:
          summary: Clients refuse the certificate of {{ $labels.instance }}.
          description: /readyz and the log of the node say why.
      - alert: PentadClientsRefused
        expr: rate(pentad_clients_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing clients: {{ $labels.reason }}"
          description: The log of the node names the address of a client, and its token.
      - alert: PentadConnectionsFull
        expr: increase(pentad_connections_refused_total{reason=~"connection_limit|descriptors"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at its connection limit: {{ $labels.reason }}"
          description: Raise --connections-max or the limit of open files, or find the client that leaks connections.
      - alert: PentadConnectionsRefused
        expr: rate(pentad_connections_refused_total{reason!~"connection_limit|descriptors"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing connections: {{ $labels.reason }}"
          description: The log of the node names the address of a client, and the cause.
      - alert: PentadBackupBehind
        expr: pentad_backup_lag_seconds > 600
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The backup of {{ $labels.instance }} is more than ten minutes behind.
          description: The status page and the log say why. Raise this limit if --backup-interval is above five minutes.
      - alert: PentadBackupFailures
        expr: increase(pentad_backup_failures_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: The backup of {{ $labels.instance }} has failed, or has found damage.
          description: The log of the node has the cause. After damage, run `pentad backups --verify`.
      - alert: PentadBackupNotRunning
        expr: max by (job) (pentad_backup_is_active) == 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: No node of {{ $labels.job }} keeps the backup.
          description: Only the leader does, so give every node the setting `backup`.
