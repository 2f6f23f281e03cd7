//! One answer to a request for the metrics. It starts empty, so it omits former peers.

use std::collections::BTreeMap;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounter, Opts, TextEncoder};

use super::metric_help::options_of;

/// The samples of each metric, by its name.
#[derive(Default)]
pub(super) struct MetricPage(BTreeMap<String, MetricFamily>);

impl MetricPage {
    pub(super) fn gauge(&mut self, name: &str, value: f64) {
        self.add_gauge(options_of(name), value);
    }

    pub(super) fn labelled_gauge(&mut self, name: &str, label: &str, text: &str, value: f64) {
        self.add_gauge(options_of(name).const_label(label, text), value);
    }

    /// A sample that has its content in its labels.
    pub(super) fn info(&mut self, name: &str, labels: &[(&str, String)]) {
        let labels = labels.iter().map(|(label, text)| ((*label).to_owned(), text.clone()));
        self.add_gauge(options_of(name).const_labels(labels.collect()), 1.0);
    }

    pub(super) fn counter(&mut self, name: &str, value: u64) {
        self.add_counter(options_of(name), value);
    }

    pub(super) fn labelled_counter(&mut self, name: &str, label: &str, text: &str, value: u64) {
        self.add_counter(options_of(name).const_label(label, text), value);
    }

    pub(super) fn add(&mut self, families: Vec<MetricFamily>) {
        for mut family in families {
            if let Some(known) = self.0.get_mut(family.name()) {
                known.mut_metric().append(family.mut_metric());
            } else if !family.get_metric().is_empty() {
                self.0.insert(family.name().to_owned(), family);
            }
        }
    }

    pub(super) fn render(self) -> String {
        let families: Vec<_> = self.0.into_values().collect();
        TextEncoder::new().encode_to_string(&families).expect("each metric has a name and a sample")
    }

    pub(super) fn add_gauge(&mut self, options: Opts, value: f64) {
        let gauge = Gauge::with_opts(options).expect("the names are valid");
        gauge.set(value);
        self.add(gauge.collect());
    }

    pub(super) fn add_counter(&mut self, options: Opts, value: u64) {
        let counter = IntCounter::with_opts(options).expect("the names are valid");
        counter.inc_by(value);
        self.add(counter.collect());
    }
}
