# Alert rules for Prometheus. They expect one scrape job for each cluster.
# bellwether_finding has the verdict of `bellwether doctor`, which also shows the evidence and the next step.
# A rule has a threshold of its own only if it needs several nodes, a trend, or the name of another member.
groups:
  - name: bellwether
    rules:
      - alert: BellwetherSeriousFinding
        expr: group by (job, cause) (bellwether_finding{severity="serious"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has a serious problem: {{ $labels.cause }}. Run `bellwether doctor`."

      # The nodes know who is a member, whereas `up` has strangers and removed members, and lacks deleted pods.
      # If no node is left to tell, only the past shows that the job had a cluster.
      - alert: BellwetherMemberDown
        expr: |
          max by (job, member) (bellwether_member_up) == 0
          or (group by (job) (last_over_time(bellwether_has_leader[30d])) unless on (job) bellwether_has_leader)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ or $labels.member "Every member" }} of {{ $labels.job }} is down.'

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

      # One alert for each side. An emptied node is in conflict for a moment, before it rejoins by itself.
      - alert: BellwetherConflict
        expr: max by (job, nodes) (bellwether_conflict_keys)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: >-
            The nodes of {{ $labels.job }} have different histories. That of {{ $labels.nodes }} has {{ $value }} keys
            {{- with printf "max(bellwether_conflict_newest_write_timestamp_seconds{job=%q,nodes=%q})" $labels.job $labels.nodes | query }}
            and was last written at {{ . | first | value | humanizeTimestamp }}{{ end }}.
            `bellwether doctor` shows the command that keeps it.

      - alert: BellwetherDiskHangs
        expr: group without (severity) (bellwether_finding{cause="hung-disk", severity!="note"})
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

      - alert: BellwetherSpaceLow
        expr: group without (severity) (bellwether_finding{cause="disk-space", severity="warning"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is close to its quota, or its disk may soon have no room for a snapshot."

      - alert: BellwetherDiskFillsUp
        expr: predict_linear(bellwether_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day."

      - alert: BellwetherSlowDisk
        expr: group without (severity) (bellwether_finding{cause="slow-disk", severity!="note"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow."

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
        expr: group without (severity) (bellwether_finding{cause="cpu-starved", severity!="note"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is short of CPU time."

      - alert: BellwetherMemoryLow
        expr: group without (severity) (bellwether_finding{cause="memory", severity!="note"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is close to its memory limit."

      - alert: BellwetherFrequentElections
        expr: group by (job) (bellwether_finding{cause="elections", severity!="note"})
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
        expr: group without (severity) (bellwether_finding{cause="certificate", severity!="note"})
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon, or has expired."

      # Only the node that sent a backup knows of it. A new cluster has eight days for its first one: the offset
      # shows its age despite restarts, and the uptime does so if Prometheus has less history.
      - alert: BellwetherBackupIsOld
        expr: |
          min by (job) (bellwether_backup_age_seconds) >= 8 * 86400
          or group by (job) (
            (bellwether_store_keys > 0 and time() - process_start_time_seconds >= 8 * 86400)
            or (bellwether_store_keys > 0 and on (job) bellwether_store_keys offset 8d > 0)
          ) unless on (job) bellwether_backup_age_seconds
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has had no backup for eight days."
      # Its node may be down, so the past shows that there was a backup. After a day, it counts as turned off.
      - alert: BellwetherContinuousBackupStopped
        expr: |
          min by (job) (min_over_time(bellwether_backup_lag_seconds[1d])) < 60
          unless on (job) min by (job) (bellwether_backup_lag_seconds) < 60
        for: 4m
        labels:
          severity: warning
        annotations:
          summary: "The continuous backup of {{ $labels.job }} has stopped."
