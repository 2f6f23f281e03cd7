//! The paths that the chat adds to the HTTP server of a node.

use std::collections::VecDeque;

use actix_web::HttpResponse;
use actix_web::web::{Path, ServiceConfig, delete, get, post};
use paxos_actors::Client;
use paxos_actors::client::{ClientError, ReadLevel, Watched, Watcher};
use paxos_actors::http::{
    Arguments, HttpCaller, HttpCallerOf, HttpError, ReadParameter, Routes, ServerEvent, answer,
    answer_from,
};
use paxos_actors::service::Slot;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use chat::client::cursor::{Cursor, RoomUpdate};
use chat::client::follower::{read_page, watch};
use chat::client::{digest, history, members, rooms};
use chat::machine::members::{check_invited, parse_member};
use chat::machine::message::Line;
use chat::machine::room::{PAGE_MESSAGES_MAX, Span};
use chat::machine::{ChatError, ChatEvent, check_name};
use chat::{ChatService, calls};

use crate::commands::delete::DeletedRoom;
use crate::commands::membership::{RoomMember, RoomMembers, explain};
use crate::commands::rooms::RoomLine;
use crate::commands::say::Numbered;
use crate::commands::shared::{Deleted, JsonMessage};

/// The paths and their description.
pub const ROUTES: Routes =
    Routes { add, openapi: Paths::openapi, page: Some(include_str!("page.js")) };

#[derive(OpenApi)]
#[openapi(paths(list, remove, messages, say, list_members, invite, remove_member))]
struct Paths;

fn add(config: &mut ServiceConfig) {
    config
        .route("/v1/rooms", get().to(list))
        .route("/v1/rooms/{room}", delete().to(remove))
        .route("/v1/rooms/{room}/messages", get().to(messages))
        .route("/v1/rooms/{room}/messages", post().to(say))
        .route("/v1/rooms/{room}/members", get().to(list_members))
        .route("/v1/rooms/{room}/members", post().to(invite))
        .route("/v1/rooms/{room}/members", delete().to(remove_member));
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Say {
    /// The name of the author, unless a certificate names the caller.
    #[serde(default = "anonymous")]
    name: String,
    text: String,
}

fn anonymous() -> String {
    "anonymous".to_owned()
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Messages {
    /// linearizable (default), lease or stale
    #[serde(default)]
    #[param(value_type = Option<String>)]
    read: ReadLevel,
    /// Only messages with smaller numbers.
    before: Option<u64>,
    /// Only messages with greater numbers.
    after: Option<u64>,
    /// Default: 50.
    limit: Option<u64>,
    /// Send each later message as a server-sent event.
    #[serde(default)]
    #[param(required = false)]
    follow: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoArguments {}

#[derive(Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct NamedMember {
    /// The name in the certificate of a client, or an identity such as `http`.
    member: String,
}

#[derive(Serialize, ToSchema)]
struct Rooms<'a> {
    rooms: Vec<RoomLine<'a>>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = MessagePage)]
struct Page<'a> {
    /// The id of the oldest stored message.
    first: u64,
    /// The id of the newest message.
    last: u64,
    messages: Vec<JsonMessage<'a>>,
}

/// All rooms that the caller may read.
#[utoipa::path(
    get,
    path = "/v1/rooms",
    tag = "rooms",
    params(("read" = Option<String>, Query, description = "linearizable, lease or stale")),
    responses((status = 200, body = Rooms))
)]
async fn list(
    caller: HttpCaller,
    parameter: Arguments<ReadParameter>,
) -> Result<HttpResponse, HttpError> {
    let read = rooms(caller.client(), parameter.read).await?;
    let rooms: Vec<_> = read.answer.iter().map(RoomLine::of).collect();
    Ok(answer_from(read.source, Rooms { rooms }))
}

/// Deletes a room with its messages.
#[utoipa::path(
    delete,
    path = "/v1/rooms/{room}",
    tag = "rooms",
    params(("room" = String, Path)),
    responses((status = 200, body = DeletedRoom))
)]
async fn remove(
    caller: HttpCallerOf<ChatService>,
    room: Path<String>,
    _: Arguments<NoArguments>,
) -> Result<HttpResponse, HttpError> {
    let ids = caller.send(calls::Delete { room: room.clone() }).await?;
    let ids = ids.map_err(|error| HttpError::invalid(error.to_string()))?;
    Ok(answer(DeletedRoom::new(&room, ids)))
}

