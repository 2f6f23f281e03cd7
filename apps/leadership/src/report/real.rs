//! Compares virtual time with real processes. Those need root, so their failovers are recorded in
//! `real-processes.csv`, which `tests/bench/regions/run --laboratory` writes.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::Membership;
use serde::Deserialize;

use super::study::Study;
use crate::cluster::outcome::TrialOutcome;
use crate::cluster::scenario::Scenario;
use crate::setup::detector::Family;
use crate::setup::network::NetworkModel;
use crate::setup::policy::ORDERS;
use crate::statistics::{Estimate, difference_of_means, mean, millis};

const RECORDED: &str = include_str!("../../real-processes.csv");

/// A recorded failover. Both times count from the fault.
#[derive(Deserialize)]
struct Failover {
    network: String,
    campaigns: String,
    suspected_ms: f64,
    elected_ms: f64,
}

/// A mean time of real processes, and the same in virtual time.
pub struct RealComparison {
    /// The network, the order of campaigns, and the event.
    pub subject: [String; 3],
    pub real_ms: f64,
    pub virtual_ms: f64,
    /// Real minus virtual.
    pub difference: Estimate,
}

/// The conditions of the recording.
pub fn method() -> &'static str {
    RECORDED.lines().next().unwrap_or_default().trim_start_matches("# ")
}

/// The comparisons for those networks of a study that were recorded.
pub fn compare(study: &Study<'_>) -> csv::Result<Vec<RealComparison>> {
    let mut reader = csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(RECORDED.as_bytes());
    let mut recorded = BTreeMap::<_, Vec<Failover>>::new();
    for failover in reader.deserialize() {
        let failover: Failover = failover?;
        let key = (failover.network.clone(), failover.campaigns.clone());
        recorded.entry(key).or_default().push(failover);
    }
    let has_default_lease =
        Duration::from_millis(study.plan.settings.lease_ms) == Membership::LEASE;
    let mut comparisons = Vec::new();
    for (results, order) in
        study.networks.iter().flat_map(|results| ORDERS.map(|order| (results, order)))
    {
        let NetworkModel { name, links, .. } = results.network;
        if has_default_lease
            && NetworkModel::preset(name, 3).is_some_and(|preset| preset.links == *links)
            && let Some(failovers) = recorded.get(&(name.clone(), order.to_string()))
            && let Some(runs) = results.policy(&Family::Adaptive, order)
        {
            for (event, of_failover, of_run) in EVENTS {
                let real: Vec<_> = failovers.iter().map(of_failover).collect();
                let times = runs.of(Scenario::LeaderCrash).filter_map(of_run);
                let simulated: Vec<_> = times.map(millis).collect();
                comparisons.push(RealComparison {
                    subject: [name.clone(), order.to_string(), event.to_owned()],
                    real_ms: mean(&real),
                    virtual_ms: mean(&simulated),
                    difference: difference_of_means(&real, &simulated),
                });
            }
        }
    }
    Ok(comparisons)
}

/// The name of an event, and its time in a recorded failover and in a run.
type Event = (&'static str, fn(&Failover) -> f64, fn(&TrialOutcome) -> Option<Duration>);

const EVENTS: [Event; 2] = [
    ("first suspicion", |failover| failover.suspected_ms, |run| run.detected),
    ("election", |failover| failover.elected_ms, |run| run.replaced),
];
