//! `delete`: removes a room with its messages.

use chat::{ChatService, MessageIds, calls};
use clap::Args;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::Output;
use serde::Serialize;
use utoipa::ToSchema;

use crate::commands::shared::parse_room;

const EXAMPLES: &str = "\
Examples:
  chat delete tea
  chat delete tea -o json
  chat delete tea --cluster my-cluster/cluster.toml";

/// Delete a room with all its messages
///
/// The next message creates the room again, and its number continues after the deleted ones. A
/// private room keeps its members. Exit 1 if there is no such room.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DeleteRoom {
    /// Name of the room
    #[arg(value_parser = parse_room)]
    room: String,

    #[command(flatten)]
    common: Common,
}

/// A deleted room in JSON.
#[derive(Serialize, ToSchema)]
pub struct DeletedRoom<'a> {
    room: &'a str,
    /// Whether the room had messages.
    existed: bool,
    /// The number of its last message; 0 if it never had one, or if the room is forgotten.
    last: u64,
}

impl<'a> DeletedRoom<'a> {
    /// The room from which these messages were deleted.
    pub fn new(room: &'a str, MessageIds { first, last }: MessageIds) -> Self {
        DeletedRoom { room, existed: first <= last, last }
    }
}

impl DeleteRoom {
    /// Deletes the room. Without such a room, it exits with 1: the name may be mistyped.
    ///
    /// # Errors
    /// Client errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let room = &self.room;
        let command = calls::Delete { room: self.room.clone() };
        let ids = self
            .common
            .with_client(async |client| Ok(client.typed::<ChatService>()?.send(command).await?))?
            .map_err(|error| Fault::new(Exit::CheckFailed, error.to_string()))?;
        let deleted = DeletedRoom::new(room, ids);
        let text = if deleted.existed {
            format!("deleted {room}: #{} to #{}", ids.first, ids.last)
        } else {
            format!("there is no room {room}")
        };
        output.result(text, &deleted)?;
        Ok(if deleted.existed { Exit::Done } else { Exit::CheckFailed })
    }
}
