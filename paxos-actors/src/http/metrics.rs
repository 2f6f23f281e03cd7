//! The figures of a node, in the text format of Prometheus.

use std::sync::atomic::Ordering;
use std::time::SystemTime;

use actix_web::http::StatusCode;
use metrics::{counter, gauge, histogram, with_local_recorder};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusRecorder};
use paxos_core::RoleKind;
use paxos_net::client::LocalNode;
use paxos_net::protocol::NodeReport;
use paxos_net::{HealthFinding, Symptom};
use tokio::time::Instant;

use super::metric_help::describe_all;
use crate::runtime::load::Durations;
use crate::runtime::router::SharedRouter;

/// The upper limits of the buckets of all histograms, in seconds.
const BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// Collects the figures of one node. Most are computed when they are requested.
pub(super) struct Metrics {
    /// Collects the others: durations and HTTP responses.
    recorder: PrometheusRecorder,
    started: Instant,
    router: SharedRouter,
    endpoint: LocalNode,
}

impl Metrics {
    pub(super) fn new(router: SharedRouter, endpoint: LocalNode) -> Self {
        let seconds = Matcher::Suffix("_seconds".to_owned());
        let builder = PrometheusBuilder::new().set_buckets_for_metric(seconds, &BUCKETS);
        let recorder = builder.expect("there are buckets").build_recorder();
        let durations = with_local_recorder(&recorder, || {
            describe_all();
            let commit = histogram!("paxos_commit_duration_seconds");
            let write = histogram!("paxos_log_write_duration_seconds");
            Durations {
                commit: Box::new(move |took| commit.record(took)),
                write: Box::new(move |took| write.record(took)),
            }
        });
        // A node has only one HTTP server.
        router.load.durations.set(durations).ok();
        Metrics { recorder, started: Instant::now(), router, endpoint }
    }

    /// Counts an answer of the HTTP server.
    pub(super) fn count_response(&self, status: StatusCode) {
        with_local_recorder(&self.recorder, || {
            let status = status.as_str().to_owned();
            counter!("paxos_http_responses_total", "status" => status).increment(1);
        });
    }

    /// Adds new durations to the histograms, so that they take no more memory.
    pub(super) fn run_upkeep(&self) {
        self.recorder.handle().run_upkeep();
    }

    /// All figures as text.
    pub(super) fn render(&self, report: &NodeReport, findings: &[HealthFinding]) -> String {
        // With a new recorder, the figures of former peers are not repeated.
        let recorder = PrometheusBuilder::new().build_recorder();
        with_local_recorder(&recorder, || {
            describe_all();
            describe_findings(findings);
            self.describe_cluster(report);
            self.describe_log(report);
            self.describe_keys();
            self.describe_backups();
            self.describe_network(report);
        });
        recorder.handle().render() + &self.recorder.handle().render()
    }

    /// The leader, the quorum, and the failure detector.
    fn describe_cluster(&self, report: &NodeReport) {
        let status = &report.status;
        let leader = status.leader.map_or(0, |ballot| ballot.node.0);
        gauge!("paxos_leader").set(leader as f64);
        gauge!("paxos_is_leader").set(f64::from(leader == report.node.0));
        for (reason, count) in self.router.load.leader_changes() {
            counter!("paxos_leader_changes_total", "reason" => reason).absolute(count);
        }
        gauge!("paxos_reached_weight").set(status.reached_weight as f64);
        gauge!("paxos_needed_weight").set(status.needed_weight as f64);
        for (peer, level) in &status.suspicion {
            let peer = peer.0.to_string();
            gauge!("paxos_suspicion_level", "peer" => peer).set(*level as f64 / 1000.0);
        }
        counter!("paxos_false_suspicions_total").absolute(status.false_suspicions);
        counter!("paxos_alarms_total").absolute(status.alarms);
        gauge!("paxos_active_alarms").set(status.alarms as f64);
        let expiry = report.certificate.expires_s;
        gauge!("paxos_certificate_expiry_timestamp_seconds").set(expiry as f64);
        let days = report.certificate.days_left(SystemTime::now());
        gauge!("paxos_certificate_days_left").set(days as f64);
    }

