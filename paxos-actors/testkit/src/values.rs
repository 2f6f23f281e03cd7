//! Passes the values of a service through its encoding, as clients and nodes do.

use std::fmt::Display;

use bytes::Bytes;
use paxos_core::internal::{
    ContentHash, PendingEntry, PendingQuery, PendingSelection, RESULT_MAX, Replica,
    check_event_size, decode_request, decode_result, encode_request, marks,
};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{Event, StateMachine};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::finding::{Finding, FindingKind};
use crate::json::shown;

/// The error of the `try_` methods of [`Local`](crate::Local) if [`StateMachine::allows`] denies
/// the call.
pub const DENIED: &str = "the access rule denies this call";

pub(crate) fn hash(value: &impl Serialize) -> Result<ContentHash, Finding> {
    ContentHash::of_value(value).map_err(|error| unreadable("A value", error))
}

/// Encodes a command or query, and checks that a node reads the same. `what` is its kind.
pub(crate) fn request<S: StateMachine, T: Serialize + DeserializeOwned>(
    what: &str,
    value: &T,
) -> Result<Bytes, Finding> {
    let failed = |why: &dyn Display| unreadable(&format!("The {what} {}", shown(value)), why);
    let bytes = encode_request::<S, T>(value, S::ENCODING).map_err(|error| failed(&error))?;
    check_size(&bytes, COMMAND_MAX).map_err(|why| failed(&why))?;
    let decoded = decode_request::<S, T>(&bytes).map_err(|error| failed(&error))?;
    if hash(&decoded)? != hash(value)? {
        return Err(failed(&format!("a node reads it as {}", shown(&decoded))));
    }
    Ok(bytes.into())
}

/// A reply or an answer, or the reason of a refusal.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum CallResult<T> {
    Done(T),
    Refused { refused: String },
}

impl<T> CallResult<T> {
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, CallResult::Refused { refused } if refused == DENIED)
    }

    pub(crate) fn into_result(self) -> Result<T, String> {
        match self {
            CallResult::Done(value) => Ok(value),
            CallResult::Refused { refused } => Err(refused),
        }
    }
}

/// Decodes a reply or an answer. `what` is its kind.
pub(crate) fn result<S: StateMachine, T: DeserializeOwned>(
    what: &str,
    bytes: &[u8],
) -> Result<CallResult<T>, Finding> {
    if marks::is_denial(bytes) {
        return Ok(CallResult::Refused { refused: DENIED.to_owned() });
    }
    if let Some(reason) = marks::refusal_in(bytes) {
        return Ok(CallResult::Refused { refused: reason.to_owned() });
    }
    let failed = |why: &dyn Display| unreadable(&format!("The {what}"), why);
    check_size(bytes, RESULT_MAX).map_err(|why| failed(&why))?;
    decode_result::<S, T>(bytes).map(CallResult::Done).map_err(|error| failed(&error))
}

pub(crate) fn answer<S: StateMachine>(
    replica: &Replica<S>,
    identity: &str,
    query: &[u8],
) -> Result<CallResult<S::Answer>, Finding> {
    let answer = replica.query_for(identity, replica.time(), query);
    result::<S, _>("answer", &answer.map_err(|why| unreadable("The query", why))?)
}

pub(crate) fn check_events(events: &[Event]) -> Result<(), Finding> {
    events.iter().try_for_each(|event| {
        let checked = match marks::failure_in(&event.bytes) {
            Some(why) => Err(why.to_owned()),
            None => check_event_size(event, RESULT_MAX),
        };
        checked.map_err(|why| unreadable(&format!("The event of the topic {:?}", event.topic), why))
    })
}

/// The replica that a node restores from a snapshot of this one.
pub(crate) fn restored<S: StateMachine>(replica: &Replica<S>) -> Result<Replica<S>, Finding> {
    let restored =
        replica.verify_encoding().and_then(|()| Replica::restore_verified(&replica.snapshot()));
    restored.map_err(|error| unreadable("The state", error.0))
}

fn check_size(bytes: &[u8], limit: usize) -> Result<(), String> {
    match bytes.len() {
        size if size <= limit => Ok(()),
        size => Err(format!("its {size} bytes exceed the limit of {limit}")),
    }
}

pub(crate) fn unreadable(what: &str, why: impl Display) -> Finding {
    Finding::new(FindingKind::Encoding, format!("{what} does not survive the encoding: {why}"))
}

/// The selected scheduled messages and effects from this id on.
pub(crate) fn pending_entries<S: StateMachine>(
    replica: &Replica<S>,
    selection: &PendingSelection,
    from: u64,
) -> Vec<(u64, PendingEntry)> {
    let mut entries = Vec::new();
    let mut rest = Some(from);
    while let Some(from) = rest {
        let query = PendingQuery::List { selection: selection.clone(), from };
        let page = replica.pending_page(&query, replica.time());
        entries.extend(page.entries);
        rest = page.rest;
    }
    entries
}
