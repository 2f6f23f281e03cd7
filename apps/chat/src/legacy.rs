//! Old data: the rules of old slots, and the commands and replies of release 24bdc03. The state of
//! that release has today's encoding.

use paxos_actors::Context;
use paxos_actors::service::FrameworkVersion;
use paxos_actors::service::migrated::{StoredPart, convert};
use serde::Deserialize;

use crate::machine::message::Line;
use crate::machine::{ChatCommand, ChatError, MessageIds};

/// Whether a new room begins above the ids of all forgotten rooms. A service that contains this one
/// may have run its own version 3 with release 0.2.0, which lacked the rule.
pub(crate) fn skips_forgotten_ids(context: &Context<'_>) -> bool {
    context.version >= 3 && context.framework_version() >= FrameworkVersion::V3
}

/// Whether the name of a private room stays closed after its last member has left. A service that
/// contains this one may have run its own version 4 with release 0.5.0, which lacked the rule.
pub(crate) fn closes_ended_rooms(context: &Context<'_>) -> bool {
    context.version >= 4 && context.framework_version() >= FrameworkVersion::V5
}

/// Release 0.3.0 has also invited names that no caller can have.
pub(crate) fn checks_invited_names(context: &Context<'_>) -> bool {
    context.framework_version() >= FrameworkVersion::V4
}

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
