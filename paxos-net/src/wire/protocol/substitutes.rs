//! Substitutes for responses that a connection cannot carry.

use paxos_core::FrameworkVersion;
use paxos_core::internal::{Outcome, Page, marks, oversized_reply};
use paxos_core::service::batch::COMMAND_MAX;

use super::{ClientResponse, Refused, Response, Unavailable};

/// A result of more bytes waits apart from other responses.
const SMALL_MAX: usize = 512 << 10;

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
        self.exceeding(COMMAND_MAX)
    }

    /// Replaces a refusal that a client of this version could not decode.
    #[inline]
    pub fn restrict_to_version(&mut self, version: FrameworkVersion) {
        if let Response::Refused(why @ Refused::PendingFull) = &mut self.response
            && !version.has_pending_entries()
        {
            *why = Refused::NoSpace;
        }
    }

    /// The size of the reply, the answer or the events in bytes, without the prefix of a replay.
    pub(crate) fn result_size(&self) -> usize {
        match &self.response {
            Response::Done(Outcome::Replied(reply)) => {
                marks::replayed_in(reply).map_or(reply.len(), |original| original.len())
            }
            Response::Watched(Page::Events { events, .. }) => {
                events.iter().map(|event| event.topic.len() + event.bytes.len()).sum()
            }
            _ => self.payload_size(),
        }
    }

    pub(crate) fn is_large(&self) -> bool {
        self.result_size() > SMALL_MAX
    }

    /// Replaces a result of more than `limit` bytes.
    pub(crate) fn restrict_to_size(&mut self, limit: usize) {
        if self.result_size() > limit {
            *self = self.exceeding(limit);
        }
    }

    /// The substitute while there is no memory for this response. The client repeats its call, and
    /// a command then gets its stored reply.
    pub(crate) fn postponed(&self) -> Self {
        let response = match self.response {
            Response::Done(_) => Response::Unknown { why: Unavailable::default() },
            _ => Response::Refused(Refused::Busy),
        };
        ClientResponse { response, ..*self }
    }

    fn exceeding(&self, limit: usize) -> Self {
        let size = self.result_size();
        let response = match &self.response {
            Response::Answer { .. } => {
                Response::Refused(Refused::TooLarge { size: size as u64, limit: limit as u64 })
            }
            Response::Done(Outcome::Replied(_)) => {
                Response::Done(Outcome::Replied(oversized_reply(size, limit).into()))
            }
            Response::Watched(Page::Events { events, end }) => {
                let last = events.last().map_or(*end, |event| event.position);
                Response::Watched(Page::Lagged { next: last.slot.next() })
            }
            _ => Response::Unknown { why: Unavailable::default() },
        };
        ClientResponse { response, ..*self }
    }

    /// On the connection of a client, a repeated reply has the same bytes as the first one.
    pub(crate) fn remove_replay_prefix(&mut self) {
        if let Response::Done(Outcome::Replied(reply)) = &mut self.response
            && let Some(original) = marks::replayed_in(reply)
        {
            *reply = original;
        }
    }
}
