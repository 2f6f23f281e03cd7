# Alert rules for the nodes of a cluster. The job must have the name `paxos`.
# Each `runbook_url` is a path in the repository. Replace it by the URL of your manual.
groups:
  - name: paxos
    rules:
      - alert: PaxosNodeDown
        expr: up{job="paxos"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer: check the process and its host"
          runbook_url: docs/operate/runbooks.md#a-node-is-down
      - alert: PaxosNoLeader
        expr: sum by (job) (paxos_is_leader) == 0 or absent(paxos_is_leader)
        for: 30s
        annotations:
          summary: "The cluster has no leader, so commands fail: run `status` and `doctor`"
          runbook_url: docs/operate/runbooks.md#no-leader
      - alert: PaxosNoQuorum
        # Here and in the next rule, the second part covers nodes of earlier releases.
        expr: paxos_finding{symptom="cut_off"} == 1 or ignoring(symptom) paxos_reached_weight < paxos_needed_weight
        for: 30s
        annotations:
          summary: "{{ $labels.instance }} reaches no quorum: its log names the missing nodes"
          runbook_url: docs/operate/runbooks.md#no-quorum
      - alert: PaxosDiskFull
        expr: paxos_finding{symptom=~"disk_full|disk_short"} == 1 or ignoring(symptom) paxos_log_has_space == 0
        for: 1m
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full: free some space"
          runbook_url: docs/operate/runbooks.md#a-disk-is-full
      - alert: PaxosDiskHangs
        expr: paxos_finding{symptom="disk_hung"} == 1
        for: 30s
        annotations:
          summary: "The disk of {{ $labels.instance }} does not answer: check the disk and its mount"
          runbook_url: docs/operate/runbooks.md#a-disk-does-not-answer
      - alert: PaxosLinkDown
        # One node cannot tell `link_down` and `refused` from `down`.
        expr: paxos_link_up == 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has no connection to node {{ $labels.peer }}: run `status`"
          runbook_url: docs/operate/runbooks.md#a-link-is-down
      - alert: PaxosFinding
        # All symptoms without a rule of their own.
        expr: >-
          paxos_finding{symptom!~"cut_off|disk_(full|short|hung|slow)|alarm|blocked|forked|replica_differs|certificate|awaits_verdict"} == 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has the finding {{ $labels.symptom }}: run `status`"
          runbook_url: docs/operate/runbooks.md#a-finding-lasts
      - alert: PaxosDiskSlow
        expr: histogram_quantile(0.99, rate(paxos_log_write_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        annotations:
          summary: "One of 100 writes of {{ $labels.instance }} takes over 100 ms: check its disk"
          runbook_url: docs/operate/runbooks.md#a-disk-is-slow
      - alert: PaxosNodeBehind
        # The nodes are read at different times, so only an earlier value of the others counts.
        expr: >-
          (max by (job) (paxos_last_applied_slot offset 2m)
            - on (job) group_right () paxos_last_applied_slot) > 0
          unless on (job, instance) paxos_is_witness == 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} slots that are over 2 minutes old"
          runbook_url: docs/operate/runbooks.md#a-node-is-behind
      - alert: PaxosKeysNearlyFull
        expr: max by (job) (paxos_idempotency_key_share_ratio) >= 0.8
        for: 1m
        annotations:
          summary: "A client has nearly used up its share of idempotency keys: see `keys show`"
          runbook_url: docs/operate/runbooks.md#idempotency-keys-run-out
      - alert: PaxosBackupLags
        # A node that the backup does not reach has an old report.
        expr: min by (job) (paxos_backup_lag_seconds and paxos_backups > 0) > 30
        for: 2m
        annotations:
          summary: "`backup --follow` is {{ $value }} s behind: check that it runs, and read its log"
          runbook_url: docs/operate/runbooks.md#a-backup-lags
      - alert: PaxosBackupGone
        expr: max by (job) (paxos_backups) < max by (job) (max_over_time(paxos_backups[1d]))
        for: 2m
        annotations:
          summary: "A `backup --follow` of the last day no longer reports: start it again"
          runbook_url: docs/operate/runbooks.md#a-backup-is-gone
      - alert: PaxosBackupGap
        expr: max by (job) (paxos_backup_gaps) > 0
        annotations:
          summary: "Some moments cannot be restored: `backup --verify` names them"
          runbook_url: docs/operate/runbooks.md#a-backup-has-a-gap-or-gets-no-base
      - alert: PaxosBackupBaseFails
        expr: max by (job) (paxos_backup_failed_bases) >= 3
        for: 5m
        annotations:
          summary: "`backup --follow` gets no new base, so its folder only grows: read its log"
          runbook_url: docs/operate/runbooks.md#a-backup-has-a-gap-or-gets-no-base
      - alert: PaxosLeaderChanges
        expr: max by (job) (sum by (job, instance) (increase(paxos_leader_changes_total[10m]))) > 5
        annotations:
          summary: "The leader has changed more than 5 times in 10 minutes: see `leader history`"
          runbook_url: docs/operate/runbooks.md#the-leader-keeps-changing
      - alert: PaxosFalseSuspicions
        expr: increase(paxos_false_suspicions_total[1h]) > 3
        annotations:
          summary: "{{ $labels.instance }} suspects leaders that work: increase `suspect_after`"
          runbook_url: docs/operate/runbooks.md#the-leader-keeps-changing
      - alert: PaxosAlarm
        expr: paxos_active_alarms > 0
        annotations:
          summary: "{{ $labels.instance }} has contradictory data or a blocked state machine: read its log at once"
          runbook_url: docs/operate/runbooks.md#a-node-has-raised-an-alarm
      - alert: PaxosCommandDropped
        # For an hour after the first report. Restarts and new nodes do not repeat it.
        expr: >-
          max by (job, slot, index, identity) (max_over_time(paxos_dropped_command_info[1h]))
          unless on (job, slot, index) max_over_time(paxos_dropped_command_info[1d] offset 1h)
        annotations:
          summary: "A command of {{ $labels.identity }} has failed on every replica: run `drops show {{ $labels.slot }}`"
          runbook_url: docs/operate/runbooks.md#a-command-was-dropped
      - alert: PaxosPendingStuck
        expr: max by (job) (paxos_pending_stuck) == 1
        for: 1m
        annotations:
          summary: "Scheduled messages or effects need an operator: `status` names the remedy"
          runbook_url: docs/operate/runbooks.md#messages-or-effects-are-stuck
      - alert: PaxosAwaitsVerdict
        # The range bridges the restarts of a retry.
        expr: max_over_time(paxos_awaits_verdict[1m]) == 1
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} waits before a command that may fail: `status` names the remedies"
          runbook_url: docs/operate/runbooks.md#a-replica-waits-for-a-verdict
      - alert: PaxosCertificateExpires
        expr: >-
          floor((paxos_certificate_expiry_timestamp_seconds - time()) / 86400) < 30
          unless paxos_certificate_warning_timestamp_seconds > time()
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value }} days: run `certs show` to see whether its authority is the cause, and follow the runbook"
          runbook_url: docs/operate/runbooks.md#a-certificate-expires-or-is-rejected
