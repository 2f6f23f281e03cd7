//! `--policy`: how the nodes that a command starts detect and replace a failed leader.

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use paxos_actors::node::bootstrap::Preset;
use paxos_core::ElectionPolicy;

/// The election policy of the nodes that a command starts.
#[derive(Args, Clone, Debug, Default)]
pub struct PolicyOptions {
    /// How nodes detect a failed leader [default: heartbeat-ranked]
    #[arg(long, value_name = "POLICY", value_parser = policy_parser(ElectionPolicy::built_in()))]
    policy: Option<ElectionPolicy>,
}

/// A parser that accepts the names of these policies.
pub fn policy_parser(
    policies: impl IntoIterator<Item = ElectionPolicy>,
) -> impl TypedValueParser<Value = ElectionPolicy> {
    let possible =
        |policy: ElectionPolicy| PossibleValue::new(policy.full_name()).alias(policy.name());
    PossibleValuesParser::new(policies.into_iter().map(possible)).map(move |name| {
        let is_named = |policy: &ElectionPolicy| possible(*policy).matches(&name, false);
        ElectionPolicy::ALL.into_iter().find(is_named).expect("clap accepts only these names")
    })
}

impl PolicyOptions {
    /// Whether `--policy` is given.
    pub fn is_given(&self) -> bool {
        self.policy.is_some()
    }

    /// The default settings of a new cluster, with this policy.
    pub fn preset(&self) -> Preset {
        let mut preset = Preset::default();
        preset.election.policy = self.policy.unwrap_or(preset.election.policy);
        preset
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn policy(line: &str) -> Option<ElectionPolicy> {
        let command = PolicyOptions::augment_args(Command::new("x").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).ok()?;
        Some(PolicyOptions::from_arg_matches(&matches).ok()?.preset().election.policy)
    }

    #[test]
    fn a_new_cluster_campaigns_in_the_order_of_rank() {
        assert_eq!(PolicyOptions::default().preset().election.policy, ElectionPolicy::Fixed);
    }

    #[test]
    fn both_names_select_a_policy_in_a_flag_and_in_a_file() {
        for wanted in ElectionPolicy::built_in() {
            for name in [wanted.full_name(), wanted.name()] {
                assert_eq!(policy(&format!("--policy {name}")), Some(wanted));
                assert_eq!(serde_json::from_value(name.into()).ok(), Some(wanted));
            }
            assert_eq!(serde_json::to_value(wanted).unwrap(), wanted.name());
        }
    }
}
