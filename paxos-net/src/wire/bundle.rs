//! One frame for many small commands, or for their replies. The payloads share its memory.

use bytes::Bytes;
use paxos_core::{NodeId, Operation, Outcome, SessionId, payload};
use serde::{Deserialize, Serialize};

use crate::wire::protocol::{Call, ClientRequest, ClientResponse, Response};

/// No other frame begins like this.
pub(crate) const MARKER: [u8; 11] = [0xff; 11];
pub(crate) const PAYLOAD_MAX: usize = 1024;

#[derive(Serialize, Deserialize)]
pub(crate) struct Borrowed<'a>(#[serde(with = "payload")] pub(crate) &'a [u8]);

pub(crate) fn requests(frame: &Bytes, mut each: impl FnMut(ClientRequest)) -> Option<()> {
    let mut rest = frame.strip_prefix(&MARKER)?;
    while !rest.is_empty() {
        let ((id, timeout_ms, session, sequence, command), after) =
            postcard::take_from_bytes::<(u64, u64, SessionId, u64, &[u8])>(rest).ok()?;
        let command = frame.slice_ref(command);
        let call = Call::Operate(Operation::Run { session, sequence, command });
        each(ClientRequest { id, timeout_ms, call });
        rest = after;
    }
    Some(())
}

pub(crate) fn responses(frame: &Bytes, mut each: impl FnMut(ClientResponse)) -> Option<()> {
    let mut rest = frame.strip_prefix(&MARKER)?;
    while !rest.is_empty() {
        let ((id, leader, reply), after) =
            postcard::take_from_bytes::<(u64, Option<NodeId>, &[u8])>(rest).ok()?;
        let response = Response::Done(Outcome::Replied(frame.slice_ref(reply)));
        each(ClientResponse { id, leader, response });
        rest = after;
    }
    Some(())
}

pub(crate) fn reply(response: &ClientResponse) -> Option<impl Serialize> {
    let Response::Done(Outcome::Replied(reply)) = &response.response else { return None };
    (reply.len() <= PAYLOAD_MAX).then_some((response.id, response.leader, Borrowed(reply)))
}
