//! Limits the votes of a node that catches up. Its log cannot trim them until the replica has
//! reached their slots, which can take an hour.
//!
//! So the node stops voting after 64 MiB of them. If the leader lacks a quorum without it, the
//! leader repeats its proposal, and the node votes for another 64 MiB. In that case its log grows
//! with the writes, and after each 64 MiB, commands wait for that repeat.

use paxos_core::{AcceptorMessage, Message, Slot};

/// The bytes of values for slots that the replica has not reached, beyond which the node votes only
/// if the leader needs it.
const UNAPPLIED_MAX: usize = 64 << 20;

/// Drops proposals as a lossy network would.
#[derive(Debug, Default)]
pub(super) struct VoteLimit {
    /// The bytes admitted since the proposal for slot `since`.
    bytes: usize,
    since: Slot,
    /// The highest slot of a dropped proposal.
    dropped: Slot,
    /// The slot of the first proposal that was dropped since the last vote for a value.
    first_dropped: Option<Slot>,
}

impl VoteLimit {
    /// Whether the roles get this message. `applied` returns the first slot that the replica lacks,
    /// or `None` on a witness.
    pub(super) fn admits(
        &mut self,
        message: &Message,
        applied: impl FnOnce() -> Option<Slot>,
    ) -> bool {
        let Message::Acceptor(AcceptorMessage::Accept { slot, value, .. }) = message else {
            return true;
        };
        if value.size() == 0 {
            return true;
        }
        if self.bytes >= UNAPPLIED_MAX && applied().is_some_and(|next| next <= self.since) {
            if *slot > self.dropped {
                self.dropped = *slot;
                self.first_dropped.get_or_insert(*slot);
                return false;
            }
            // A leader repeats a proposal that lacks a quorum. If it has got past the first dropped
            // one, the other acceptors may only be late.
            if self.first_dropped.take() != Some(*slot) {
                return true;
            }
        }
        self.first_dropped = None;
        if !(1..UNAPPLIED_MAX).contains(&self.bytes) {
            self.bytes = 0;
            self.since = *slot;
        }
        self.bytes += value.size();
        true
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::Batch;
    use paxos_core::{Ballot, Time, Value};

    use super::*;

    /// The proposals that pass. Each comes with its slot and with the position of the replica.
    fn admitted(proposals: impl IntoIterator<Item = (u64, Option<u64>)>) -> Vec<u64> {
        let ballot = Ballot::ZERO;
        let bytes = vec![0; UNAPPLIED_MAX / 2].into();
        let value = Value::Commands(Batch { stamp: Time(0), by: ballot, bytes });
        let mut limit = VoteLimit::default();
        let admit = |(slot, next): (u64, Option<u64>)| {
            let accept = AcceptorMessage::Accept { ballot, slot: Slot(slot), value: value.clone() };
            limit.admits(&Message::Acceptor(accept), || next.map(Slot)).then_some(slot)
        };
        proposals.into_iter().filter_map(admit).collect()
    }

    #[test]
    fn a_witness_and_a_current_replica_always_vote() {
        assert_eq!(admitted((1..9).map(|slot| (slot, None))).len(), 8);
        assert_eq!(admitted((1..9).map(|slot| (slot, Some(slot - 1)))).len(), 8);
    }

    #[test]
    fn beyond_the_limit_a_lagging_replica_votes_only_if_it_is_needed() {
        let slots = [11, 12, 13, 14, 13, 14, 15];
        assert_eq!(admitted(slots.map(|slot| (slot, Some(1)))), [11, 12, 13, 14]);
    }

    #[test]
    fn one_repeat_of_a_later_slot_admits_only_that_slot() {
        let slots = [11, 12, 13, 14, 14, 15, 16, 15, 17];
        assert_eq!(admitted(slots.map(|slot| (slot, Some(1)))), [11, 12, 14, 15, 17]);
    }
}