/// The members of a private room.
#[utoipa::path(
    get,
    path = "/v1/rooms/{room}/members",
    tag = "rooms",
    params(
        ("room" = String, Path),
        ("read" = Option<String>, Query, description = "linearizable, lease or stale")
    ),
    responses((status = 200, body = RoomMembers))
)]
async fn list_members(
    caller: HttpCaller,
    room: Path<String>,
    parameter: Arguments<ReadParameter>,
) -> Result<HttpResponse, HttpError> {
    check_name(&room).map_err(|error| HttpError::invalid(error.to_string()))?;
    let read = members(caller.client(), &room, parameter.read).await?;
    Ok(answer_from(read.source, RoomMembers { room: &room, members: read.answer }))
}

/// Adds a member to a private room. A free name becomes a private room of the caller first.
#[utoipa::path(
    post,
    path = "/v1/rooms/{room}/members",
    tag = "rooms",
    params(("room" = String, Path)),
    request_body = NamedMember,
    responses((status = 200, body = RoomMember))
)]
async fn invite(
    caller: HttpCaller,
    room: Path<String>,
    body: Arguments<NamedMember>,
) -> Result<HttpResponse, HttpError> {
    let member = parse_member(&body.member).map_err(HttpError::invalid)?;
    check_invited(&member).map_err(HttpError::invalid)?;
    change_member(&caller, RoomMember { room: &room, member: &member, is_member: true }).await
}

/// Removes a member from a private room. Only an admin can remove the last one, and so the room.
#[utoipa::path(
    delete,
    path = "/v1/rooms/{room}/members",
    tag = "rooms",
    params(("room" = String, Path), NamedMember),
    responses((status = 200, body = RoomMember))
)]
async fn remove_member(
    caller: HttpCaller,
    room: Path<String>,
    query: Arguments<NamedMember>,
) -> Result<HttpResponse, HttpError> {
    let member = parse_member(&query.member).map_err(HttpError::invalid)?;
    change_member(&caller, RoomMember { room: &room, member: &member, is_member: false }).await
}

async fn change_member(
    caller: &HttpCaller,
    change: RoomMember<'_>,
) -> Result<HttpResponse, HttpError> {
    check_name(change.room).map_err(|error| HttpError::invalid(error.to_string()))?;
    let reply = caller.execute::<ChatService>(&change.command()).await?;
    reply.map_err(|error| HttpError::rejected(&explain(&error)))?;
    Ok(answer(change))
}

/// Adds a message to a room. The first message creates the room.
#[utoipa::path(
    post,
    path = "/v1/rooms/{room}/messages",
    tag = "rooms",
    params(("room" = String, Path)),
    request_body = Say,
    responses((status = 200, body = Numbered))
)]
async fn say(
    caller: HttpCallerOf<ChatService>,
    room: Path<String>,
    body: Arguments<Say>,
) -> Result<HttpResponse, HttpError> {
    let Say { name, text } = body.into_inner();
    let room = room.into_inner();
    let node = caller.node();
    let line = Line::now(text);
    let command = calls::SayByHttp { room: room.clone(), name, node, line };
    match caller.send(command).await? {
        Ok(said) => Ok(answer(Numbered { room: &room, seq: said.last })),
        Err(error @ ChatError::TooMany) => Err(HttpError::rejected(&error)),
        Err(error) => Err(HttpError::invalid(error.to_string())),
    }
}

