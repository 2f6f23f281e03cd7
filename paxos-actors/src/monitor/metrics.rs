//! The figures of a node, in the text format of Prometheus.

use std::time::Duration;

use paxos_core::RoleKind;
use paxos_net::internal::{LocalNode, Validity};
use paxos_net::{HealthFinding, NodeStatus, Symptom};
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts, IntCounterVec};
use tokio::time::Instant;

use super::metric_help::options_of;
use super::metric_page::MetricPage;
use super::service_metrics::ServiceMetrics;
use crate::log::DiskSpace;
use crate::runtime::backups;
use crate::runtime::gauges::Histograms;
use crate::runtime::router::SharedRouter;
use crate::runtime::stuck_call::StuckCall;

/// The upper limits of the buckets of all histograms, in seconds.
const BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// Collects the figures of one node. Most are computed when they are requested.
pub(super) struct Metrics {
    commits: Histogram,
    writes: Histogram,
    responses: IntCounterVec,
    service: ServiceMetrics,
    started: Instant,
    router: SharedRouter,
    endpoint: LocalNode,
}

impl Metrics {
    pub(super) fn new(router: SharedRouter, endpoint: LocalNode) -> Self {
        let commits = histogram("paxos_commit_duration_seconds");
        let writes = histogram("paxos_log_write_duration_seconds");
        let responses = IntCounterVec::new(options_of("paxos_http_responses_total"), &["status"])
            .expect("the names are valid");
        router.gauges.set_histograms(Histograms {
            commit: Box::new(recorder(commits.clone())),
            write: Box::new(recorder(writes.clone())),
        });
        let service = ServiceMetrics::new(router.clone());
        Metrics { commits, writes, responses, service, started: Instant::now(), router, endpoint }
    }

    /// Counts an answer of the HTTP server.
    pub(super) fn count_response(&self, status: &str) {
        self.responses.with_label_values(&[status]).inc();
    }

    /// All figures as text.
    pub(super) fn render(&self, report: &NodeStatus) -> String {
        let mut page = MetricPage::default();
        describe_findings(&mut page, &HealthFinding::of_node(report));
        describe_drops(&mut page, report);
        if let Some(call) = self.router.upkeep.stuck_call() {
            describe_stuck_call(&mut page, &call);
        }
        self.describe_cluster(&mut page, report);
        self.describe_log(&mut page, report);
        describe_keys(&mut page, report);
        describe_pending(&mut page, report);
        describe_backups(&mut page, report);
        self.describe_network(&mut page, report);
        page.add(self.commits.collect());
        page.add(self.writes.collect());
        page.add(self.responses.collect());
        self.service.describe(&mut page);
        page.render()
    }

    /// The leader, the quorum, and the failure detector.
    fn describe_cluster(&self, page: &mut MetricPage, report: &NodeStatus) {
        let status = &report.status;
        let leader = status.leader.map_or(0, |ballot| ballot.node.0);
        page.gauge("paxos_leader", leader as f64);
        page.gauge("paxos_is_leader", f64::from(leader == report.node.0));
        for (reason, count) in self.router.gauges.leader_changes() {
            page.labelled_counter("paxos_leader_changes_total", "reason", reason, count);
        }
        page.gauge("paxos_reached_weight", status.reached_weight as f64);
        page.gauge("paxos_needed_weight", status.needed_weight as f64);
        for (peer, level) in &status.suspicion {
            let peer = peer.0.to_string();
            page.labelled_gauge("paxos_suspicion_level", "peer", &peer, *level as f64 / 1000.0);
        }
        page.counter("paxos_false_suspicions_total", status.false_suspicions);
        page.gauge("paxos_active_alarms", status.alarms as f64);
        let expiry = report.certificate.expires_s;
        page.gauge("paxos_certificate_expiry_timestamp_seconds", expiry as f64);
        if let Some(from) = report.validities.iter().copied().map(Validity::warns_from_s).min() {
            page.gauge("paxos_certificate_warning_timestamp_seconds", from as f64);
        }
    }

    /// The log, its queues, the state and the sessions.
    fn describe_log(&self, page: &mut MetricPage, report: &NodeStatus) {
        let status = &report.status;
        let gauges = &self.router.gauges;
        let backpressure = &self.router.backpressure;
        let chosen = status.next.0.saturating_sub(1);
        page.gauge("paxos_last_chosen_slot", chosen as f64);
        let applied = report.next.0.saturating_sub(1);
        page.gauge("paxos_last_applied_slot", applied as f64);
        page.counter("paxos_applied_commands_total", gauges.commands());
        page.gauge("paxos_is_witness", f64::from(!report.hosts.contains(&RoleKind::Learner)));
        let lag = status.next.0.saturating_sub(report.next.0);
        page.gauge("paxos_unapplied_slots", lag as f64);
        let unsaved = report.next.0.saturating_sub(status.snapshot_end.0);
        page.gauge("paxos_slots_since_snapshot", unsaved as f64);
        let committed = self.router.exports.borrow().committed_at;
        let stored = self.router.snapshots.stored_at().max(committed).unwrap_or(self.started);
        page.gauge("paxos_snapshot_age_seconds", stored.elapsed().as_secs_f64());
        page.gauge("paxos_slots_in_flight", status.in_flight as f64);
        let queues =
            [("log", backpressure.log_queue()), ("state_machine", backpressure.apply_queue())];
        for (name, queue) in queues {
            page.labelled_gauge("paxos_queue_bytes", "queue", name, queue.bytes() as f64);
        }
        page.gauge("paxos_waiting_requests", gauges.waiting_requests() as f64);
        page.gauge("paxos_sessions", gauges.sessions() as f64);
        page.gauge("paxos_log_has_space", f64::from(backpressure.log_space() == DiskSpace::Enough));
    }

