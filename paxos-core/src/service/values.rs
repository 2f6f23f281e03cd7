//! Encodes and decodes the commands, queries, replies and answers of a service.
//!
//! A reply has the encoding of its command, so clients with either encoding can use a cluster that
//! has switched. Each `if const` keeps a compact service from compiling the other encoding.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::json::to_json;
use crate::encoding::self_describing::UnknownArguments;
use crate::encoding::survey::{ContentHash, Survey};
use crate::encoding::{DEPTH_MAX, Encoding, EncodingError, compact, marks, self_describing};
use crate::service::actor_table::{ActorMethod, ActorTable};
use crate::service::rejection::Rejection;
use crate::service::state_machine::StateMachine;

/// Encodes a command or query of `S`. A compact service ignores `encoding`.
///
/// # Errors
/// If the encoding does not support the value, or if it exceeds `DEPTH_MAX`.
pub fn encode_request<S: StateMachine, T: Serialize>(
    request: &T,
    encoding: Encoding,
) -> Result<Vec<u8>, EncodingError> {
    if const { S::ENCODING.is_compact() } || encoding.is_compact() {
        compact::encode(request, DEPTH_MAX)
    } else {
        self_describing::encode(request, DEPTH_MAX)
    }
}

/// Decodes a command or query of `S`.
///
/// # Errors
/// [`Rejection::Unreadable`], or [`Rejection::NotACommand`] if the reason is not known.
pub fn decode_request<S: StateMachine, T: Serialize + DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, Rejection> {
    decode_with::<S, T>(bytes, UnknownArguments::IgnoredIfEmpty)
}

/// Like [`decode_request`], for a request that no node has accepted yet.
///
/// An actor omits a new argument that is `None`. So one that arrives is filled, also with zero, and
/// a program that ignored it would get another result than a newer one.
///
/// # Errors
/// See [`decode_request`].
pub fn decode_new_request<S: StateMachine, T: Serialize + DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, Rejection> {
    match S::ACTOR {
        Some(_) => decode_with::<S, T>(bytes, UnknownArguments::Refused),
        None => decode_request::<S, T>(bytes),
    }
}

fn decode_with<S: StateMachine, T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    arguments: UnknownArguments,
) -> Result<T, Rejection> {
    let decoded = if Encoding::of(bytes).is_compact() {
        compact::decode_all(bytes, DEPTH_MAX)
    } else if const { S::ENCODING.is_compact() } {
        return Err(Rejection::NotACommand);
    } else {
        self_describing::decode_request(bytes, arguments)
    };
    decoded.map_err(|error| {
        if error.is_foreign() {
            Rejection::NotACommand
        } else {
            Rejection::Unreadable(marks::printable(error))
        }
    })
}

/// Refuses a query of an actor that this version of the service does not have yet.
///
/// # Errors
/// [`Rejection::TooNew`].
#[inline]
pub fn check_query_version<S: StateMachine>(query: &S::Query, runs: u32) -> Result<(), Rejection> {
    let needs = S::ACTOR.map_or(0, |actor| (actor.query_since)(query));
    if needs > runs.max(1) { Err(Rejection::TooNew { needs, runs }) } else { Ok(()) }
}

/// Refuses a command of an actor that only the actor itself may schedule.
///
/// # Errors
/// [`Rejection::Unreadable`].
#[inline]
pub fn check_not_internal<S: StateMachine>(command: &S::Command) -> Result<(), Rejection> {
    let Some(actor) = (const { ActorTable::if_any_internal(S::ACTOR) }) else { return Ok(()) };
    match actor.method_of_command(command) {
        Some(ActorMethod { name, is_internal: true, .. }) => Err(Rejection::Unreadable(format!(
            "`{name}` is internal: only the service itself can schedule it"
        ))),
        _ => Ok(()),
    }
}

/// What an idempotency key remembers of a message of an actor. It stays the same if a later program
/// has further methods or arguments, and for any order within a `HashMap`.
///
/// # Errors
/// If the command cannot be serialized.
pub fn fingerprint_of(command: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut json: serde_json::Value = to_json(command)?.parse()?;
    json.sort_all_objects();
    serde_json::to_vec(&json)
}

/// Decodes a reply or answer of `S`.
///
/// # Errors
/// If the bytes are no value of `T`.
pub fn decode_result<S: StateMachine, T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, EncodingError> {
    if const { S::ENCODING.is_compact() } {
        compact::decode_known(bytes)
    } else {
        Encoding::decode_known(bytes)
    }
}

/// Encodes the answer to an encoded query of `S`, as a replica does.
pub fn encode_answer<S: StateMachine>(answer: &S::Answer, query: &[u8]) -> Vec<u8> {
    encode_result::<S, _>(answer, Encoding::of(query)).0
}

/// Encodes and hashes the reply or answer to a request. The request has run, so a value without an
/// encoding becomes a [`marks::failure`].
pub(crate) fn encode_result<S: StateMachine, T: Serialize>(
    result: &T,
    encoding: Encoding,
) -> (Vec<u8>, ContentHash) {
    let encoded = if const { S::ENCODING.is_compact() } || encoding.is_compact() {
        Survey::with_hash(result, Encoding::Compact, compact::STATE_DEPTH_MAX)
            .and_then(|survey| Ok((compact::encode_checked(result)?, survey.hash)))
    } else {
        Survey::with_hash(result, encoding, self_describing::STATE_DEPTH_MAX)
            .and_then(|survey| Ok((self_describing::encode_checked(result, &survey)?, survey.hash)))
    };
    encoded.unwrap_or_else(|error| {
        (marks::failure(format!("its result cannot be encoded: {error}")), ContentHash::default())
    })
}