    /// The log, its queues, the state and the sessions.
    fn describe_log(&self, report: &NodeReport) {
        let status = &report.status;
        let load = &self.router.load;
        let chosen = status.next.0.saturating_sub(1);
        gauge!("paxos_last_chosen_slot").set(chosen as f64);
        counter!("paxos_chosen_slots_total").absolute(chosen);
        let applied = report.next.0.saturating_sub(1);
        gauge!("paxos_last_applied_slot").set(applied as f64);
        counter!("paxos_applied_slots_total").absolute(applied);
        counter!("paxos_applied_commands_total").absolute(load.throughput.lock().commands);
        gauge!("paxos_is_witness").set(f64::from(!report.hosts.contains(&RoleKind::Learner)));
        let lag = status.next.0.saturating_sub(report.next.0);
        gauge!("paxos_unapplied_slots").set(lag as f64);
        let unsaved = report.next.0.saturating_sub(status.snapshot_end.0);
        gauge!("paxos_slots_since_snapshot").set(unsaved as f64);
        let stored = load.snapshot_stored.lock().unwrap_or(self.started);
        gauge!("paxos_snapshot_age_seconds").set(stored.elapsed());
        gauge!("paxos_slots_in_flight").set(status.in_flight as f64);
        for (queue, bytes) in [("log", &load.writing), ("state_machine", &load.applying)] {
            gauge!("paxos_queue_bytes", "queue" => queue).set(bytes.load(Ordering::Relaxed) as f64);
        }
        gauge!("paxos_waiting_requests").set(load.waiting.load(Ordering::Relaxed) as f64);
        gauge!("paxos_sessions").set(load.sessions.load(Ordering::Relaxed) as f64);
        gauge!("paxos_log_has_space").set(f64::from(load.space.load(Ordering::Relaxed) == 0));
    }

    fn describe_backups(&self) {
        let backups = self.router.backups.measured(self.router.clock.now());
        gauge!("paxos_backups").set(backups.len() as f64);
        let lag = backups.iter().map(|(lag, _)| *lag).max();
        gauge!("paxos_backup_lag_seconds").set(lag.unwrap_or_default());
        let gaps = backups.iter().map(|(_, report)| report.gaps).max();
        gauge!("paxos_backup_gaps").set(gaps.unwrap_or_default() as f64);
        let failed = backups.iter().map(|(_, report)| report.failed_bases).max();
        gauge!("paxos_backup_failed_bases").set(failed.unwrap_or_default() as f64);
    }

    fn describe_keys(&self) {
        let usage = self.router.upkeep.status().keys.clone().unwrap_or_default();
        gauge!("paxos_idempotency_keys").set(usage.keys as f64);
        gauge!("paxos_idempotency_key_bytes").set(usage.bytes as f64);
        gauge!("paxos_idempotency_key_share_ratio").set(usage.percent_of_share() as f64 / 100.0);
    }

    /// The links to other nodes, and everything that was refused or dropped.
    fn describe_network(&self, report: &NodeReport) {
        for (peer, link) in &report.links {
            let peer = peer.0.to_string();
            gauge!("paxos_link_up", "peer" => peer.clone()).set(f64::from(link.up));
            counter!("paxos_link_sent_total", "peer" => peer.clone()).absolute(link.sent);
            counter!("paxos_link_dropped_total", "peer" => peer.clone()).absolute(link.dropped);
            if let Some(micros) = link.rtt_us {
                gauge!("paxos_round_trip_seconds", "peer" => peer).set(micros as f64 / 1e6);
            }
        }
        let dropped = report.status.dropped + self.router.load.dropped.load(Ordering::Relaxed);
        counter!("paxos_messages_dropped_total").absolute(dropped);
        let refused = self.endpoint.report();
        for (reason, count) in [
            ("busy", refused.busy),
            ("handshake", refused.handshakes_refused),
            ("role", refused.roles_refused),
            ("undecodable", refused.undecodable),
            ("too_large", refused.too_large + refused.incomplete),
            ("slow_client", refused.slow_clients),
        ] {
            counter!("paxos_refused_total", "reason" => reason).absolute(count);
        }
    }
}

fn describe_findings(findings: &[HealthFinding]) {
    for symptom in Symptom::OF_NODE {
        let is_found = findings.iter().any(|finding| finding.symptom == *symptom);
        gauge!("paxos_finding", "symptom" => symptom.to_string()).set(f64::from(is_found));
    }
}
