//! The option that selects the guarantee of a read.

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use paxos_core::{ReadLevel, Slot};
use paxos_net::Client;

use crate::cli::exit::Fault;

/// The guarantee that a read asks for.
#[derive(Args, Clone, Copy, Debug, Default)]
#[command(next_help_heading = "Reading")]
pub struct ReadOption {
    /// The guarantee of the read
    #[arg(long = "read", value_name = "LEVEL", value_parser = read_level())]
    #[arg(default_value = "linearizable")]
    level: ReadLevel,

    /// With --read stale: the answer must include this slot, which an earlier answer reported
    #[arg(long, value_name = "SLOT", default_value_t = 0, hide_default_value = true)]
    at_least: u64,
}

/// A parser that accepts the names of these values: value, name, and text for `--help` or "".
pub fn one_of<T: Copy + Send + Sync + 'static>(
    values: Vec<(T, &'static str, &'static str)>,
) -> impl TypedValueParser<Value = T> {
    let possible = values.iter().map(|(_, name, help)| {
        if help.is_empty() {
            PossibleValue::new(*name)
        } else {
            PossibleValue::new(*name).help(*help)
        }
    });
    PossibleValuesParser::new(possible.collect::<Vec<_>>()).map(move |chosen| {
        let named = values.iter().find(|(_, name, _)| *name == chosen);
        named.expect("clap accepts only these names").0
    })
}

/// Parses a read level.
pub fn read_level() -> impl TypedValueParser<Value = ReadLevel> {
    let help = |level| match level {
        ReadLevel::Linearizable => {
            "Returns every command acknowledged before the read; a quorum confirms the leader"
        }
        ReadLevel::Lease => {
            "The same without a quorum round, while the leader holds a lease; not safe if clocks \
             drift by more than 5 %, or if virtual machines are paused together with their clock"
        }
        ReadLevel::Stale => {
            "Any replica answers immediately, even without a leader; may be old and reports its age"
        }
    };
    one_of(ReadLevel::ALL.map(|level| (level, level.name(), help(level))).into())
}

impl ReadOption {
    /// The level to request from a client, which then returns no state older than `--at-least`.
    ///
    /// # Errors
    /// If `--at-least` is given without `--read stale`.
    pub fn apply_to(self, client: &Client) -> Result<ReadLevel, Fault> {
        if self.at_least > 0 && self.level != ReadLevel::Stale {
            return Err(Fault::usage("--at-least requires --read stale"));
        }
        client.read_from(self.first_unneeded());
        Ok(self.level)
    }

    /// The first slot that `--at-least` does not ask for.
    pub fn first_unneeded(self) -> Slot {
        Slot(self.at_least).next()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use paxos_net::ReadSource;

    use super::*;

    #[derive(Parser)]
    struct ReadLine {
        #[command(flatten)]
        read: ReadOption,
    }

    #[test]
    fn reads_are_linearizable_by_default() {
        let read = |line: &[&str]| {
            let line = ["x"].iter().chain(line);
            ReadLine::try_parse_from(line).map(|line| (line.read.level, line.read.at_least))
        };
        assert_eq!(read(&[]).unwrap(), (ReadLevel::Linearizable, 0));
        assert_eq!(read(&["--read", "lease"]).unwrap(), (ReadLevel::Lease, 0));
        let stale = ["--read", "stale", "--at-least", "7"];
        assert_eq!(read(&stale).unwrap(), (ReadLevel::Stale, 7));
        assert!(read(&["--read", "fresh"]).is_err());
    }

    #[test]
    fn the_source_of_a_read_has_the_documented_fields() {
        let json = |level, behind_ms| {
            crate::cli::output::json(&ReadSource { level, next: Slot(10), behind_ms }).unwrap()
        };
        assert_eq!(json(ReadLevel::Lease, None), r#"{"v":1,"read":"lease","slot":9}"#);
        let stale = json(ReadLevel::Stale, Some(30));
        assert_eq!(stale, r#"{"v":1,"read":"stale","slot":9,"behind_ms":30}"#);
    }
}
