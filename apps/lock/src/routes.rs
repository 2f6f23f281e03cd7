//! The paths that the lock service adds to the HTTP server of a node.

use std::mem;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Path, ServiceConfig, delete, get, post, put};
use actix_web::{HttpRequest, HttpResponse};
use paxos_actors::client::{ClientError, Read, ReadLevel, TopicFilter};
use paxos_actors::http::{
    Arguments, HttpCaller, HttpError, ReadParameter, Routes, answer, answer_from,
};
use paxos_actors::service::Rejection;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use lock::machine::event::{LockEvent, lock_topic};
use lock::machine::locks::is_name;
use lock::machine::{LockView, PAGE_MAX, WaiterView};
use lock::{
    Answer, ClientInfo, Done, IfHeld, LockClient, LockCommand, LockMode, LockServiceError,
    LockServiceV2, LockSession, LockState, Query, SessionTimes, Token,
};

use crate::amendment::{Amendment, Ttl};

/// The paths and their description.
pub const ROUTES: Routes =
    Routes { add, openapi: Paths::openapi, page: Some(include_str!("page.js")) };

/// The ttl of a session that is opened without one.
const DEFAULT_TTL: Duration = Duration::from_secs(30);

#[derive(OpenApi)]
#[openapi(paths(list, show, acquire, queue, renew, close))]
struct Paths;

fn add(config: &mut ServiceConfig) {
    config
        .route("/v1/locks", get().to(list))
        .route("/v1/locks/{name}", get().to(show))
        .route("/v1/locks/{name}", post().to(acquire))
        .route("/v1/locks/{name}/queue", get().to(queue))
        .route("/v1/sessions/{session}", put().to(renew))
        .route("/v1/sessions/{session}", delete().to(close));
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Acquire {
    /// The session ends if it is not renewed for this long. Default: 30s, or that of `session`.
    ttl: Option<Ttl>,
    /// Whether to join the queue if the lock is held.
    #[serde(default)]
    wait: bool,
    /// exclusive (default) or shared
    #[serde(default)]
    mode: LockMode,
    /// What the session is for, as others see it.
    command: Option<String>,
    /// A session of an earlier request, for another lock or to ask again.
    session: Option<LockSession>,
}

/// A client may send the body of its acquisition again.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Renew {
    /// The ttl from now on. A shorter one takes back no time that was granted before.
    ttl: Option<Ttl>,
    /// What the session is for, as others see it.
    command: Option<String>,
    /// The session in the path.
    session: Option<LockSession>,
    /// Concerns only an acquisition.
    #[serde(rename = "wait")]
    _wait: Option<bool>,
    /// Concerns only an acquisition.
    #[serde(rename = "mode")]
    _mode: Option<LockMode>,
}