/// The newest messages before an id, or the oldest after one. With `?follow`, all messages after
/// the last one that the client received, or after `after`, as a stream.
#[utoipa::path(
    get,
    path = "/v1/rooms/{room}/messages",
    tag = "rooms",
    params(("room" = String, Path), Messages),
    responses((status = 200, body = Page))
)]
async fn messages(
    caller: HttpCaller,
    room: Path<String>,
    query: Arguments<Messages>,
) -> Result<HttpResponse, HttpError> {
    let room = room.into_inner();
    check_name(&room).map_err(|error| HttpError::invalid(error.to_string()))?;
    let newest = Span::Before(query.before.unwrap_or(u64::MAX));
    if !query.follow {
        let span = query.after.map_or(newest, Span::After);
        let limit = query.limit.unwrap_or(50).min(PAGE_MESSAGES_MAX as u64);
        let read = history(caller.client(), &room, (span, limit), query.read).await?;
        let stored = read.answer.messages.iter();
        let wanted = stored.filter(|message| query.before.is_none_or(|before| message.id < before));
        let messages = wanted.map(|message| JsonMessage::of(&room, message)).collect();
        let mut first = read.answer.first;
        if read.answer.may_have_gaps() {
            let stored = digest(caller.client(), &room, 0, query.read).await?.answer.first;
            // The room may have deleted messages of the page between the two reads.
            first = read.answer.messages.first().map_or(stored, |oldest| oldest.id.min(stored));
        }
        let answer = Page { first, last: read.answer.last, messages };
        let source = read.source;
        return Ok(answer_from(source, answer));
    }
    if query.before.or(query.limit).is_some() {
        return Err(HttpError::invalid("a stream has no `before` and no `limit`: use `after`"));
    }
    let last_event = caller.last_event_id()?;
    let read = |level| history(caller.client(), &room, (newest, 0), level);
    let after = match last_event.or(query.after) {
        Some(after) => {
            // A denial comes before the stream. This node may not have applied an invitation yet.
            if let Err(ClientError::Denied) = read(ReadLevel::Stale).await {
                read(query.read).await?;
            }
            after
        }
        None => read(query.read).await?.answer.last,
    };
    let client = caller.client().clone();
    let watcher = watch(&client, &room, Slot(0));
    // A stream begins with the id of `after`, which may be that of a future message.
    let received = last_event.filter(|id| Some(*id) != query.after);
    let cursor = received.map_or(Cursor::before(after.saturating_add(1)), Cursor::after);
    let updates = VecDeque::new();
    let stream =
        RoomStream { client, room, cursor, watcher, updates, received, id: after, is_new: true };
    caller.stream(stream, RoomStream::next)
}

/// Sends every message of a room once and in order. The id of each event is that of its message,
/// so the stream can continue at any node.
struct RoomStream {
    client: Client,
    room: String,
    cursor: Cursor,
    watcher: Watcher,
    updates: VecDeque<RoomUpdate>,
    /// The last message of an earlier stream, until the node is known to have applied it.
    received: Option<u64>,
    /// The id of the last event.
    id: u64,
    /// A stream begins with its id alone, so that it can break before its first message.
    is_new: bool,
}

impl RoomStream {
    async fn next(mut self) -> Result<(ServerEvent, Self), ClientError> {
        if std::mem::take(&mut self.is_new) {
            return Ok((ServerEvent::progress(self.id), self));
        }
        if let Some(id) = self.received.take() {
            self.await_message(id).await?;
        }
        loop {
            if let Some(update) = self.updates.pop_front() {
                return Ok((self.event(&update), self));
            }
            if !self.cursor.is_caught_up() {
                let page = read_page(&self.client, &self.room, &self.cursor).await?;
                let next = page.source.next;
                let page = page.answer;
                let invalid = |error| ClientError::Undecodable(format!("{error}"));
                self.cursor.read(next, page, &mut self.updates).map_err(invalid)?;
                self.watcher = watch(&self.client, &self.room, next);
                continue;
            }
            match self.watcher.next_as().await? {
                Watched::Event { position, event: ChatEvent::Said(message), .. } => {
                    self.cursor.receive(position.slot, message, &mut self.updates);
                }
                Watched::Lagged { .. } => self.cursor.lag(),
                Watched::Idle { .. } => return Ok((ServerEvent::idle(), self)),
            }
        }
    }

    /// Lets later reads see this message, so that a lagging node does not look like a room that has
    /// begun again. A client never reads an older state than before.
    async fn await_message(&self, id: u64) -> Result<(), ClientError> {
        let newest = |level| history(&self.client, &self.room, (Span::Before(u64::MAX), 0), level);
        if newest(ReadLevel::Stale).await?.answer.last < id {
            newest(ReadLevel::Linearizable).await?;
        }
        Ok(())
    }

    fn event(&mut self, update: &RoomUpdate) -> ServerEvent {
        match *update {
            RoomUpdate::Said(ref message) => {
                self.id = message.id;
                ServerEvent::new(self.id, &JsonMessage::of(&self.room, message))
            }
            RoomUpdate::Gone { first, last } => {
                // If the room begins again, the client must continue before its first message.
                self.id = if first <= self.id { 0 } else { last };
                ServerEvent::new(self.id, &Deleted::new(&self.room, first, last))
            }
        }
    }
}
