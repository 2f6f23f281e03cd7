//! Typed client functions for the commands and queries of the service.

pub mod comparison;
pub mod cursor;
pub mod follower;
pub(crate) mod node_ring;

use std::time::{Duration, SystemTime};

use paxos_actors::Client;
use paxos_actors::client::{ClientError, Read, ReadLevel};

use crate::machine::member_lists::{WHOLE_LIST, list_name};
use crate::machine::message::Line;
use crate::machine::room::{Digest, PAGE_MESSAGES_MAX, RoomPage, Span};
use crate::machine::{ChatError, ChatService, MessageIds, RoomSummary, calls};

impl Line {
    /// A line with the current time of this machine.
    pub fn now(text: impl Into<String>) -> Line {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        // If the clock is before 1970, the line has the time 0.
        let said_at = since.map_or(0, |since: Duration| since.as_millis() as u64);
        Line { said_at, text: text.into() }
    }
}

/// Sends messages to a room, each exactly once. To preserve their order, wait for the reply before
/// the next call.
///
/// # Errors
/// Client errors. After [`ClientError::Unknown`], the messages may have been sent or may yet be
/// sent. After [`ClientError::ReplyLost`], the command has run. Send them again only if
/// [`ClientError::certainly_not_applied`].
pub async fn say(
    client: &Client,
    room: &str,
    lines: Vec<Line>,
) -> Result<Result<MessageIds, ChatError>, ClientError> {
    client.typed::<ChatService>()?.send(calls::Say { room: room.to_owned(), lines }).await
}

/// Reads messages of a room.
///
/// # Errors
/// Client errors.
pub async fn history(
    client: &Client,
    room: &str,
    (span, limit): (Span, u64),
    level: ReadLevel,
) -> Result<Read<RoomPage>, ClientError> {
    // A node of the previous release ends a page before a gap if the limit is exactly a full page.
    let limit = if limit == PAGE_MESSAGES_MAX as u64 { u64::MAX } else { limit };
    let query = calls::History { room: room.to_owned(), span, limit };
    client.typed::<ChatService>()?.fetch(query, level).await
}

/// Reads the list of rooms.
///
/// # Errors
/// Client errors.
pub async fn rooms(
    client: &Client,
    level: ReadLevel,
) -> Result<Read<Vec<RoomSummary>>, ClientError> {
    client.typed::<ChatService>()?.fetch(calls::Rooms, level).await
}

/// Reads the identities of the members of a room. There are none unless the room is private.
///
/// # Errors
/// Client errors.
pub async fn members(
    client: &Client,
    room: &str,
    level: ReadLevel,
) -> Result<Read<Vec<String>>, ClientError> {
    let Read { answer, source } = history(client, &list_name(room), WHOLE_LIST, level).await?;
    Ok(Read { answer: answer.messages.into_iter().map(|member| member.text).collect(), source })
}

/// Reads the hash of all messages of a room up to `upto`.
///
/// # Errors
/// Client errors.
pub async fn digest(
    client: &Client,
    room: &str,
    upto: u64,
    level: ReadLevel,
) -> Result<Read<Digest>, ClientError> {
    let query = calls::Digest { room: room.to_owned(), upto };
    client.typed::<ChatService>()?.fetch(query, level).await
}
