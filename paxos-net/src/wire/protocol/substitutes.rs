//! Substitutes for responses that a connection cannot carry.

use paxos_core::encoding::marks;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{Outcome, Rejection};

use super::{ClientResponse, Refused, Response, Unavailable};

impl ClientResponse {
    /// The size of the reply or answer in bytes; 0 for any other response.
    pub fn payload_size(&self) -> usize {
        match &self.response {
            Response::Done(Outcome::Replied(bytes)) | Response::Answer { answer: bytes, .. } => {
                bytes.len()
            }
            _ => 0,
        }
    }

    /// The substitute for this response if it does not fit into a frame.
    #[must_use]
    pub fn too_large(&self) -> Self {
        let (size, limit) = (self.payload_size() as u64, COMMAND_MAX as u64);
        let response = match self.response {
            Response::Answer { .. } => Response::Refused(Refused::TooLarge { size, limit }),
            Response::Done(Outcome::Replied(_)) => {
                let reason =
                    format!("its reply of {size} bytes exceeds the limit of {limit} bytes");
                Response::Done(Outcome::Replied(marks::failure(reason).into()))
            }
            _ => Response::Unknown { why: Unavailable::default() },
        };
        ClientResponse { response, ..*self }
    }

    /// Replaces what a client of release 0.2.0 or earlier cannot decode. Of the refusals that it
    /// knows, only that of a transfer is final and has a text.
    pub(crate) fn restrict_to_v2(&mut self) {
        if let Response::Refused(Refused::UnsafeChange { why }) = &self.response {
            let why = format!("the membership change is refused: {why}");
            self.response = Response::Refused(Refused::TransferFailed { why });
        }
        if let Response::Refused(refused @ Refused::Denied) = &mut self.response {
            *refused = Refused::NotAllowed { identity: "access denied: the caller".to_owned() };
        }
    }

    /// Replaces what a program of release 056cc99 cannot decode.
    pub fn restrict_to_v1(&mut self) {
        if let Response::Refused(Refused::Rejected(rejection))
        | Response::Done(Outcome::Rejected(rejection)) = &mut self.response
            && matches!(rejection, Rejection::Unreadable(_))
        {
            *rejection = Rejection::NotACommand;
        }
        // That release ignores bytes after a reply, so it would take a mark for a float or a byte.
        if let Response::Done(Outcome::Replied(bytes)) | Response::Answer { answer: bytes, .. } =
            &mut self.response
            && marks::failure_in(bytes).is_some()
        {
            bytes.clear();
        }
    }

    /// On the connection of a client, a repeated reply has the same bytes as the first one.
    pub(crate) fn remove_replay_mark(&mut self) {
        if let Response::Done(Outcome::Replied(reply)) = &mut self.response
            && let Some(unmarked) = marks::replayed_in(reply)
        {
            *reply = unmarked;
        }
    }
}
