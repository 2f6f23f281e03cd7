//! The commands of release 24bdc03. Its state and its replies have today's encoding.

use paxos_actors::service::migrated::{StoredPart, convert};
use serde::Deserialize;

use crate::machine::CounterCommand;

pub(crate) fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
    match part {
        StoredPart::Command => convert(bytes, OldCommand::convert),
        _ => Some(bytes.to_vec()),
    }
}

#[derive(Deserialize)]
enum OldCommand {
    Incr { name: String, by: u64 },
    Set { name: String, value: u64, if_value: Option<u64> },
    Padded { name: String, _padding: Vec<u8> },
}

impl OldCommand {
    fn convert(self) -> CounterCommand {
        match self {
            OldCommand::Incr { name, by } => CounterCommand::Incr { name, by },
            OldCommand::Set { name, value, if_value } => {
                CounterCommand::Set { name, value, if_value }
            }
            OldCommand::Padded { name, .. } => CounterCommand::Incr { name, by: 1 },
        }
    }
}
