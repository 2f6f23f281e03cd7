//! Requests to the chat and its replies, encoded as numbers: the commands and replies of
//! [`Services`](super::services::Services).

use chat::{ChatCommand, Line, MessageIds};
use paxos_core::{NodeId, Random};

use super::workload::Workload;

/// Commands from this number up are requests to the chat.
pub const CHAT_REQUESTS: u64 = 1 << 63;

/// The reply to a rejected request.
pub const REJECTED: u64 = u64::MAX;

/// The number of rooms that get most messages.
// Excluded: the limits on the number of rooms and of their messages. The rejection depends on no
// fault, and unit tests reach it.
const BUSY_ROOMS: u64 = 3;

/// The number of further rooms in a run that forgets rooms. They keep low ids, so they go first.
const QUIET_ROOMS: u64 = 2;

/// The first client fills the table of deleted rooms with this number of requests.
const FILLS: u64 = 8;

/// The rooms of each of them. Together they exceed the table.
const ROOMS_PER_FILL: u64 = 126;

/// The messages of a room that is deleted at once.
const PASSING_MESSAGES: u64 = 4;

/// A request to the chat. No two requests have the same client and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChatRequest {
    /// The client.
    pub client: u64,
    number: u64,
    kind: Kind,
    room: u64,
    count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// `count` messages. Without any, the request is invalid.
    Say,
    SayByHttp,
    /// With a `count`, it first replaces a member of a private room.
    Delete,
    /// Creates and deletes `count` rooms from `room` on, so that a run needs no 2,000 slots for it.
    Pass,
}

const KINDS: [Kind; 4] = [Kind::Say, Kind::SayByHttp, Kind::Delete, Kind::Pass];

/// The name of a room.
pub fn room_name(room: u64) -> String {
    format!("room-{room}")
}

/// The number of rooms that have followers.
pub fn followed_rooms(forgets_rooms: bool) -> u64 {
    BUSY_ROOMS + if forgets_rooms { QUIET_ROOMS } else { 0 }
}

/// Encodes a reply.
pub fn encode_ids(MessageIds { first, last }: MessageIds) -> u64 {
    first << 32 | last
}

impl ChatRequest {
    /// A request with this number of messages.
    pub fn say(client: u64, number: u64, room: u64, count: u64) -> Self {
        ChatRequest { client, number, kind: Kind::Say, room, count }
    }

    /// Draws the request that a client sends with this number, from 1.
    pub fn draw(client: u64, number: u64, workload: Workload, random: &mut Random) -> Self {
        let request = |kind, room, count| ChatRequest { client, number, kind, room, count };
        let busy = random.below(BUSY_ROOMS);
        let quiet = BUSY_ROOMS + random.below(QUIET_ROOMS);
        let Workload { version, forgets_rooms } = workload;
        let passing = followed_rooms(true);
        match random.below(64) {
            _ if forgets_rooms && client == 0 && number <= FILLS => {
                request(Kind::Pass, passing + (number - 1) * ROOMS_PER_FILL, ROOMS_PER_FILL)
            }
            0 => request(Kind::Say, busy, 0),
            1..9 => request(Kind::SayByHttp, busy, 1),
            // Excluded: a deletion in version 1. The gateway refuses it before it reaches the log.
            9..11 if version >= 2 => request(Kind::Delete, busy, u64::from(version >= 3)),
            11..13 if forgets_rooms => request(Kind::Say, quiet, 1 + random.below(2)),
            13..16 if forgets_rooms => request(Kind::Delete, quiet, 0),
            16..22 if forgets_rooms => {
                request(Kind::Pass, passing + random.below(2 * FILLS * ROOMS_PER_FILL), 2)
            }
            _ => request(Kind::Say, busy, 1 + random.below(3)),
        }
    }

    /// Encodes the request.
    pub fn encode(self) -> u64 {
        let ChatRequest { client, number, kind, room, count } = self;
        CHAT_REQUESTS | (kind as u64) << 60 | client << 52 | number << 24 | room << 8 | count
    }

    /// Decodes a request. Returns `None` if the command is not for the chat.
    pub fn decode(encoded: u64) -> Option<Self> {
        let kind = *KINDS.get((encoded.checked_sub(CHAT_REQUESTS)? >> 60) as usize)?;
        let client = encoded >> 52 & 0xff;
        let number = encoded >> 24 & 0xfff_ffff;
        let room = encoded >> 8 & 0xffff;
        let count = encoded & 0xff;
        Some(ChatRequest { client, number, kind, room, count })
    }

    /// The commands of the chat. The request gets the reply to the last one. No two messages of a
    /// room have the same text.
    pub fn to_commands(self) -> Vec<ChatCommand> {
        let ChatRequest { client, number, kind, room, count } = self;
        let line = |line| Line { said_at: 0, text: format!("{client}.{number}.{line}") };
        let say = |room, count| ChatCommand::Say {
            room: room_name(room),
            lines: (0..count).map(line).collect(),
        };
        let delete = |room| ChatCommand::Delete { room: room_name(room) };
        let ended = format!("ended-{}", room % 2);
        let identity = format!("client/{client}");
        match kind {
            Kind::Say => vec![say(room, count)],
            // Excluded: a chosen name as the author. Each simulated client has a certificate, whose
            // name takes precedence.
            Kind::SayByHttp => {
                let room = room_name(room);
                let name = "guest".to_owned();
                vec![ChatCommand::SayByHttp { room, name, node: NodeId(1), line: line(0) }]
            }
            // Excluded: messages and denials in private rooms. The rule needs complete nodes, as in
            // `tests/tests/simulated/rights.rs`. Here, members and closed names must survive
            // snapshots and replays.
            Kind::Delete if count > 0 => vec![
                ChatCommand::Invite { room: "private".into(), member: format!("user/{room}") },
                ChatCommand::Remove { room: "private".into(), member: format!("user/{client}") },
                // The creator is the only member, so this ends the room.
                ChatCommand::Invite { room: ended.clone(), member: identity.clone() },
                ChatCommand::Remove { room: ended, member: identity },
                delete(room),
            ],
            Kind::Delete => vec![delete(room)],
            Kind::Pass => (room..room + count)
                .flat_map(|room| [say(room, PASSING_MESSAGES), delete(room)])
                .collect(),
        }
    }
}