impl Renew {
    fn check_is_for(&self, session: LockSession) -> Result<(), HttpError> {
        match self.session.filter(|named| *named != session) {
            Some(named) => {
                Err(HttpError::invalid(format!("session: {named} differs from the path")))
            }
            None => Ok(()),
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Listing {
    /// linearizable (default), lease or stale
    #[serde(default)]
    #[param(value_type = Option<String>)]
    read: ReadLevel,
    /// Only locks with names that begin with this text.
    prefix: Option<String>,
    /// Only locks with greater names.
    after: Option<String>,
    /// At most this many. Default: all.
    limit: Option<usize>,
}

#[derive(Serialize, ToSchema)]
struct Session {
    session: LockSession,
    /// Names arguments that had no effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

#[derive(Serialize, ToSchema)]
struct Locks {
    locks: Vec<LockView>,
    /// Whether locks with greater names are held.
    more: bool,
}

#[derive(Serialize, ToSchema)]
struct Queue {
    queue: Vec<WaiterView>,
}

#[derive(Serialize, ToSchema)]
struct Acquired<'a> {
    name: &'a str,
    session: LockSession,
    /// The fencing token, if the session holds the lock.
    token: Option<Token>,
    /// The place in the queue, from 1, if it waits.
    place: Option<u64>,
    /// Names arguments that had no effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

/// Acquires a lock in a new session, or in that of the request. The caller renews the session, and
/// closes it to release the lock.
#[utoipa::path(
    post,
    path = "/v1/locks/{name}",
    tag = "locks",
    params(("name" = String, Path)),
    request_body = Acquire,
    responses((status = 200, body = Acquired))
)]
async fn acquire(
    caller: HttpCaller,
    request: HttpRequest,
    name: Path<String>,
    body: Arguments<Acquire>,
) -> Result<HttpResponse, HttpError> {
    let name = check(name)?;
    let body = body.into_inner();
    let mut amendment = Amendment::new(body.ttl, body.command)?;
    let session = match body.session {
        Some(session) => session,
        None => open(&caller, mem::take(&mut amendment)).await?,
    };
    let if_held = if body.wait { IfHeld::Wait } else { IfHeld::Return };
    let mode = body.mode;
    let command = LockCommand::Acquire { session, name: name.clone(), mode, if_held, start: None };
    let mut state = match caller.execute::<LockServiceV2>(&command).await? {
        Ok(Done::State(state)) if state != LockState::Taken => state,
        refused => {
            if body.session.is_none() {
                run(&caller, &LockCommand::Close { session }).await.ok();
            }
            refused.map_err(error)?;
            return Err(HttpError::rejected(&format!("{name} is held by another client")));
        }
    };
    let warning = amend(&caller, &request, session, amendment).await?;
    if may_be_repeat(&request) {
        state = present_state(&caller, session, &name, mode).await?;
    }
    let (token, place) = match state {
        LockState::Held(token) => (Some(token), None),
        LockState::Waiting(place) => (None, Some(place)),
        LockState::Taken => {
            return Err(HttpError::rejected(&format!(
                "session {session} has expired or has released {name}: acquire it again with a \
                 new Idempotency-Key"
            )));
        }
    };
    Ok(answer(Acquired { name: &name, session, token, place, warning }))
}

/// The present state of a session that has acquired a lock or joined its queue. Also renews the
/// session, because the caller counts the ttl from its last attempt.
async fn present_state(
    caller: &HttpCaller,
    session: LockSession,
    name: &str,
    mode: LockMode,
) -> Result<LockState, HttpError> {
    let locks = LockClient::new(caller.client().clone());
    let lock = locks.show(name, ReadLevel::Linearizable).await.map_err(unconfirmed)?.answer;
    let lists_all = lock.waiting == 0 && lock.holding == lock.holders.len() as u64;
    if lists_all && lock.holders.iter().all(|holder| holder.session != session) {
        // The command below could acquire the lock a second time.
        return Ok(LockState::Taken);
    }
    let name = name.to_owned();
    let command =
        LockCommand::Acquire { session, name, mode, if_held: IfHeld::Return, start: None };
    match confirm(caller, &command).await? {
        Done::State(state) => Ok(state),
        _ => Err(HttpError::invalid("the answer does not match the command")),
    }
}

/// Runs a command without the key of the request, so that its reply is current.
async fn confirm(caller: &HttpCaller, command: &LockCommand) -> Result<Done, HttpError> {
    caller.client().execute_as::<LockServiceV2>(command).await.map_err(unconfirmed)?.map_err(error)
}

/// The commands under the key have run, so the error must not say that nothing has changed.
fn unconfirmed(error: ClientError) -> ClientError {
    match error {
        ClientError::Unknown { why, .. } => ClientError::KeyedOutcomeUnknown(why),
        error if error.may_be_temporary() => ClientError::KeyedOutcomeUnknown(error.to_string()),
        error => error,
    }
}

async fn open(caller: &HttpCaller, wanted: Amendment) -> Result<LockSession, HttpError> {
    let ttl = wanted.ttl.unwrap_or(DEFAULT_TTL);
    let command = wanted.command.unwrap_or_default();
    let host = format!("a web client of node {}", caller.node().0);
    let client = ClientInfo { host, user: String::new(), process: 0, command };
    let times = SessionTimes { ttl, grace: Duration::ZERO };
    match run(caller, &LockCommand::Open { times, client }).await? {
        Done::Opened(session) => Ok(session),
        _ => Err(HttpError::invalid("the answer does not match the command")),
    }
}

/// The last step of a request that has succeeded. Returns the warning for its answer.
async fn amend(
    caller: &HttpCaller,
    request: &HttpRequest,
    session: LockSession,
    amendment: Amendment,
) -> Result<Option<&'static str>, HttpError> {
    let key = request.headers().get("Idempotency-Key").and_then(|key| key.to_str().ok());
    match amendment.apply(caller.client(), session, key).await {
        // A refusal would end the sessions of clients that repeat their ttl in each request.
        Err(error) if is_too_new(&error) => {
            Ok(Some("ttl and command are ignored until the cluster runs version 2 of the service"))
        }
        reply => reply.map_err(unconfirmed)?.map(|()| None).map_err(error),
    }
}

/// Renews a session.
#[utoipa::path(
    put,
    path = "/v1/sessions/{session}",
    tag = "locks",
    params(("session" = u64, Path)),
    request_body = Renew,
    responses((status = 200, body = Session))
)]
async fn renew(
    caller: HttpCaller,
    request: HttpRequest,
    session: Path<LockSession>,
    body: Arguments<Renew>,
) -> Result<HttpResponse, HttpError> {
    let session = *session;
    let body = body.into_inner();
    body.check_is_for(session)?;
    let amendment = Amendment::new(body.ttl, body.command)?;
    let command = LockCommand::Renew { session };
    run(&caller, &command).await?;
    let warning = amend(&caller, &request, session, amendment).await?;
    if may_be_repeat(&request) {
        confirm(&caller, &command).await?;
    }
    Ok(answer(Session { session, warning }))
}

/// Whether the replies to a request may be stored ones, which prove nothing about the present.
fn may_be_repeat(request: &HttpRequest) -> bool {
    request.headers().contains_key("Idempotency-Key")
}

