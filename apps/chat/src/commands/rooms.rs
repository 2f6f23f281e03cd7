//! `rooms`: prints all rooms.

use std::collections::BTreeMap;

use chat::client::rooms;
use chat::machine::RoomSummary;
use clap::Args;
use paxos_actors::client::Read;
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use serde::Serialize;
use utoipa::ToSchema;

use crate::commands::shared::{escaped, rfc3339};

const EXAMPLES: &str = "\
Examples:
  chat rooms
  chat rooms -o json --via 127.0.0.1:7402
  chat rooms --read stale --cluster my-cluster/cluster.toml";

/// Print all rooms, with their newest and oldest message and the time of the newest
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ListRooms {
    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

/// A room in JSON.
#[derive(Serialize, ToSchema)]
#[schema(as = Room)]
pub struct RoomLine<'a> {
    room: &'a str,
    first: u64,
    last: u64,
    said_at: String,
}

impl ListRooms {
    /// Reads the list of rooms and prints it.
    ///
    /// # Errors
    /// Client errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let Read { answer, source } = self
            .common
            .with_client(async |client| Ok(rooms(client, self.read.apply_to(client)?).await?))?;
        let lines: Vec<_> = answer.iter().map(RoomLine::of).collect();
        output.answer(&text(&lines), &BTreeMap::from([("rooms", &lines)]), source)?;
        Ok(Exit::Done)
    }
}

impl<'a> RoomLine<'a> {
    /// The line of a room.
    pub fn of(summary: &'a RoomSummary) -> Self {
        let RoomSummary { room, first, last, said_at } = summary;
        RoomLine { room, first: *first, last: *last, said_at: rfc3339(*said_at) }
    }
}

fn text(rooms: &[RoomLine<'_>]) -> String {
    let width = rooms.iter().map(|line| line.room.chars().count()).max().unwrap_or(0);
    let lines = rooms.iter().map(|line| {
        let RoomLine { room, first, last, said_at } = line;
        let room = escaped(room);
        if first <= last {
            format!("{room:width$}  #{last}  from #{first}  {said_at}")
        } else {
            format!("{room:width$}  no messages")
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rooms_are_aligned() {
        let summary =
            |room: &str, last| RoomSummary { room: room.into(), first: 1, last, said_at: 0 };
        let found = [summary("tea", 9), summary("größen", 22)];
        let lines: Vec<_> = found.iter().map(RoomLine::of).collect();
        let expected = concat!(
            "tea     #9  from #1  1970-01-01T00:00:00.000Z\n",
            "größen  #22  from #1  1970-01-01T00:00:00.000Z"
        );
        assert_eq!(text(&lines), expected);
        let json = serde_json::to_string(&BTreeMap::from([("rooms", lines)])).unwrap();
        let start = r#"{"rooms":[{"room":"tea","first":1,"last":9,"said_at":"1970-"#;
        assert!(json.starts_with(start), "{json}");
    }
}