    /// The links to other nodes, and everything that was refused or dropped.
    fn describe_network(&self, page: &mut MetricPage, report: &NodeStatus) {
        for (peer, link) in &report.links {
            let peer = peer.0.to_string();
            page.labelled_gauge("paxos_link_up", "peer", &peer, f64::from(link.up));
            page.labelled_counter("paxos_link_sent_total", "peer", &peer, link.sent);
            page.labelled_counter("paxos_link_dropped_total", "peer", &peer, link.dropped);
            if let Some(micros) = link.rtt_us {
                page.labelled_gauge("paxos_round_trip_seconds", "peer", &peer, micros as f64 / 1e6);
            }
        }
        let dropped = report.status.dropped + self.router.gauges.dropped();
        page.counter("paxos_messages_dropped_total", dropped);
        let refused = self.endpoint.report();
        for (reason, count) in [
            ("busy", refused.busy),
            ("handshake", refused.handshakes_refused),
            ("role", refused.roles_refused),
            ("undecodable", refused.undecodable),
            ("too_large", refused.too_large + refused.incomplete),
            ("slow_client", refused.slow_clients),
        ] {
            page.labelled_counter("paxos_refused_total", "reason", reason, count);
        }
    }
}

fn describe_findings(page: &mut MetricPage, findings: &[HealthFinding]) {
    for symptom in Symptom::OF_NODE {
        let is_found = findings.iter().any(|finding| finding.symptom == *symptom);
        page.labelled_gauge("paxos_finding", "symptom", &symptom.to_string(), f64::from(is_found));
    }
}

fn describe_backups(page: &mut MetricPage, status: &NodeStatus) {
    let backups = backups::measured(&status.backups);
    page.gauge("paxos_backups", backups.len() as f64);
    let lag = backups.iter().map(|(lag, _)| *lag).max();
    page.gauge("paxos_backup_lag_seconds", lag.unwrap_or_default().as_secs_f64());
    let gaps = backups.iter().map(|(_, report)| report.gaps).max();
    page.gauge("paxos_backup_gaps", gaps.unwrap_or_default() as f64);
    let failed = backups.iter().map(|(_, report)| report.failed_bases).max();
    page.gauge("paxos_backup_failed_bases", failed.unwrap_or_default() as f64);
}

fn describe_keys(page: &mut MetricPage, status: &NodeStatus) {
    let usage = status.keys.clone().unwrap_or_default();
    page.gauge("paxos_idempotency_keys", usage.keys as f64);
    page.gauge("paxos_idempotency_key_bytes", usage.bytes as f64);
    page.gauge("paxos_idempotency_key_share_ratio", usage.percent_of_share() as f64 / 100.0);
}

fn describe_pending(page: &mut MetricPage, status: &NodeStatus) {
    let pending = status.facts.pending.unwrap_or_default();
    for (kind, count) in [
        ("message", pending.messages),
        ("effect", pending.effects),
        ("suspended", pending.suspended),
        ("dead", pending.dead),
    ] {
        page.labelled_gauge("paxos_pending_entries", "kind", kind, count as f64);
    }
    page.gauge("paxos_pending_bytes", pending.bytes as f64);
    page.gauge("paxos_pending_longest_wait_seconds", pending.longest_wait_s as f64);
    page.gauge("paxos_pending_stuck", f64::from(!pending.problems().is_empty()));
}

/// The count is replicated, so it outlives the restarts that precede each drop.
fn describe_drops(page: &mut MetricPage, details: &NodeStatus) {
    let waits = details.findings.iter().any(|finding| finding.symptom == Symptom::AwaitsVerdict);
    page.gauge("paxos_awaits_verdict", f64::from(waits));
    page.counter("paxos_dropped_commands_total", details.drops.count);
    for command in &details.drops.recent {
        let labels = [
            ("slot", command.slot.0.to_string()),
            ("index", command.index.to_string()),
            ("identity", command.identity.clone()),
        ];
        page.info("paxos_dropped_command_info", &labels);
    }
}

/// Prometheus treats an empty label as a missing one.
fn describe_stuck_call(page: &mut MetricPage, call: &StuckCall) {
    let labels = [
        ("symptom", call.symptom.to_string()),
        ("slot", call.slot.map(|slot| slot.0.to_string()).unwrap_or_default()),
        ("hook", call.hook.clone().unwrap_or_default()),
        ("index", call.index.map(|index| index.to_string()).unwrap_or_default()),
        ("remedy", call.remedy().to_owned()),
    ];
    page.info("paxos_stuck_call_info", &labels);
}

fn histogram(name: &str) -> Histogram {
    let options = HistogramOpts::from(options_of(name)).buckets(BUCKETS.to_vec());
    Histogram::with_opts(options).expect("the name and the buckets are valid")
}

fn recorder(histogram: Histogram) -> impl Fn(Duration) {
    move |took| histogram.observe(took.as_secs_f64())
}
