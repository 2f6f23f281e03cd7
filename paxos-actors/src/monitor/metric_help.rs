//! The `# HELP` lines of the metrics.

use prometheus::Opts;

const HELP: [(&str, &str); 51] = [
    ("paxos_finding", "1 while the node has a finding with this symptom."),
    ("paxos_leader", "The id of the leader; 0 if the node knows none."),
    ("paxos_is_leader", "1 if this node leads."),
    ("paxos_leader_changes_total", "Leader changes, by their reason."),
    ("paxos_reached_weight", "The votes that this node reaches, including its own."),
    ("paxos_needed_weight", "The votes that a quorum needs."),
    ("paxos_suspicion_level", "How much the failure detector suspects each peer."),
    ("paxos_false_suspicions_total", "Suspected leaders that had not failed."),
    ("paxos_active_alarms", "Present alarms, which the log describes."),
    ("paxos_certificate_expiry_timestamp_seconds", "When the certificate of the node expires."),
    ("paxos_certificate_warning_timestamp_seconds", "When the warnings about that expiry begin."),
    ("paxos_last_chosen_slot", "The node knows that all slots up to this one are chosen."),
    ("paxos_last_applied_slot", "The last slot that the state machine has applied."),
    ("paxos_unapplied_slots", "Slots that are chosen and not applied yet."),
    ("paxos_slots_in_flight", "Slots that are proposed and not chosen yet."),
    ("paxos_slots_since_snapshot", "Applied slots that no snapshot covers."),
    ("paxos_snapshot_age_seconds", "Time since the last snapshot or the start."),
    ("paxos_commit_duration_seconds", "Time from the proposal of a batch until it is applied."),
    ("paxos_log_write_duration_seconds", "Time of one write to the log, with its sync."),
    ("paxos_log_has_space", "0 if the disk is full or almost full."),
    ("paxos_queue_bytes", "Bytes that wait in a queue."),
    ("paxos_waiting_requests", "Requests that wait at the gateway."),
    ("paxos_sessions", "Open client sessions."),
    ("paxos_pending_entries", "Scheduled messages and effects: waiting, suspended or dead."),
    ("paxos_pending_bytes", "What they count towards their limit of 256 MiB."),
    ("paxos_pending_longest_wait_seconds", "The age of the oldest effect or due message."),
    ("paxos_pending_stuck", "1 while some of them need an operator."),
    ("paxos_backups", "Continuous backups that have reported within an hour."),
    ("paxos_backup_lag_seconds", "The longest lag of these backups."),
    ("paxos_backup_gaps", "The most gaps in the log of one of these backups."),
    ("paxos_backup_failed_bases", "The most bases that have failed in a row for one backup."),
    ("paxos_link_up", "1 if the link to a peer is connected."),
    ("paxos_link_sent_total", "Messages sent to a peer."),
    ("paxos_link_dropped_total", "Messages for a peer that were dropped."),
    ("paxos_round_trip_seconds", "The round trip to a peer."),
    ("paxos_messages_dropped_total", "Messages that were invalid or met a full queue or disk."),
    ("paxos_refused_total", "Refused connections and requests, by their reason."),
    ("paxos_http_responses_total", "HTTP responses by status."),
    ("paxos_is_witness", "1 if this node stores no state."),
    ("paxos_applied_commands_total", "Commands that this process has applied."),
    ("paxos_commands_total", "Commands that this replica has run, by method and outcome."),
    ("paxos_queries_total", "Queries that this replica has answered, by method and outcome."),
    ("paxos_command_duration_seconds", "Time in the service, for one in 64 commands of a method."),
    ("paxos_query_duration_seconds", "Time in the service, for one in 64 queries of a method."),
    ("paxos_dropped_commands_total", "Commands that the cluster has ever dropped."),
    ("paxos_dropped_command_info", "1 for each of the last 64 dropped commands."),
    ("paxos_awaits_verdict", "1 while the replica waits to learn whether a command is dropped."),
    ("paxos_stuck_call_info", "1 while a hook keeps failing, or a call does not return."),
    ("paxos_idempotency_keys", "Stored idempotency keys."),
    ("paxos_idempotency_key_bytes", "The memory of these keys and their replies."),
    ("paxos_idempotency_key_share_ratio", "How much of its share the largest identity uses."),
];

/// The name of a metric, with its help.
pub(super) fn options_of(name: &str) -> Opts {
    let (_, help) = HELP.iter().find(|(known, _)| *known == name).expect("each metric has a help");
    Opts::new(name, *help)
}
