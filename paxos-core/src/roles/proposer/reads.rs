//! How a leader answers reads: by a `Confirm` round of a quorum, or by its lease.

use std::time::Duration;

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::protocol::effect::{Effect, Refusal};
use crate::protocol::local::ReadLevel;
use crate::protocol::message::AcceptorMessage;
use crate::protocol::round_id::RoundId;
use crate::roles::lease;

use super::{Proposer, WaitingRead};

/// Under load, a near quorum confirms several rounds in this time. Only the first one asks all
/// acceptors. The others are *narrow*: they ask the quorum that has answered it first. If a
/// narrow round stays open for this time, a node of that quorum may have failed, so all are asked.
const NARROW_TIME: Duration = Duration::from_millis(4);

impl Proposer {
    /// Whether this leader holds a valid lease at `now`. To answer a read, take `now` from the
    /// clock after the learner has stamped the read. The answer may then take any time: the read
    /// reflects at least the state at the moment of its stamp, and the client sent the read before
    /// that moment.
    #[doc(hidden)]
    pub fn has_lease(&self, now: Time) -> bool {
        let membership = self.configurations.at(self.next);
        let lease = self.leadership.as_ref().map(|leadership| &leadership.rounds.lease);
        lease.is_some_and(|lease| lease.is_valid(now, membership))
    }

    /// Whether this leader can answer stamped reads with its lease at `now`.
    #[doc(hidden)]
    pub fn reads_by_lease(&self, now: Time) -> bool {
        self.may_read() && self.has_lease(now)
    }

    pub(super) fn on_read(&mut self, now: Time, read: WaitingRead, out: &mut Vec<Effect>) {
        let refusal = match &self.leadership {
            None => Some(Refusal::NotLeader),
            Some(_) if self.reads.len() >= self.options.reads_max => Some(Refusal::Busy),
            Some(_) => None,
        };
        match refusal {
            Some(refusal) => out.push(Effect::Refuse { ticket: read.ticket, refusal }),
            None => {
                self.reads.push_back(read);
                self.serve_reads(now, out);
            }
        }
    }

    /// Answers the reads that the lease allows, and starts a `Confirm` round for the others.
    pub(super) fn serve_reads(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.read_by_lease(now, out);
        self.confirm_reads(now, out);
    }

    /// A read is answered at the current `next`, not at its stamp: slots in between may contain
    /// values that earlier leaders had chosen.
    fn read_by_lease(&mut self, now: Time, out: &mut Vec<Effect>) {
        let waiting = self.reads.iter().any(|read| read.level == ReadLevel::Lease);
        if !waiting || !self.reads_by_lease(now) {
            return;
        }
        let next = self.next;
        self.reads.retain(|read| {
            let ready = read.level == ReadLevel::Lease && read.next <= next;
            if ready {
                let ticket = read.ticket;
                let level = read.level;
                out.push(Effect::ReadReady { ticket, next, level });
            }
            !ready
        });
    }

    /// Starts a `Confirm` round for the waiting reads. While a round with reads is open, further
    /// reads share the next one. If the quorum is far away, that one starts before the answer.
    fn confirm_reads(&mut self, now: Time, out: &mut Vec<Effect>) {
        let ready =
            self.reads.front().is_some_and(|read| read.next <= self.next) && self.may_read();
        if !ready {
            return;
        }
        let Some(leadership) = &mut self.leadership else { return };
        let due = match (leadership.rounds.reads_sent(), self.timers.read_spacing) {
            (None, _) => now,
            (Some(sent), Some(spacing)) => sent.after(spacing),
            (Some(_), None) => return,
        };
        let quorums = &self.configurations.at(self.next).quorums;
        if due > now {
            leadership.rounds.due = leadership.rounds.due.min(due);
        } else if let Some(acceptors) = leadership.rounds.narrow(now, quorums) {
            self.start_round(now, |acceptor| acceptors.contains(&acceptor), out);
            if let Some(leadership) = &mut self.leadership {
                leadership.rounds.widen_at(now.after(NARROW_TIME));
            }
        } else {
            self.confirm(now, out);
        }
    }

    /// Starts a `Confirm` round: asks all acceptors whether they have promised a higher ballot.
    pub(super) fn confirm(&mut self, now: Time, out: &mut Vec<Effect>) {
        let interval = self.confirm_interval();
        let Some(leadership) = self.leadership.as_mut() else { return };
        leadership.rounds.due = now.after(interval);
        if self.timers.has_near_quorum {
            leadership.rounds.allow_narrow_rounds(now.after(NARROW_TIME));
        }
        self.start_round(now, |_| true, out);
        if self.safe > Slot::FIRST {
            for witness in self.configurations.at(self.next).witnesses() {
                out.push(self.send(witness, AcceptorMessage::Trim { below: self.safe }));
            }
        }
    }

    /// Leaving out an acceptor is safe: it has the same effect as a lost message.
    fn start_round(&mut self, now: Time, asks: impl Fn(NodeId) -> bool, out: &mut Vec<Effect>) {
        let reads = self.take_ready_reads();
        let Some(leadership) = self.leadership.as_mut() else { return };
        let number = leadership.rounds.start(now, self.next, &self.configurations, reads);
        let RoundId(round) = RoundId::new(number, self.lease);
        let ballot = leadership.ballot;
        let acceptors = self.configurations.at(self.next).quorums.acceptors();
        for acceptor in acceptors.filter(|acceptor| asks(*acceptor)) {
            out.push(self.send(acceptor, AcceptorMessage::Confirm { ballot, round }));
        }
    }

    /// Whether this leader knows every value that earlier leaders may have chosen: a phase 1 quorum
    /// has reported its whole log, and every reported slot is known to be chosen.
    fn may_read(&self) -> bool {
        let quorums = &self.configurations.at(self.next).quorums;
        self.leadership.as_ref().is_some_and(|leadership| {
            leadership.elected
                && leadership.has_reported_all(quorums)
                && self.next >= leadership.reported_end
                && self.next >= leadership.trimmed
        })
    }

    /// The reads for the next `Confirm` round; `None` if this leader may not answer reads yet.
    fn take_ready_reads(&mut self) -> Option<Vec<u64>> {
        if !self.may_read() {
            return None;
        }
        let next = self.next;
        let reads = self.reads.drain(..);
        let (ready, later): (Vec<_>, Vec<_>) = reads.partition(|read| read.next <= next);
        self.reads = later.into();
        Some(ready.into_iter().map(|read| read.ticket).collect())
    }

    /// The maximum interval between two `Confirm` rounds. It is at most a third of a lease, so that
    /// a lease is renewed in time even if one round is lost. `on_beat` has the one exception.
    fn confirm_interval(&self) -> Duration {
        let lease = lease::held_duration(self.lease, self.configurations.at(self.next));
        let interval = self.options.confirm_every;
        if lease.is_zero() { interval } else { interval.min(lease / 3) }
    }

    pub(super) fn on_confirmed(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        round: u64,
        granted: bool,
        out: &mut Vec<Effect>,
    ) {
        let Some(leadership) = &mut self.leadership else { return };
        let life = leadership.rounds.life_in(RoundId(round), from);
        let life = life.unwrap_or_else(|| self.configurations.life_at(from, self.next));
        if life.unmark(ballot) != leadership.ballot {
            return;
        }
        leadership.on_answer(from, &self.configurations.at(self.next).quorums);
        let level = ReadLevel::Linearizable;
        for (ticket, next) in leadership.rounds.answer(now, from, RoundId(round), granted) {
            out.push(Effect::ReadReady { ticket, next, level });
        }
        self.serve_reads(now, out);
    }
}
