# For `promtool test rules`. Node 1 leads, and applies 5,000 slots per second.
rule_files: [../../../apps/monitoring/alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'paxos_last_applied_slot{job="paxos", instance="1"}', values: 75000+75000x60}
      - {series: 'paxos_last_applied_slot{job="paxos", instance="read earlier"}', values: 5000+75000x60}
      - {series: 'paxos_last_applied_slot{job="paxos", instance="witness"}', values: 0+0x60}
      - {series: 'paxos_is_witness{job="paxos", instance="witness"}', values: 1+0x60}
      - {series: 'paxos_last_applied_slot{job="paxos", instance="stuck"}', values: 75000+0x60}
      - {series: 'paxos_is_witness{job="paxos", instance="stuck"}', values: 0+0x60}
    alert_rule_test:
      - eval_time: 10m
        alertname: PaxosNodeBehind
        exp_alerts:
          - exp_labels: {job: paxos, instance: stuck}
            exp_annotations:
              summary: stuck lacks 2.4e+06 slots that are over 2 minutes old
              runbook_url: docs/operate/runbooks.md#a-node-is-behind
  - interval: 15s
    input_series:
      - {series: 'paxos_finding{instance="1", symptom="disk_hung"}', values: 1+0x60}
      - {series: 'paxos_finding{instance="1", symptom="behind"}', values: 0+0x60}
      - {series: 'paxos_finding{instance="2", symptom="disk_short"}', values: 1+0x60}
      - {series: 'paxos_finding{instance="3", symptom="no_leader"}', values: 1+0x60}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing", symptom!=""})
        exp_samples:
          - {labels: '{alertname="PaxosDiskHangs", instance="1"}', value: 1}
          - {labels: '{alertname="PaxosDiskFull", instance="2"}', value: 1}
          - {labels: '{alertname="PaxosFinding", instance="3"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'paxos_link_up{instance="1", peer="2"}', values: 0+0x60}
      - {series: 'paxos_link_up{instance="3", peer="2"}', values: 1+0x60}
      - {series: 'paxos_log_has_space{instance="0.2.0"}', values: 0+0x60}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing", instance!=""})
        exp_samples:
          - {labels: '{alertname="PaxosLinkDown", instance="1"}', value: 1}
          - {labels: '{alertname="PaxosDiskFull", instance="0.2.0"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'paxos_backups{job="late", instance="1"}', values: 1+0x60}
      - {series: 'paxos_backup_lag_seconds{job="late", instance="1"}', values: 0+15x60}
      - {series: 'paxos_backups{job="late", instance="restarted"}', values: 0+0x60}
      - {series: 'paxos_backup_lag_seconds{job="late", instance="restarted"}', values: 0+0x60}
      - {series: 'paxos_backups{job="gone"}', values: 1+0x10 0+0x50}
      - {series: 'paxos_backups{job="gap"}', values: 1+0x60}
      - {series: 'paxos_backup_lag_seconds{job="gap"}', values: 1+0x60}
      - {series: 'paxos_backup_gaps{job="gap"}', values: 1+0x60}
      - {series: 'paxos_backup_failed_bases{job="gap"}', values: 1+0x60}
      - {series: 'paxos_backup_failed_bases{job="bases"}', values: 0+1x60}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname, job) (ALERTS{alertstate="firing", alertname=~"PaxosBackup.*"})
        exp_samples:
          - {labels: '{alertname="PaxosBackupLags", job="late"}', value: 1}
          - {labels: '{alertname="PaxosBackupGone", job="gone"}', value: 1}
          - {labels: '{alertname="PaxosBackupGap", job="gap"}', value: 1}
          - {labels: '{alertname="PaxosBackupBaseFails", job="bases"}', value: 1}
  # Slot 7 was dropped long ago. The node restarts for the drop of slot 9, and once more after it.
  - interval: 1m
    input_series:
      - {series: 'paxos_dropped_command_info{instance="1", slot="7", index="0", identity="http"}', values: 1x70 stale _x8 1x70}
      - {series: 'paxos_dropped_command_info{instance="new", slot="7", index="0", identity="http"}', values: _x80 1x70}
      - {series: 'paxos_dropped_command_info{instance="1", slot="9", index="2", identity="client/*"}', values: _x80 1 1 stale _x4 1x63}
    alert_rule_test:
      - eval_time: 84m
        alertname: PaxosCommandDropped
        exp_alerts:
          - exp_labels: {slot: "9", index: "2", identity: client/*}
            exp_annotations:
              summary: "A command of client/* has failed on every replica: run `drops show 9`"
              runbook_url: docs/operate/runbooks.md#a-command-was-dropped
      - {eval_time: 145m, alertname: PaxosCommandDropped, exp_alerts: []}
  - interval: 15s
    input_series:
      - {series: 'paxos_pending_stuck{job="dead", instance="1"}', values: 1x8}
      - {series: 'paxos_pending_stuck{job="dead", instance="2"}', values: 1x8}
      - {series: 'paxos_pending_stuck{job="resumed", instance="1"}', values: 1 1 0x6}
    promql_expr_test:
      - eval_time: 2m
        expr: count by (job) (ALERTS{alertstate="firing", alertname="PaxosPendingStuck"})
        exp_samples:
          - {labels: '{job="dead"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'paxos_awaits_verdict{instance="retries"}', values: 1 1 stale 0 1 1 1 1 stale 1x4}
      - {series: 'paxos_awaits_verdict{instance="brief"}', values: 1 1 0x12}
    promql_expr_test:
      - eval_time: 2m
        expr: count by (instance) (ALERTS{alertstate="firing", alertname="PaxosAwaitsVerdict"})
        exp_samples:
          - {labels: '{instance="retries"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'paxos_certificate_expiry_timestamp_seconds{instance="new"}', values: 864000+0x60}
      - {series: 'paxos_certificate_warning_timestamp_seconds{instance="new"}', values: 648000+0x60}
      - {series: 'paxos_certificate_expiry_timestamp_seconds{instance="old"}', values: 864000+0x60}
      - {series: 'paxos_certificate_warning_timestamp_seconds{instance="old"}', values: 0+0x60}
      - {series: 'paxos_certificate_expiry_timestamp_seconds{instance="0.4.0"}', values: 864000+0x60}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (instance) (ALERTS{alertname="PaxosCertificateExpires"})
        exp_samples:
          - {labels: '{instance="old"}', value: 1}
          - {labels: '{instance="0.4.0"}', value: 1}
