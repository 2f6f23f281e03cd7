//! The measurements of a report: first the replays, then the clusters with the detectors that the
//! replays have tuned.

use std::time::Duration;

use paxos_core::CampaignOrder;
use paxos_virtual::Printed;

use super::results::{NetworkResults, PolicyResults};
use crate::cluster::scenario::Scenario;
use crate::cluster::trial::{Settings, Trial};
use crate::parallel::Jobs;
use crate::replay::sweep::Sweep;
use crate::replay::{advice, synthetic};
use crate::setup::detector::Family;
use crate::setup::network::NetworkModel;
use crate::setup::policy::{ORDERS, Policy};

/// What to measure.
pub struct Plan {
    pub networks: Vec<NetworkModel>,
    /// The first one is [`Family::Adaptive`].
    pub families: Vec<Family>,
    /// The scenarios beside the crash of the leader.
    pub scenarios: Vec<Scenario>,
    /// The number of crashes for each policy and network.
    pub seeds: u64,
    /// The length of the trace of each network.
    pub length: Duration,
    pub settings: Settings,
}

/// The results of a plan.
pub struct Study<'a> {
    pub plan: &'a Plan,
    pub networks: Vec<NetworkResults<'a>>,
    /// Each violated guarantee, with the command that repeats its run.
    pub violations: Vec<String>,
}

impl Plan {
    /// The number of runs in each of [`Plan::scenarios`].
    pub fn scenario_seeds(&self) -> u64 {
        self.seeds.div_ceil(8)
    }

    /// The scenarios of a policy that have a run with this seed. Random campaigns meet the further
    /// scenarios only with the default detector.
    fn scenarios_of(&self, policy: &Policy, seed: u64) -> impl Iterator<Item = Scenario> {
        let has_all = policy.order == CampaignOrder::Ranked || policy.is_heartbeat();
        let is_run = has_all && seed < self.scenario_seeds();
        [Scenario::LeaderCrash]
            .into_iter()
            .chain(self.scenarios.iter().copied().filter(move |_| is_run))
    }
}

impl<'a> Study<'a> {
    pub fn run(plan: &'a Plan, jobs: Jobs) -> anyhow::Result<Self> {
        let networks = plan.networks.iter().map(|network| replay(plan, network, jobs));
        let mut networks: Vec<NetworkResults<'a>> = networks.collect::<Result<_, _>>()?;

        // Ordered by seed, and with the first seeds spread out, because these have more scenarios.
        // So the remaining time can be estimated.
        let mut trials = Vec::new();
        let mut places = Vec::new();
        let mut seeds: Vec<_> = (0..plan.seeds).collect();
        seeds.sort_by_key(|seed| seed % plan.scenario_seeds());
        for seed in seeds {
            for (number, NetworkResults { network, policies, .. }) in networks.iter().enumerate() {
                for (place, PolicyResults { policy, .. }) in policies.iter().enumerate() {
                    for scenario in plan.scenarios_of(policy, seed) {
                        trials.push(Trial {
                            policy: policy.clone(),
                            network,
                            settings: plan.settings,
                            scenario,
                            seed,
                        });
                        places.push((number, place));
                    }
                }
            }
        }
        let results = jobs.map("runs", &trials, |trial| trial.run(Printed::Nothing));
        let mut violations = Vec::new();
        for ((trial, result), (number, place)) in trials.iter().zip(results).zip(places) {
            let runs = &mut networks[number].policies[place].runs;
            match result {
                Ok(outcome) => drop(runs.insert((trial.scenario, trial.seed), outcome)),
                Err(how) => violations.push(trial.violation(&how)),
            }
        }
        Ok(Study { plan, networks, violations })
    }
}

/// The sweep of a network, and its policies without runs.
fn replay<'a>(
    plan: &Plan,
    network: &'a NetworkModel,
    jobs: Jobs,
) -> anyhow::Result<NetworkResults<'a>> {
    let trace = synthetic::of_network(network, plan.length)?;
    let sweep = Sweep::of(&plan.families, &trace, jobs, &format!("replays of {}", network.name));
    let policies = plan.families.iter().flat_map(|family| {
        let curve = sweep.curves.iter().find(|curve| curve.family() == family);
        ORDERS.map(|order| {
            let oracle = || Policy::new(family.tuned(0.0, trace.interval), order);
            let policy = curve.map_or_else(oracle, |curve| advice::policy(&curve.matched, order));
            PolicyResults { policy, runs: Default::default() }
        })
    });
    Ok(NetworkResults { network, policies: policies.collect(), sweep })
}
