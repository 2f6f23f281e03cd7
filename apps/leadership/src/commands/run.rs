//! The command `run`.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use paxos_app::exit::{Exit, Fault};
use paxos_app::internal::one_of;
use paxos_core::CampaignOrder;
use paxos_core::CampaignOrder::{Random, Ranked};
use paxos_virtual::Printed;

use crate::cluster::scenario::Scenario;
use crate::cluster::trial::{Settings, Trial};
use crate::replay::synthetic;
use crate::setup::detector::Family;
use crate::setup::network_options::NetworkOptions;
use crate::setup::policy::{ORDERS, Policy};

/// The policies of cluster files that are not named after their detector, with detector and order.
pub const POLICY_NAMES: [(&str, &str, CampaignOrder); 2] =
    [("heartbeat", "adaptive", Random), ("external", "oracle", Ranked)];

/// The same for their full names. A detector that a program adds takes precedence over these.
const FULL_NAMES: [(&str, &str, CampaignOrder); 3] = [
    ("heartbeat-random", "adaptive", Random),
    ("heartbeat-ranked", "adaptive", Ranked),
    ("phi-ranked", "phi", Ranked),
];

const EXAMPLES: &str = "\
Examples:
  leadership run leader-crash heartbeat-random 7
  leadership run loss phi 0 --suspect-after-ms 100
  leadership run short-pauses chen 3 --campaigns random --network three-regions";

/// Print every event of one run
///
/// Each line has the time in milliseconds, the node or client, and the event. The last lines show
/// the result.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct RunTrial {
    /// The fault scenario
    #[arg(value_enum)]
    scenario: Scenario,
    /// The detector: adaptive, fixed, phi, chen, oracle (also: external), or one that this program
    /// adds; or a policy: heartbeat-random, heartbeat-ranked, phi-ranked
    policy: String,
    /// The seed for network, faults and load
    seed: u64,
    /// The order of campaigns [default: ranked]
    #[arg(long, value_name = "ORDER")]
    #[arg(value_parser = one_of(ORDERS.map(|order| (order, order.name(), "")).into()))]
    campaigns: Option<CampaignOrder>,
    /// The silence after which a leader is suspected, in milliseconds: 63 to 20000
    #[arg(long, value_name = "MS", default_value_t = 250)]
    #[arg(value_parser = clap::value_parser!(u64).range(63..=20_000))]
    suspect_after_ms: u64,
    /// The parameter of a detector that this program adds
    #[arg(long, value_name = "VALUE")]
    parameter: Option<f64>,
    /// Print every datagram too
    #[arg(long)]
    datagrams: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    network: NetworkOptions,
}

impl RunTrial {
    pub fn run(&self, families: &[Family]) -> anyhow::Result<Exit> {
        let RunTrial { settings, scenario, seed, .. } = *self;
        let mut policy = self.policy(families)?;
        let network = &self.network.one()?;
        // As in `compare`, these policies have fixed timers on the plain network.
        let is_policy = self.policy != Family::Adaptive.name();
        if is_policy && policy.detector.family == Family::Adaptive && network.is_plain() {
            policy.detector.family = Family::Fixed;
        }
        let printed = if self.datagrams { Printed::Datagrams } else { Printed::Events };
        match (Trial { policy, network, settings, scenario, seed }).run(printed) {
            Ok(outcome) => {
                writeln!(std::io::stdout(), "{outcome:#?}")?;
                Ok(Exit::Done)
            }
            Err(how) => {
                writeln!(std::io::stdout(), "violation: {how}")?;
                Ok(Exit::CheckFailed)
            }
        }
    }

    fn policy(&self, families: &[Family]) -> Result<Policy, Fault> {
        let is_detector = families.iter().any(|family| family.name() == self.policy);
        let mut names = POLICY_NAMES.into_iter().chain(FULL_NAMES);
        let known = names.find(|(name, ..)| *name == self.policy && !is_detector);
        let (_, detector, order) = known.unwrap_or(("", &self.policy, Ranked));
        let family = super::family(detector, families)?;
        let interval = synthetic::interval();
        let values = family.values(interval, Duration::ZERO);
        let value = match (family.is_own(), self.parameter) {
            (false, None) => self.suspect_after_ms as f64,
            (false, Some(_)) => {
                return Err(Fault::usage(format!(
                    "the parameter of {family} is --suspect-after-ms"
                )));
            }
            (true, Some(value)) if values.contains(&value) => value,
            (true, _) => {
                let (low, high) = values.into_inner();
                return Err(Fault::usage(format!(
                    "{family} needs a --parameter from {low} to {high}"
                )));
            }
        };
        let mut policy =
            Policy::new(family.tuned(value, interval), self.campaigns.unwrap_or(order));
        if family.is_own() {
            policy.suspect_after = Duration::from_millis(self.suspect_after_ms);
        }
        Ok(policy)
    }
}
