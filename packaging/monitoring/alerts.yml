# Alert rules for Prometheus. They expect one scrape job for each cluster.
# `bellwether doctor` shows the evidence for most of them, and the next step.
groups:
  - name: bellwether
    rules:
      - alert: BellwetherMemberDown
        expr: up == 0 and on (job) count by (job) (last_over_time(bellwether_has_leader[1d]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."

      - alert: BellwetherNoLeader
        expr: bellwether_has_leader == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no leader."

      - alert: BellwetherStateDiffers
        expr: bellwether_state_mismatch == 1
        labels:
          severity: critical
        annotations:
          summary: "The data of {{ $labels.instance }} differs from the other members."

      - alert: BellwetherDiskHangs
        expr: bellwether_log_stalled_seconds >= 2
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs."

      - alert: BellwetherDiskFull
        expr: bellwether_lacks_room == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no room for more data."

      - alert: BellwetherDiskFillsUp
        expr: predict_linear(bellwether_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day."

      - alert: BellwetherSlowDisk
        expr: rate(bellwether_log_fsync_duration_seconds_sum[5m]) / rate(bellwether_log_fsync_duration_seconds_count[5m]) >= 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "An fsync takes {{ $value | humanizeDuration }} on {{ $labels.instance }}."

      - alert: BellwetherSlowReplication
        expr: bellwether_replication_seconds >= 0.35
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Replication to {{ $labels.member }} takes {{ $value | humanizeDuration }}."

      - alert: BellwetherMemberLags
        expr: bellwether_follower_lag_seconds >= 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} lags behind the leader."

      - alert: BellwetherCpuStarved
        expr: bellwether_scheduling_delay_seconds >= 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is short of CPU time."

      - alert: BellwetherMemoryLow
        expr: process_resident_memory_bytes / bellwether_memory_limit_bytes >= 0.85
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."

      - alert: BellwetherFrequentElections
        expr: max by (job) (delta(bellwether_term[10m]) and min_over_time(bellwether_term[10m]) > 0) >= 4
        labels:
          severity: warning
        annotations:
          summary: "The leader of {{ $labels.job }} keeps changing."

      - alert: BellwetherRequestsTimeOut
        expr: rate(bellwether_request_timeouts_total[5m]) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Requests to {{ $labels.instance }} time out."

      - alert: BellwetherCertificateExpires
        expr: bellwether_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires within 30 days."

      - alert: BellwetherBackupIsOld
        expr: min by (job) (bellwether_backup_age_seconds) >= 8 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The last backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old."
