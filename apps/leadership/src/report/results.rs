//! The results of one network, and their statistics.

use std::collections::BTreeMap;

use paxos_core::CampaignOrder;

use crate::cluster::outcome::{Outage, TrialOutcome};
use crate::cluster::scenario::Scenario;
use crate::replay::sweep::{Curve, Sweep};
use crate::setup::detector::Family;
use crate::setup::network::NetworkModel;
use crate::setup::policy::Policy;
use crate::statistics::{Estimate, cautious_rate, mean, mean_estimate, millis};

/// The replays and runs of one network.
pub struct NetworkResults<'a> {
    pub network: &'a NetworkModel,
    /// The first curve is that of the adaptive detector.
    pub sweep: Sweep,
    /// Each detector with both orders. The first one is the policy `heartbeat`.
    pub policies: Vec<PolicyResults>,
}

/// The runs of one policy on one network.
pub struct PolicyResults {
    pub policy: Policy,
    /// By scenario and seed.
    pub runs: BTreeMap<(Scenario, u64), TrialOutcome>,
}

impl NetworkResults<'_> {
    /// The policy to which all others are compared.
    pub fn heartbeat(&self) -> &PolicyResults {
        &self.policies[0]
    }

    pub fn policy(&self, family: &Family, order: CampaignOrder) -> Option<&PolicyResults> {
        self.policies
            .iter()
            .find(|runs| runs.policy.detector.family == *family && runs.policy.order == order)
    }

    /// `None` for the oracle.
    pub fn curve(&self, family: &Family) -> Option<&Curve> {
        self.sweep.curves.iter().find(|curve| curve.family() == family)
    }
}

impl PolicyResults {
    /// The runs of a scenario, by seed.
    pub fn of(&self, scenario: Scenario) -> impl Iterator<Item = &TrialOutcome> {
        self.runs.range((scenario, 0)..=(scenario, u64::MAX)).map(|(_, outcome)| outcome)
    }

    /// The outage after each crash, in milliseconds.
    pub fn outages(&self) -> Vec<f64> {
        self.of(Scenario::LeaderCrash).map(outage_ms).collect()
    }

    /// The crashes after which no other node answered within the run.
    pub fn unfinished(&self) -> usize {
        self.of(Scenario::LeaderCrash).filter(|outcome| outcome.outage.is_none()).count()
    }

    /// The mean of each part of the outages that ended, in milliseconds.
    pub fn parts(&self) -> [f64; 5] {
        let outages: Vec<Outage> =
            self.of(Scenario::LeaderCrash).filter_map(|outcome| outcome.outage).collect();
        std::array::from_fn(|part| {
            let sum: f64 = outages.iter().map(|outage| millis(outage.parts()[part])).sum();
            sum / outages.len().max(1) as f64
        })
    }

    /// By how much the outages are longer than those of another policy with the same seeds.
    pub fn outage_against(&self, other: &PolicyResults) -> Estimate {
        let crashes =
            self.runs.iter().filter(|((scenario, _), _)| *scenario == Scenario::LeaderCrash);
        let differences =
            crashes.filter_map(|(key, run)| Some(outage_ms(run) - outage_ms(other.runs.get(key)?)));
        mean_estimate(&differences.collect::<Vec<_>>())
    }

    /// Heartbeats and messages of campaigns per second, in the runs with a crash.
    pub fn election_messages(&self) -> f64 {
        let rate = |run: &TrialOutcome| run.election_messages as f64 / run.watched.as_secs_f64();
        mean(&self.of(Scenario::LeaderCrash).map(rate).collect::<Vec<_>>())
    }

    /// The ended leaderships per hour in the scenarios without a faulty leader, if it has any.
    pub fn needless_changes(&self) -> Option<Estimate> {
        let runs = || self.runs.iter().filter(|((scenario, _), _)| !scenario.has_faulty_leader());
        let counts: Vec<_> = runs().map(|(_, run)| run.false_changes).collect();
        let seconds: f64 = runs().map(|(_, run)| run.watched.as_secs_f64()).sum();
        (!counts.is_empty()).then(|| cautious_rate(&counts, seconds / 3600.0))
    }
}

/// An outage that has not ended counts as long as its run.
fn outage_ms(run: &TrialOutcome) -> f64 {
    millis(run.outage.map_or(run.watched, |outage| outage.total()))
}