/// Whether the cluster does not run the version of a command yet.
fn is_too_new(error: &ClientError) -> bool {
    matches!(error, ClientError::Rejected(Rejection::TooNew { .. } | Rejection::NotACommand))
}

/// Closes a session, which releases its locks.
#[utoipa::path(
    delete,
    path = "/v1/sessions/{session}",
    tag = "locks",
    params(("session" = u64, Path)),
    responses((status = 200, body = Session))
)]
async fn close(
    caller: HttpCaller,
    session: Path<LockSession>,
    body: Arguments<Renew>,
) -> Result<HttpResponse, HttpError> {
    body.check_is_for(*session)?;
    run(&caller, &LockCommand::Close { session: *session }).await?;
    Ok(answer(Session { session: *session, warning: None }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Show {
    /// linearizable (default), lease or stale
    #[serde(default)]
    #[param(value_type = Option<String>)]
    read: ReadLevel,
    /// Send the lock now, and an event after each change, as server-sent events.
    #[serde(default)]
    #[param(required = false)]
    follow: bool,
}

/// One lock. With `?follow`, a stream of its states.
#[utoipa::path(
    get,
    path = "/v1/locks/{name}",
    tag = "locks",
    params(("name" = String, Path), Show),
    responses((status = 200, body = LockView))
)]
async fn show(
    caller: HttpCaller,
    name: Path<String>,
    query: Arguments<Show>,
) -> Result<HttpResponse, HttpError> {
    let name = check(name)?;
    let level = query.read;
    let locks = LockClient::new(caller.client().clone());
    if !query.follow {
        let read = locks.show(&name, level).await?;
        return Ok(answer_from(read.source, read.answer));
    }
    #[derive(Serialize)]
    #[serde(untagged)]
    enum Change {
        State(LockView),
        Event { event: LockEvent },
    }
    let topic = TopicFilter::Exact(lock_topic(&name));
    let current = async move |_: &_| {
        let read = locks.show(&name, level).await?;
        let source = read.source;
        Ok(Read { answer: Change::State(read.answer), source })
    };
    caller.follow(topic, current, |event| Change::Event { event })
}

/// The held locks, in the order of their names.
#[utoipa::path(
    get,
    path = "/v1/locks",
    tag = "locks",
    params(Listing),
    responses((status = 200, body = Locks))
)]
async fn list(caller: HttpCaller, query: Arguments<Listing>) -> Result<HttpResponse, HttpError> {
    let Listing { read: level, prefix, after, limit } = query.into_inner();
    let prefix = prefix.unwrap_or_default();
    let limit = limit.unwrap_or(usize::MAX);
    let mut locks = Vec::new();
    let mut after = after.unwrap_or_default();
    let mut first = None;
    loop {
        let query = Query::List { prefix: prefix.clone(), after };
        let read = caller.query::<LockServiceV2>(&query, level).await?;
        let source = *first.get_or_insert(read.source);
        let Answer::Locks(page) = read.answer else { return Err(HttpError::invalid("no list")) };
        let is_last = page.len() < PAGE_MAX;
        after = page.last().map(|lock| lock.name.clone()).unwrap_or_default();
        locks.extend(page);
        let more = locks.len() > limit;
        if is_last || more {
            locks.truncate(limit);
            return Ok(answer_from(source, Locks { locks, more }));
        }
    }
}

/// The sessions that wait for a lock.
#[utoipa::path(
    get,
    path = "/v1/locks/{name}/queue",
    tag = "locks",
    params(("name" = String, Path), ("read" = Option<String>, Query)),
    responses((status = 200, body = Queue))
)]
async fn queue(
    caller: HttpCaller,
    name: Path<String>,
    parameter: Arguments<ReadParameter>,
) -> Result<HttpResponse, HttpError> {
    let name = check(name)?;
    let read = LockClient::new(caller.client().clone()).queue(&name, parameter.read).await?;
    Ok(answer_from(read.source, Queue { queue: read.answer }))
}

fn check(name: Path<String>) -> Result<String, HttpError> {
    if is_name(&name) {
        Ok(name.into_inner())
    } else {
        Err(HttpError::invalid(LockServiceError::BadName.to_string()))
    }
}

async fn run(caller: &HttpCaller, command: &LockCommand) -> Result<Done, HttpError> {
    caller.execute::<LockServiceV2>(command).await?.map_err(error)
}

fn error(error: LockServiceError) -> HttpError {
    match error {
        LockServiceError::NotYours { .. } => {
            HttpError::new(StatusCode::FORBIDDEN, error.to_string())
        }
        LockServiceError::BadTimes => HttpError::invalid(error.to_string()),
        error => HttpError::rejected(&error),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::ResponseError;

    use super::*;

    #[test]
    fn a_failed_confirmation_asks_for_a_repeat_only_if_that_can_help() {
        let status = |error| HttpError::from(unconfirmed(error)).status_code();
        assert_eq!(status(ClientError::Busy), 504);
        assert_eq!(status(ClientError::ReplyLost(String::new())), 500);
        assert_eq!(status(ClientError::ServiceFault(String::new())), 500);
    }
}
