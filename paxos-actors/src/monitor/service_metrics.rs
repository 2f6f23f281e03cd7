//! The figures of the service: its calls by method, and its own gauges.

use paxos_core::internal::{ActorGauge, MethodKind};
use prometheus::core::Collector;
use prometheus::{HistogramOpts, HistogramVec, Opts};

use super::metric_help::options_of;
use super::metric_page::MetricPage;
use crate::runtime::router::SharedRouter;

/// The upper limits of the buckets, in seconds. They are few, because each method has them.
const BUCKETS: [f64; 7] = [0.000_001, 0.000_01, 0.000_1, 0.001, 0.01, 0.1, 1.0];

/// Reads only figures that the replica has stored, and so never waits for it.
pub(super) struct ServiceMetrics {
    /// For commands, and for queries.
    durations: [HistogramVec; 2],
    router: SharedRouter,
}

impl ServiceMetrics {
    pub(super) fn new(router: SharedRouter) -> Self {
        let durations =
            ["paxos_command_duration_seconds", "paxos_query_duration_seconds"].map(|name| {
                let options = HistogramOpts::from(options_of(name)).buckets(BUCKETS.to_vec());
                HistogramVec::new(options, &["method"]).expect("the name and the buckets are valid")
            });
        let histograms = durations.clone();
        router.gauges.calls().record_durations(Box::new(move |kind, method, took| {
            histograms[kind as usize].with_label_values(&[method]).observe(took.as_secs_f64());
        }));
        ServiceMetrics { durations, router }
    }

    pub(super) fn describe(&self, page: &mut MetricPage) {
        let gauges = &self.router.gauges;
        let kinds = [
            (MethodKind::Command, "paxos_commands_total"),
            (MethodKind::Query, "paxos_queries_total"),
        ];
        for (kind, name) in kinds {
            for (method, outcome, count) in gauges.calls().counts(kind) {
                let options = options_of(name).const_label("method", method);
                page.add_counter(options.const_label("outcome", outcome.name()), count);
            }
            page.add(self.durations[kind as usize].collect());
        }
        let setup = &self.router.setup;
        let declared = setup.actor.map_or(&[][..], |actor| actor.gauges);
        for (gauge, value) in declared.iter().zip(gauges.of_service()) {
            page.add_gauge(options_of_gauge(setup.service_name, gauge), value);
        }
    }
}

/// A gauge `accounts` of the service `my-bank` is the metric `my_bank_accounts`.
fn options_of_gauge(service: &str, gauge: &ActorGauge) -> Opts {
    let mut prefix = service.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if prefix.starts_with(|c: char| c.is_ascii_digit()) {
        prefix.insert(0, '_');
    }
    let help = gauge.doc.split("\n\n").next().filter(|doc| !doc.is_empty());
    let help = help.unwrap_or("A gauge of the service.").replace('\n', " ");
    Opts::new(format!("{prefix}_{}", gauge.name), help)
}
