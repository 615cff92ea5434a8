# Alert rules for Prometheus. They expect one scrape job per cluster, with "chronik" in its name.
groups:
  - name: chronik
    rules:
      - alert: ChronikNodeDown
        expr: up{job=~".*chronik.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          description: "Check the process, and whether /metrics needs a login."
      - alert: ChronikNoController
        expr: sum by (job) (chronik_active_controller) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers."
          description: "Start a majority of the voters; `chronik cluster status` names those that are missing."
      - alert: ChronikPartitionsOffline
        expr: sum by (job) (chronik_partitions_offline) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          description: "They can be neither read nor written. `chronik cluster status` names the nodes to start."
      - alert: ChronikPartitionsUnderMinIsr
        expr: sum by (job) (chronik_partitions_under_min_isr) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions reject writes with acks=all."
          description: "`chronik cluster status` names the replicas that are out of sync."
      - alert: ChronikPartitionsUnderReplicated
        expr: sum by (job) (chronik_partitions_under_replicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica that is out of sync."
          description: "Clients are not affected yet. `chronik cluster status` gives the reason."
      - alert: ChronikFollowerLagging
        expr: max by (job, follower) (chronik_follower_lag_seconds) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.follower }} is {{ $value | humanizeDuration }} behind a leader."
          description: "While it is in the ISR, it delays writes with acks=all. Check its disk and the network."
      - alert: ChronikUncleanLeaderElection
        expr: sum by (job) (increase(chronik_unclean_leader_elections_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica outside the ISR became leader."
          description: "Acknowledged records may be lost."
      - alert: ChronikDiskAlmostFull
        expr: chronik_disk_available_bytes / (chronik_disk_available_bytes + chronik_log_size_bytes) < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk space left."
          description: "Shorten the retention, run `chronik topic trim`, or grow the volume."
      - alert: ChronikDiskFillingUp
        expr: chronik_finding{code="disk_filling", severity!="note"}
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.subject }} will be full within 36 hours."
          description: "A node with a full disk rejects writes."
      - alert: ChronikBudgetNearlyUsedUp
        expr: chronik_budget_used / chronik_budget_limit >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its {{ $labels.budget }} budget."
          description: "At the limit it refuses new entries. `chronik cluster status` names the remedy."
      - alert: ChronikRequestsStalled
        expr: chronik_stall_seconds > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests on {{ $labels.instance }} have waited for {{ $value }} s."
          description: "The node's /readyz says whether they wait for the disk or for memory."
      - alert: ChronikDiskFault
        expr: chronik_disk_fault > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has a fault: {{ $labels.cause }}."
          description: "The node has given up its leaderships and ISRs where it could, and returns by itself when the disk works again."
      - alert: ChronikPartitionsStalled
        expr: chronik_stalled_partitions > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} do not commit their writes."
          description: "`chronik cluster status` names what they wait for."
      - alert: ChronikBrokerAside
        expr: max by (job, cause) (chronik_brokers_aside) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A node has stepped aside: {{ $labels.cause }}."
          description: "`chronik cluster status` names it. It returns by itself after the fault."
      - alert: ChronikLinkFault
        expr: chronik_faulty_links > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} links from {{ $labels.instance }} to other nodes have a fault."
          description: "`chronik cluster status` names each link and what to check."
      - alert: ChronikSlowDiskSync
        expr: histogram_quantile(0.99, rate(chronik_journal_sync_seconds_bucket[5m])) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The p99 of disk syncs on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: "Every acknowledgement waits for a sync. Check the disk."
      - alert: ChronikMetadataStale
        expr: chronik_metadata_contact_milliseconds > 30000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no contact with the controller."
          description: "Check the network between the nodes."
      - alert: ChronikClockSkewed
        expr: chronik_time_deletion_suspended > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has suspended deletion by time."
          description: "Its clock is far from the voters' median, or it cannot reach them. Synchronize the clocks."
      - alert: ChronikCorruptLog
        expr: chronik_corrupt_ranges > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} corrupt ranges that were not repaired."
          description: "The node's log names the partitions."
      - alert: ChronikCompactionFailing
        expr: chronik_cleaner_uncleanable_partitions > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact {{ $value }} partitions."
          description: "`chronik topic describe` gives the reason."
      - alert: ChronikOpenFilesHigh
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) chronik_partitions
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          description: "Raise the service's LimitNOFILE."
      - alert: ChronikCertificateExpiring
        expr: (chronik_tls_certificate_expiry_timestamp_seconds - time()) / 86400 < 14
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanize }} days."
          description: "Replace its file; the node reloads it."
      - alert: ChronikCertificateReloadFailed
        expr: chronik_tls_reload_failed > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its changed certificate."
          description: "It keeps the previous one. The log event tls_reload_failed has the cause."
      - alert: ChronikDeadLettersDropped
        expr: increase(chronik_share_records_total{event="dead_letter_dropped"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops dead letters that their topic refuses."
          description: "The log event dead_letters_dropped has the group and the cause."
      - alert: ChronikBackupBehind
        expr: chronik_remote_behind > 0 or chronik_remote_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.instance }} fails or is behind, or its tiered records cannot be read."
          description: "`chronik backup status` shows what would be lost now, and the cause."
      - alert: ChronikBackupHasLostRecords
        expr: chronik_remote_partitions_shortened > 0
        labels: {severity: warning}
        annotations:
          summary: "A partition of {{ $labels.instance }} has lost records that only the backup has."
          description: "`chronik backup status` names it."
      - alert: ChronikTableBehind
        expr: chronik_table_behind > 0 or chronik_table_failing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The table of {{ $labels.topic }} fails or is behind."
          description: "`chronik table status` shows the cause. Compaction and retention wait for it, until chronik.table.wait.max.ms ends or a disk fills."
      - alert: ChronikTableHasGap
        expr: time() - (chronik_table_gap_timestamp_seconds > 0) < 86400
        labels: {severity: warning}
        annotations:
          summary: "The table of {{ $labels.topic }} lacks records that the log has deleted, or keeps some that the log has lost."
          description: "`chronik table status` shows the offsets."
      - alert: ChronikTableHasBadRows
        expr: chronik_table_bad_row_timestamp_seconds > time() - 3600
        labels: {severity: warning}
        annotations:
          summary: "The table of {{ $labels.topic }} got rows in the last hour that do not fit their columns."
          description: "Their column kafka_error has the reason, and kafka_value or kafka_value_bytes the record."
      - alert: ChronikRegistryReadOnly
        expr: chronik_registry_read_only > 0
        labels: {severity: warning}
        annotations:
          summary: "The schema registry on {{ $labels.instance }} refuses changes."
          description: "The log event registry_read_only has the unreadable offset of _schemas."
      - alert: ChronikConsumerLagGrowing
        expr: label_replace(chronik_finding{code="group_falling_behind", severity!="note"}, "group", "$1", "subject", "group (.*)")
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} falls ever further behind."
          description: "`chronik group describe` shows the lag of each partition."
      # The findings that no rule above stands for.
      - alert: ChronikFinding
        expr: |
          max by (job, code, subject) (chronik_finding{severity!="note", code=~"(records|timestamps|offsets|topic|transaction|transactional)_.*|group_(stuck|blocked|stopped)|rebalance_loop|logins_failing|tls_failing|sasl_mismatch|requests_denied|.*address.*|alerts_failing|files_not_applied"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.code }}: {{ $labels.subject }}"
          description: "`chronik alerts list` shows the cause and the remedy."
