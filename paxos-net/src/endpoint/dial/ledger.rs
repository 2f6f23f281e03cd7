//! The messages that are under way on one lane.
//!
//! The roles repeat every message that has no answer, because connections and full queues lose
//! messages. But a live connection loses none. A second copy would only make a slow link slower,
//! and cause more copies. So the link drops it.

use std::collections::VecDeque;
use std::time::Duration;

use paxos_core::internal::SnapshotMessage;
use paxos_core::{AcceptorMessage, Ballot, LearnerMessage, Message, ProposerMessage, Slot};
use rustc_hash::FxHashSet;
use tokio::time::Instant;

use crate::wire::protocol::Relay;

/// After its arrival, a message has this long to be processed and answered. Then a copy is sent,
/// since the peer may have dropped the message.
const GRACE: Duration = Duration::from_secs(1);

/// Further messages are sent without an entry.
const ENTRIES_MAX: usize = 1 << 16;

/// Smaller responses of a gateway are not worth an entry.
const RESPONSE_BYTES_MIN: usize = 1024;

/// Two messages with the same key serve the same purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CopyKey {
    Accept(Ballot, Slot),
    Promise(Ballot, Slot),
    Fill(Slot),
    Chunk(Slot, u64),
    Response(u64),
}

impl CopyKey {
    /// `None`: the message is small, or never repeated.
    pub(super) fn of_message(message: &Message) -> Option<Self> {
        Some(match message {
            Message::Acceptor(AcceptorMessage::Accept { ballot, slot, .. }) => {
                Self::Accept(*ballot, *slot)
            }
            Message::Proposer(ProposerMessage::Promise(page)) if !page.accepted.is_empty() => {
                Self::Promise(page.ballot, page.first)
            }
            Message::Learner(LearnerMessage::Fill { first, chosen, .. }) if !chosen.is_empty() => {
                Self::Fill(*first)
            }
            Message::Snapshot(SnapshotMessage::Chunk { snapshot, offset, bytes })
                if !bytes.is_empty() =>
            {
                Self::Chunk(snapshot.end, *offset)
            }
            _ => return None,
        })
    }

    /// Requests have no key, because a gateway groups them anew. It waits for [`Ledger::lag`].
    pub(super) fn of_relay(relay: &Relay) -> Option<Self> {
        let Relay::Responses(responses) = relay else { return None };
        let [response] = responses.as_slice() else { return None };
        (response.payload_size() >= RESPONSE_BYTES_MIN).then_some(Self::Response(response.id))
    }
}

/// What one lane has sent on the current connection.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The number of bytes that were queued, and of those that have arrived.
    pub(super) queued: u64,
    pub(super) arrived: u64,
    /// The messages with a key that are under way, each with the count of bytes at its end.
    under_way: VecDeque<(u64, CopyKey)>,
    /// Those that have arrived, each with the end of its grace.
    in_grace: VecDeque<(Instant, CopyKey)>,
    keys: FxHashSet<CopyKey>,
    /// `queued` at the calls of [`Ledger::lag`], as far as these bytes have not arrived.
    samples: VecDeque<(u64, Instant)>,
}

impl Ledger {
    /// Whether a copy of this message is under way or in its grace.
    pub(super) fn has_copy(&mut self, now: Instant, key: CopyKey) -> bool {
        while let Some((_, expired)) = self.in_grace.pop_front_if(|(until, _)| *until <= now) {
            self.keys.remove(&expired);
        }
        self.keys.contains(&key)
    }

    pub(super) fn on_queued(&mut self, bytes: usize, key: Option<CopyKey>) {
        self.queued += bytes as u64;
        if let Some(key) = key
            && self.keys.len() < ENTRIES_MAX
        {
            self.keys.insert(key);
            self.under_way.push_back((self.queued, key));
        }
    }

    /// The first `bytes` bytes have arrived.
    pub(super) fn on_arrived(&mut self, now: Instant, bytes: u64) {
        self.arrived = bytes;
        while let Some((_, key)) = self.under_way.pop_front_if(|(end, _)| *end <= bytes) {
            self.in_grace.push_back((now + GRACE, key));
        }
        while self.samples.pop_front_if(|(end, _)| *end <= bytes).is_some() {}
    }

    /// Allows a copy of every message, because their answers may be lost.
    pub(super) fn forget_copies(&mut self) {
        self.under_way.clear();
        self.in_grace.clear();
        self.keys.clear();
    }

    /// The age of the oldest byte that has not arrived. It is as exact as the calls are frequent.
    pub(super) fn lag(&mut self, now: Instant) -> Duration {
        let sampled = self.samples.back().map_or(self.arrived, |(end, _)| *end);
        if self.queued > sampled && self.samples.len() < ENTRIES_MAX {
            self.samples.push_back((self.queued, now));
        }
        self.samples.front().map_or(Duration::ZERO, |(_, at)| now.duration_since(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: CopyKey = CopyKey::Fill(Slot(7));

    #[test]
    fn a_message_is_sent_again_only_after_its_arrival_and_its_grace() {
        let mut ledger = Ledger::default();
        let start = Instant::now();
        ledger.on_queued(10, None);
        ledger.on_queued(90, Some(KEY));
        ledger.on_arrived(start, 99);
        let later = start + 60 * GRACE;
        assert!(ledger.has_copy(later, KEY) && !ledger.has_copy(later, CopyKey::Fill(Slot(8))));
        ledger.on_arrived(later, 100);
        assert!(ledger.has_copy(later + GRACE / 2, KEY));
        assert!(!ledger.has_copy(later + GRACE, KEY));
    }

    #[test]
    fn the_first_chunk_is_no_copy_of_the_request_to_wait_for_it() {
        let snapshot = paxos_core::internal::Manifest::unexported(Slot(7));
        let wait = SnapshotMessage::Chunk { snapshot, offset: 0, bytes: bytes::Bytes::new() };
        assert_eq!(CopyKey::of_message(&Message::Snapshot(wait)), None);
    }

    #[test]
    fn the_lag_is_the_age_of_the_oldest_byte_under_way() {
        let mut ledger = Ledger::default();
        let start = Instant::now();
        for second in 0..3 {
            ledger.on_queued(10, None);
            assert_eq!(ledger.lag(start + second * GRACE), second * GRACE);
        }
        ledger.on_arrived(start, 15);
        assert_eq!(ledger.lag(start + 3 * GRACE), 2 * GRACE);
        ledger.on_arrived(start, 30);
        assert_eq!(ledger.lag(start + 3 * GRACE), Duration::ZERO);
    }
}
