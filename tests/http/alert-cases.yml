# For `promtool test rules`. Node 1 leads, and applies 5,000 slots per second.
rule_files: [../../apps/monitoring/alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'paxos_applied_slots_total{job="paxos", instance="1"}', values: 75000+75000x60}
      - {series: 'paxos_applied_slots_total{job="paxos", instance="read earlier"}', values: 5000+75000x60}
      - {series: 'paxos_applied_slots_total{job="paxos", instance="witness"}', values: 0+0x60}
      - {series: 'paxos_is_witness{job="paxos", instance="witness"}', values: 1+0x60}
      - {series: 'paxos_applied_slots_total{job="paxos", instance="stuck"}', values: 75000+0x60}
      - {series: 'paxos_is_witness{job="paxos", instance="stuck"}', values: 0+0x60}
    alert_rule_test:
      - eval_time: 10m
        alertname: PaxosNodeBehind
        exp_alerts:
          - exp_labels: {job: paxos, instance: stuck}
            exp_annotations: {summary: stuck lacks 2.4e+06 slots that are over 2 minutes old}
