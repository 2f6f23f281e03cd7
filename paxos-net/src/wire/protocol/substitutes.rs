//! Substitutes for responses that a connection cannot carry.

use paxos_core::encoding::marks;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::service::limits::{is_oversized, oversized_reply};
use paxos_core::{Outcome, Page, Rejection};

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

    /// The substitute for this response if it does not fit into a frame to a client of release
    /// 0.2.0 or earlier.
    #[must_use]
    pub fn too_large(&self) -> Self {
        self.exceeding(COMMAND_MAX)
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
            // The nodes of earlier releases report a gap too.
            Response::Watched(Page::Events { events, end }) => {
                let last = events.last().map_or(*end, |event| event.position);
                Response::Watched(Page::Lagged { next: last.slot.next() })
            }
            _ => Response::Unknown { why: Unavailable::default() },
        };
        ClientResponse { response, ..*self }
    }

    /// Replaces what a client of release 0.2.0 or earlier cannot decode. Of the refusals that it
    /// knows, only that of a transfer is final and has a text.
    pub(crate) fn restrict_to_v2(&mut self) {
        // These clients expect a gap in the place of an oversized event.
        if let Response::Watched(page) = &mut self.response
            && let Page::Events { events, end } = page
            && let Some(oversized) = events.iter().position(|event| is_oversized(&event.bytes))
        {
            let next = events[oversized].position.slot.next();
            events.truncate(oversized);
            match events.last() {
                Some(last) => *end = last.position,
                None => *page = Page::Lagged { next },
            }
        }
        if let Response::Refused(Refused::UnsafeChange { why }) = &self.response {
            let why = format!("the membership change is refused: {why}");
            self.response = Response::Refused(Refused::TransferFailed { why });
        }
        // These clients read any reply as "the command ran". A drop also ends their connection, and
        // they then doubt all refusals and most rejections. This one stays certain, claims no
        // earlier command, and makes them abandon the session with its used sequence number.
        if let Response::Done(Outcome::Replied(reply)) = &self.response
            && marks::is_dropped(reply)
        {
            self.response = Response::Done(Outcome::Rejected(Rejection::InvalidKey));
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
        // That release ignores bytes after a reply, so it would read a prefix as a float or byte.
        if let Response::Done(Outcome::Replied(bytes)) | Response::Answer { answer: bytes, .. } =
            &mut self.response
            && marks::failure_in(bytes).is_some()
        {
            bytes.clear();
        }
        if let Response::Watched(Page::Events { events, .. }) = &mut self.response {
            let failed =
                events.iter_mut().filter(|event| marks::failure_in(&event.bytes).is_some());
            for event in failed {
                event.bytes.clear();
            }
        }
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
