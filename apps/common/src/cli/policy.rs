//! `--policy`: how the nodes that a command starts detect and replace a failed leader.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use paxos_actors::Preset;
use paxos_core::ElectionPolicy;

/// Names of policies in release 24bdc03. The help does not show them.
const OLD_NAMES: [(&str, ElectionPolicy); 2] =
    [("failure-detector", ElectionPolicy::Phi), ("oracle", ElectionPolicy::External)];

/// The election policy of the nodes that a command starts.
#[derive(Clone, Debug, Default)]
pub struct PolicyOptions {
    policy: Option<ElectionPolicy>,
}

/// A parser that accepts the names of these policies.
pub fn policy_parser(
    policies: impl IntoIterator<Item = ElectionPolicy>,
) -> impl TypedValueParser<Value = ElectionPolicy> {
    let possible = |policy: ElectionPolicy| {
        let old = OLD_NAMES.into_iter().filter(|(_, named)| *named == policy);
        PossibleValue::new(policy.full_name())
            .alias(policy.name())
            .aliases(old.map(|(name, _)| name))
    };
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

/// The flags as given. The derive of clap cannot make one flag depend on the value of another.
#[derive(Args)]
struct Flags {
    /// How nodes detect a failed leader [default: heartbeat-ranked]
    #[arg(long, value_name = "POLICY", value_parser = policy_parser(ElectionPolicy::built_in()))]
    policy: Option<ElectionPolicy>,

    /// The detector of `--policy failure-detector`, as in release 24bdc03.
    #[arg(long, hide = true)]
    #[arg(value_parser = policy_parser([ElectionPolicy::Phi, ElectionPolicy::Fixed]))]
    detector: Option<ElectionPolicy>,
}

impl Args for PolicyOptions {
    fn group_id() -> Option<clap::Id> {
        Flags::group_id()
    }

    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}

impl FromArgMatches for PolicyOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Flags { policy, detector } = Flags::from_arg_matches(matches)?;
        let mut names = matches.get_raw("policy").into_iter().flatten();
        if detector.is_some() && !names.any(|name| name == "failure-detector") {
            let text = "--detector needs --policy failure-detector\n";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
        }
        Ok(PolicyOptions { policy: detector.or(policy) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.policy = Self::from_arg_matches(matches)?.policy.or(self.policy);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_detector_selects_the_policy_of_the_same_name() {
        assert_eq!(policy("--policy failure-detector"), Some(ElectionPolicy::Phi));
        for line in ["--policy fixed", "--policy failure-detector --detector fixed"] {
            assert_eq!(policy(line), Some(ElectionPolicy::Fixed), "{line}");
        }
        for line in ["--detector fixed", "--policy heartbeat --detector phi", "--policy oracle"] {
            assert_eq!(policy(line), None, "{line}");
        }
    }
}
