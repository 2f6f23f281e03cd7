//! The commands and replies of release 24bdc03. Its state has today's encoding.

use paxos_actors::service::migrated::{StoredPart, convert};
use serde::Deserialize;

use crate::machine::{ChatCommand, ChatError, MessageIds};
use crate::message::Line;

pub(crate) fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
    match part {
        StoredPart::Command => {
            convert(bytes, |OldCommand::Say { room, lines }| ChatCommand::Say { room, lines })
        }
        StoredPart::Reply => {
            convert(bytes, |reply: Result<MessageIds, _>| reply.map_err(OldError::convert))
        }
        _ => Some(bytes.to_vec()),
    }
}

#[derive(Deserialize)]
enum OldCommand {
    Say { room: String, lines: Vec<Line> },
}

#[derive(Deserialize)]
enum OldError {
    Name(OldNameError),
    Text(OldTextError),
    Count { count: u64 },
    TooMany,
}

#[derive(Deserialize)]
enum OldNameError {
    Length { bytes: u64 },
    Blank,
}

#[derive(Deserialize)]
enum OldTextError {
    Length { bytes: u64 },
}

impl OldError {
    fn convert(self) -> ChatError {
        match self {
            OldError::Name(OldNameError::Length { bytes }) => ChatError::NameLength { bytes },
            OldError::Name(OldNameError::Blank) => ChatError::NameCharacters,
            OldError::Text(OldTextError::Length { bytes }) => ChatError::TextLength { bytes },
            OldError::Count { count } => ChatError::Count { count },
            OldError::TooMany => ChatError::TooMany,
        }
    }
}
