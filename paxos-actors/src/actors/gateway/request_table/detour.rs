//! While a follower encodes its live state for a snapshot, the leader answers its reads.
//!
//! The leader confirms a relayed read like one of its own clients, and asks the rule for access
//! with the identity of the caller. So no guarantee depends on when a detour begins or ends.
//!
//! A read replica relays no reads, because its long queries must not delay the commands of the
//! leader. Stale reads and watchers wait at the follower, so under writes it can fall behind, and
//! fail `/readyz`.

use std::time::Duration;

use paxos_core::{NodeId, ReadLevel, Slot, Time};
use paxos_net::internal::Call;

use super::queues::RequestQueues;
use super::relays::Relays;
use crate::actors::gateway::pending::Pending;

/// Reads wait this long for the state of their node. A shorter wait is not worth a relay.
const WAIT_MAX: Duration = Duration::from_millis(30);

/// A replica that is always slow answers its reads again after this many rounds.
const ROUNDS_MAX: u32 = 32;

/// The expected bytes of the answers under way. They share a lane of the link with the replies to
/// commands. By default it queues twice as much, and drops the rest.
const WINDOW_BYTES: usize = 512 << 10;

/// The expected size of an answer before the first one, and the lowest one.
const FIRST_ANSWER_BYTES: usize = 32 << 10;
const ANSWER_BYTES_MIN: usize = 256;

/// Decides when reads are relayed, and how many.
#[derive(Debug, Default)]
pub(super) struct Detour {
    phase: ReplicaPhase,
    /// The leader, if it may answer in the place of this node.
    substitute: Option<NodeId>,
    /// The first slot that this node has not applied.
    next: Slot,
    /// The size of recent answers. It rises at once, and falls slowly.
    answer_bytes: Option<usize>,
    /// Whether reads may be among the relays.
    is_used: bool,
}

/// Where the reads in flight are answered sooner.
#[derive(Clone, Copy, Debug)]
pub(super) enum Redirection {
    ToLeader,
    Back,
}

#[derive(Clone, Copy, Debug, Default)]
enum ReplicaPhase {
    #[default]
    Free,
    /// It has been encoding since this time, for less than [`WAIT_MAX`].
    Starting(Time),
    Encoding,
    /// It applies what was chosen meanwhile. A round lasts from the arrival of a read index until
    /// that is applied, and a short round is the last one.
    CatchingUp {
        rounds: u32,
        index: Option<(Slot, Time)>,
    },
}

impl Detour {
    /// Whether reads are relayed to this leader.
    pub(super) fn leads_to(&self, leader: NodeId) -> bool {
        self.is_needed() && self.substitute == Some(leader)
    }

    pub(super) fn on_read_index(&mut self, now: Time, slot: Slot) {
        if let ReplicaPhase::CatchingUp { index: index @ None, .. } = &mut self.phase {
            *index = Some((slot, now));
            self.on_applied(now, self.next);
        }
    }

    pub(super) fn on_applied(&mut self, now: Time, next: Slot) {
        self.next = next;
        if let ReplicaPhase::CatchingUp { rounds, index: Some((slot, arrived)) } = self.phase
            && slot <= next
        {
            self.phase = if now.since(arrived) <= WAIT_MAX || rounds + 1 == ROUNDS_MAX {
                ReplicaPhase::Free
            } else {
                ReplicaPhase::CatchingUp { rounds: rounds + 1, index: None }
            };
        }
    }

    pub(super) fn on_encoding(&mut self, now: Time, is_encoding: bool) {
        use ReplicaPhase::{CatchingUp, Encoding, Free, Starting};
        self.phase = match self.phase {
            Free if is_encoding => Starting(now),
            Starting(_) if !is_encoding => Free,
            Starting(since) if now.since(since) >= WAIT_MAX => Encoding,
            Encoding if !is_encoding => CatchingUp { rounds: 0, index: None },
            CatchingUp { .. } if is_encoding => Encoding,
            unchanged => unchanged,
        };
    }

    /// Decides whether reads go to this `substitute`, and returns which reads in flight must move.
    pub(super) fn redirect(&mut self, substitute: Option<NodeId>) -> Option<Redirection> {
        self.substitute = substitute.filter(|_| self.is_needed());
        let was_used = std::mem::replace(&mut self.is_used, self.substitute.is_some());
        if self.is_used {
            Some(Redirection::ToLeader)
        } else {
            was_used.then_some(Redirection::Back)
        }
    }

    /// Takes the queued reads that are relayed to this leader now.
    pub(super) fn take_reads(
        &self,
        leader: NodeId,
        queues: &mut RequestQueues,
        relays: &Relays,
    ) -> Vec<Pending> {
        if !self.leads_to(leader) {
            return Vec::new();
        }
        let mut reads = queues.remove_queries(may_relay);
        if !reads.is_empty() {
            let under_way = relays.iter().filter(|pending| may_relay(pending)).count();
            let room = self.window().saturating_sub(under_way);
            queues.requeue(reads.split_off(room.min(reads.len())));
        }
        reads
    }

    /// Whether this relayed request is a read that this node could answer itself.
    pub(super) fn carries(&self, pending: &Pending) -> bool {
        self.is_used && may_relay(pending)
    }

    pub(super) fn on_answer(&mut self, bytes: usize) {
        let before = self.answer_bytes.unwrap_or(FIRST_ANSWER_BYTES);
        self.answer_bytes = Some(bytes.max(before - before / 16).max(ANSWER_BYTES_MIN));
    }

    fn is_needed(&self) -> bool {
        matches!(self.phase, ReplicaPhase::Encoding | ReplicaPhase::CatchingUp { .. })
    }

    /// The number of reads that may be under way.
    fn window(&self) -> usize {
        (WINDOW_BYTES / self.answer_bytes.unwrap_or(FIRST_ANSWER_BYTES)).max(1)
    }
}

/// Whether a request may take the detour. A read of a peer never makes a second hop.
pub(super) fn may_relay(pending: &Pending) -> bool {
    matches!(pending.call, Call::Query { level: ReadLevel::Linearizable | ReadLevel::Lease, .. })
        && !pending.is_from_peer()
        && !pending.stays_local
}
