//! What a proposer knows under one ballot: promises, proposals in flight and open `Confirm` rounds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::base::life::Life;
use crate::cluster::membership::Configurations;
use crate::cluster::quorums::Quorums;
use crate::protocol::message::Promise;
use crate::protocol::round_id::RoundId;
use crate::protocol::value::Value;
use crate::roles::lease::HeldLease;

/// What a slot needs in the log queue of an acceptor besides its value: the record of the vote, the
/// answer, and the record of the choice.
const SLOT_BYTES: usize = 96;

/// The state of a proposer under one ballot, from the start of its campaign until it gives the
/// ballot up.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LeaderState {
    pub(crate) ballot: Ballot,
    /// In a leadership transfer: the ballot of the previous leader, which gave it up.
    pub(crate) given_up: Option<Ballot>,
    /// The first slot that the campaign asks the acceptors to report.
    pub(crate) first: Slot,
    pub(crate) started: Time,
    pub(crate) elected: bool,
    /// The first slot of this leadership is chosen.
    pub(crate) ready: bool,
    /// All slots below are proposed or known to be chosen.
    pub(crate) next_to_propose: Slot,
    /// The first slot that this leader proposed.
    pub(crate) first_proposed: Option<Slot>,
    /// The slot after the last one that an acceptor reported.
    pub(crate) reported_end: Slot,
    /// The highest trim point in any promise. Slots below it are chosen. The leader does not
    /// propose them: its learner fetches them from other nodes.
    pub(crate) trimmed: Slot,
    /// Since when this node has been missing slots below `trimmed`.
    pub(crate) behind_since: Option<Time>,
    pub(crate) in_flight: BTreeMap<Slot, InFlight>,
    /// The acceptors that sent a `Nack`, each with the higher ballot that it promised.
    pub(crate) refused_by: BTreeMap<NodeId, Ballot>,
    /// When the first `Nack` arrived.
    pub(crate) refused_since: Option<Time>,
    /// The acceptors that have answered since then. Recorded only if a leader needs fewer nodes
    /// than an election.
    #[serde(default)]
    pub(crate) answered: BTreeSet<NodeId>,
    pub(crate) prepare_at: Time,
    pub(crate) accept_at: Time,
    pub(crate) rounds: Rounds,
    /// Up to this time the leader accepts no commands, because it transfers its leadership.
    pub(crate) paused_until: Time,
    /// The leader has reported that all its proposals are chosen.
    pub(crate) reported_all_chosen: bool,
    /// Replicated time, and the local time at which it had this value.
    pub(crate) clock: (Time, Time),
    /// An announcement of the date has a slot, and none was refused since then.
    #[serde(default)]
    pub(crate) has_date: bool,
    /// [`Effect::Stamps`](crate::Effect::Stamps) is due.
    #[serde(default)]
    pub(crate) must_report_clock: bool,
    /// The slot and the time stamp of the newest batch of this leadership. Recorded only while a
    /// timer of the state machine is set.
    pub(crate) stamped: Option<(Slot, Time)>,
    /// The next free slot gets a batch without commands.
    pub(crate) empty_wanted: bool,
    /// The earliest time for the next batch without commands.
    pub(crate) empty_after: Time,
    /// For each acceptor that promised: where its next page begins, or `None` after the last page.
    promises: BTreeMap<NodeId, Option<Slot>>,
    /// For each slot: the reported value with the highest ballot.
    reported: BTreeMap<Slot, (Ballot, Value)>,
}

/// A proposal that is not yet known to be chosen.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct InFlight {
    pub(crate) value: Value,
    pub(crate) sent: Time,
    pub(crate) attempts: u32,
}

impl LeaderState {
    pub(crate) fn new(ballot: Ballot, given_up: Option<Ballot>, first: Slot, now: Time) -> Self {
        LeaderState {
            ballot,
            given_up,
            first,
            started: now,
            elected: false,
            ready: false,
            next_to_propose: first,
            first_proposed: None,
            reported_end: first,
            trimmed: Slot(0),
            behind_since: None,
            in_flight: BTreeMap::new(),
            refused_by: BTreeMap::new(),
            refused_since: None,
            answered: BTreeSet::new(),
            prepare_at: now,
            accept_at: now,
            rounds: Rounds::new(now),
            paused_until: Time(0),
            reported_all_chosen: false,
            clock: (Time(0), now),
            has_date: false,
            must_report_clock: false,
            stamped: None,
            empty_wanted: false,
            empty_after: Time(0),
            promises: BTreeMap::new(),
            reported: BTreeMap::new(),
        }
    }

    /// Handles one page of a promise. The reported values count even if an earlier page is missing.
    /// It skips only values for slots below `next_to_propose` and values that were accepted under
    /// this ballot or a higher one. The acceptor's progress advances only if the page continues
    /// where the previous pages ended.
    pub(crate) fn add_page(&mut self, from: NodeId, page: Promise) {
        let covered = self.promises.entry(from).or_insert(Some(self.first));
        if let Some(reached) = *covered
            && page.first <= reached
            && page.next.is_none_or(|next| next > reached)
        {
            *covered = page.next;
        }
        self.trimmed = self.trimmed.max(page.trimmed);
        for accepted in page.accepted {
            if accepted.ballot >= self.ballot || accepted.slot < self.next_to_propose {
                continue;
            }
            self.reported_end = self.reported_end.max(accepted.slot.next());
            let known = self.reported.get(&accepted.slot).map(|(ballot, _)| *ballot);
            if known.is_none_or(|known| known < accepted.ballot) {
                self.reported.insert(accepted.slot, (accepted.ballot, accepted.value));
            }
        }
    }

    /// The next life of an acceptor is the member now. It has promised and granted nothing. The
    /// values that the former life has reported stay: they are genuine proposals.
    pub(crate) fn forget_former_life(&mut self, now: Time, acceptor: NodeId) {
        self.promises.remove(&acceptor);
        self.rounds.drop_lease(now);
    }

    /// An acceptor has sent `Nack` or `Confirmed`.
    pub(crate) fn on_answer(&mut self, from: NodeId, quorums: &Quorums) {
        if self.refused_since.is_some() && self.needs_fewer_than_an_election(quorums) {
            self.answered.insert(from);
        }
    }

    /// Whether this leader works, and a new campaign would lack acceptors.
    pub(crate) fn is_irreplaceable(&self, quorums: &Quorums) -> bool {
        self.needs_fewer_than_an_election(quorums) && !quorums.is_phase1(&self.answered)
    }

    fn needs_fewer_than_an_election(&self, quorums: &Quorums) -> bool {
        self.elected && quorums.phase2() < quorums.phase1()
    }

    /// Where the acceptor's next page begins; `None` if it has reported everything.
    pub(crate) fn next_page(&self, acceptor: NodeId) -> Option<Slot> {
        self.promises.get(&acceptor).copied().unwrap_or(Some(self.first))
    }

    /// The size of the values that are reported or in flight, in the slots below `end`.
    pub(crate) fn reported_bytes(&self, end: Slot) -> usize {
        let waiting = self.reported.range(self.next_to_propose.min(end)..end);
        let in_flight = self.in_flight.range(..end).map(|(_, flight)| &flight.value);
        waiting.map(|(_, (_, value))| value).chain(in_flight).map(Value::size).sum()
    }

    /// The bytes that the slots in flight need in the log queue of an acceptor.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight.values().map(|flight| flight.value.size() + SLOT_BYTES).sum()
    }

    /// Whether a phase 1 quorum has promised, each acceptor with at least one page.
    pub(crate) fn is_promised(&self, quorums: &Quorums) -> bool {
        quorums.is_phase1(self.promises.keys())
    }

    /// Whether a phase 1 quorum has promised and has reported this slot.
    pub(crate) fn has_reported(&self, slot: Slot, quorums: &Quorums) -> bool {
        quorums.is_phase1(self.reporters(|reached| reached > slot))
    }

    /// Whether a phase 1 quorum has reported its whole log.
    pub(crate) fn has_reported_all(&self, quorums: &Quorums) -> bool {
        quorums.is_phase1(self.reporters(|_| false))
    }

    fn reporters(&self, reached_enough: impl Fn(Slot) -> bool) -> impl Iterator<Item = &NodeId> {
        let reported = move |reached: &Option<Slot>| reached.is_none_or(&reached_enough);
        self.promises.iter().filter(move |(_, reached)| reported(reached)).map(|(node, _)| node)
    }

    /// The value that must be proposed for a slot that a phase 1 quorum has reported. It is the
    /// reported value with the highest ballot. A gap below a reported slot is filled with a no-op.
    /// `None`: the slot is free for a new value.
    pub(crate) fn required_value(&mut self, slot: Slot) -> Option<Value> {
        match self.reported.remove(&slot) {
            Some((_, value)) => Some(value),
            None => (slot < self.reported_end).then_some(Value::Noop),
        }
    }

    /// Removes the state of all slots below `next`, which are known to be chosen.
    pub(crate) fn remove_below(&mut self, next: Slot) {
        self.in_flight = self.in_flight.split_off(&next);
        self.reported = self.reported.split_off(&next);
        self.next_to_propose = self.next_to_propose.max(next);
    }

    /// The time stamp for a batch: the last known replicated time plus the time since then.
    pub(crate) fn stamp(&self, now: Time) -> Time {
        let (replicated, local) = self.clock;
        replicated.after(now.since(local))
    }

    /// The local time at which [`Self::stamp`] returns `stamp`.
    pub(crate) fn local_time_of(&self, stamp: Time) -> Time {
        let (replicated, local) = self.clock;
        local.after(stamp.since(replicated))
    }
}

/// The numbered `Confirm` rounds of a leader. In each round it asks the acceptors whether they have
/// promised a higher ballot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rounds {
    open: BTreeMap<u64, Round>,
    last: u64,
    /// When a quorum last completed a round.
    pub(crate) confirmed: Time,
    /// When the next round is due, unless a narrow one stays open.
    pub(crate) due: Time,
    /// The lease from the newest round in which a quorum granted one.
    pub(crate) lease: HeldLease,
    /// Rounds sent up to this time grant no lease. The local clock stopped at some moment before
    /// this time, so it does not show the true age of these rounds. Or a former life may have
    /// answered them.
    distrusted: Option<Time>,
    /// The quorum that has completed the last round for all acceptors.
    #[serde(default)]
    quickest: BTreeSet<NodeId>,
    /// Until this time, a round for reads asks only those.
    #[serde(default)]
    narrow_until: Time,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Round {
    sent: Time,
    next: Slot,
    /// Whether the leader knew all values that earlier leaders had chosen when it sent this round.
    may_read: bool,
    configurations: Configurations,
    answered: BTreeSet<NodeId>,
    granted_by: BTreeSet<NodeId>,
    reads: Vec<u64>,
    /// `None` for a round that has asked all acceptors.
    #[serde(default)]
    widens_at: Option<Time>,
}

/// The maximum number of open rounds. The reads of an older round move to the next one.
/// It must exceed the number of rounds in one round trip.
const OPEN_ROUNDS_MAX: usize = 256;

impl Rounds {
    fn new(now: Time) -> Self {
        Rounds {
            open: BTreeMap::new(),
            last: 0,
            confirmed: now,
            due: now,
            lease: HeldLease::default(),
            distrusted: None,
            quickest: BTreeSet::new(),
            narrow_until: Time(0),
        }
    }

    /// A round asks all acceptors. The quorum that answers first may serve alone until this time.
    pub(crate) fn allow_narrow_rounds(&mut self, until: Time) {
        self.quickest.clear();
        self.narrow_until = until;
    }

    /// The acceptors for a narrow round, if one is allowed.
    pub(crate) fn narrow(&self, now: Time, quorums: &Quorums) -> Option<BTreeSet<NodeId>> {
        let is_allowed = now < self.narrow_until && quorums.is_phase2(&self.quickest);
        is_allowed.then(|| self.quickest.clone())
    }

    /// The newest round is narrow. If it is still open at this time, one for all acceptors is due.
    pub(crate) fn widen_at(&mut self, time: Time) {
        if let Some(mut newest) = self.open.last_entry() {
            newest.get_mut().widens_at = Some(time);
        }
    }

    /// When the next round for all acceptors is due.
    pub(crate) fn next_due(&self) -> Time {
        let widens_at = self.open.last_key_value().and_then(|(_, newest)| newest.widens_at);
        widens_at.map_or(self.due, |time| time.min(self.due))
    }

    /// Drops the lease, and takes none from the rounds that are open.
    pub(crate) fn drop_lease(&mut self, now: Time) {
        self.lease = HeldLease::default();
        self.distrusted = Some(now);
    }

    /// Starts a round that confirms `reads`. No read waits for a slot at or above `next`.
    /// `reads` is `None` if the leader may not answer reads yet.
    pub(crate) fn start(
        &mut self,
        now: Time,
        next: Slot,
        configurations: &Configurations,
        reads: Option<Vec<u64>>,
    ) -> u64 {
        self.last += 1;
        let configurations = configurations.clone();
        let may_read = reads.is_some();
        let reads = reads.unwrap_or_default();
        let round = Round {
            sent: now,
            next,
            may_read,
            configurations,
            answered: BTreeSet::new(),
            granted_by: BTreeSet::new(),
            reads,
            widens_at: None,
        };
        self.open.insert(self.last, round);
        if self.open.len() > OPEN_ROUNDS_MAX
            && let Some((_, oldest)) = self.open.pop_first()
            && let Some(mut second) = self.open.first_entry()
        {
            second.get_mut().reads.extend(oldest.reads);
        }
        self.last
    }

    /// Handles an answer. If it completes a phase 2 quorum, it confirms the reads of this round and
    /// of all earlier rounds. It returns them with the slot that each must wait for.
    ///
    /// Invariant: a confirmed read waits for every slot below the `next` of the answered round,
    /// even if the read belongs to an earlier round with a lower `next`. The quorum belongs to the
    /// membership that governs the `next` of the answered round. Its answers prove that no higher
    /// ballot had a value chosen in this slot or a later one when the round was sent. They prove
    /// nothing about the slots below: another membership may govern those, and a higher ballot may
    /// have had values chosen there. Checked by the test
    /// `a_read_waits_for_the_slots_of_the_round_that_confirms_it`.
    pub(crate) fn answer(
        &mut self,
        now: Time,
        from: NodeId,
        id: RoundId,
        granted: bool,
    ) -> Vec<(u64, Slot)> {
        let number = id.number();
        let Some(round) = self.open.get_mut(&number) else { return Vec::new() };
        round.answered.insert(from);
        round.granted_by.extend((granted && id.is_understood()).then_some(from));
        let quorums = &round.configurations.at(round.next).quorums;
        let lease =
            HeldLease { asked: round.sent, by: round.granted_by.clone(), length: id.lease() };
        let trusted = self.distrusted.is_none_or(|until| lease.asked > until);
        if trusted && lease.has_quorum(quorums) && lease.asked >= self.lease.asked {
            self.lease = lease;
        }
        if !quorums.is_phase2(&round.answered) {
            return Vec::new();
        }
        self.confirmed = now;
        if now < self.narrow_until && round.widens_at.is_none() {
            self.quickest = round.answered.clone();
        }
        let next = round.next;
        let may_read = round.may_read;
        let mut newer = self.open.split_off(&(number + 1));
        if !may_read {
            // This round confirms only the leadership. The reads of earlier rounds stay open until
            // a later round confirms them.
            self.open.retain(|_, round| !round.reads.is_empty());
            self.open.append(&mut newer);
            return Vec::new();
        }
        let answered = std::mem::replace(&mut self.open, newer);
        let reads = answered.into_values().flat_map(|round| round.reads);
        reads.map(|read| (read, next)).collect()
    }

    /// The life of an acceptor that counts in a round, if that round is open.
    pub(crate) fn life_in(&self, id: RoundId, acceptor: NodeId) -> Option<Life> {
        self.open.get(&id.number()).map(|round| round.configurations.life_at(acceptor, round.next))
    }

    /// When the newest open round with reads was sent.
    pub(crate) fn reads_sent(&self) -> Option<Time> {
        self.open.values().rev().find(|round| !round.reads.is_empty()).map(|round| round.sent)
    }

    /// The number of open rounds. A round is open until a quorum has answered it or a later round.
    /// If the leader may not answer reads yet, an answered round with reads stays open.
    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// The reads that wait for confirmation.
    pub(crate) fn reads(&self) -> impl Iterator<Item = u64> {
        self.open.values().flat_map(|round| round.reads.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::membership::Membership;
    use crate::protocol::value::Batch;

    /// `count` open rounds; the first one has read 7.
    fn open_rounds(count: usize) -> Rounds {
        let voters = (1..=3).map(|id| (NodeId(id), String::new()));
        let genesis = Configurations::genesis(Membership::of_voters(voters).unwrap());
        let mut rounds = Rounds::new(Time(0));
        for round in 0..count {
            let reads = if round == 0 { vec![7] } else { vec![] };
            rounds.start(Time(0), Slot::FIRST, &genesis, Some(reads));
        }
        rounds
    }

    fn confirms(rounds: &mut Rounds, number: u64) -> Vec<(u64, Slot)> {
        assert_eq!(rounds.answer(Time(6), NodeId(1), RoundId(number), false), []);
        rounds.answer(Time(7), NodeId(2), RoundId(number), false)
    }

    #[test]
    fn a_reported_value_delays_later_pages_until_it_is_chosen() {
        let batch = Batch { stamp: Time(0), by: Ballot::ZERO, bytes: vec![0; 100].into() };
        let mut state = LeaderState::new(Ballot::ZERO, None, Slot(1), Time(0));
        let bytes = |state: &LeaderState| [1, 2].map(|end| state.reported_bytes(Slot(end)));
        state.reported.insert(Slot(1), (Ballot::ZERO, Value::Commands(batch)));
        assert_eq!(bytes(&state), [0, 100]);
        let value = state.required_value(Slot(1)).unwrap();
        state.in_flight.insert(Slot(1), InFlight { value, sent: Time(0), attempts: 0 });
        assert_eq!(bytes(&state), [0, 100]);
        state.remove_below(Slot(2));
        assert_eq!(bytes(&state), [0, 0]);
    }

    #[test]
    fn the_reads_of_the_oldest_round_move_to_the_next_if_too_many_are_open() {
        assert_eq!(confirms(&mut open_rounds(OPEN_ROUNDS_MAX), 1), [(7, Slot::FIRST)]);
        let mut rounds = open_rounds(OPEN_ROUNDS_MAX + 1);
        assert_eq!(rounds.open_count(), OPEN_ROUNDS_MAX);
        assert_eq!(confirms(&mut rounds, 1), []);
        assert_eq!(confirms(&mut rounds, 2), [(7, Slot::FIRST)]);
    }

    #[test]
    fn a_read_waits_for_the_slots_of_the_round_that_confirms_it() {
        let mut rounds = open_rounds(1);
        let configurations = rounds.open[&1].configurations.clone();
        rounds.start(Time(0), Slot(9), &configurations, Some(vec![8]));
        assert_eq!(confirms(&mut rounds, 2), [(7, Slot(9)), (8, Slot(9))]);
    }

    #[test]
    fn a_round_of_a_leader_that_may_not_read_confirms_no_read() {
        let mut rounds = open_rounds(2);
        let configurations = rounds.open[&1].configurations.clone();
        rounds.start(Time(5), Slot(9), &configurations, None);
        assert_eq!(confirms(&mut rounds, 3), []);
        assert_eq!((rounds.confirmed, rounds.open_count()), (Time(7), 1));
        assert_eq!(confirms(&mut rounds, 1), [(7, Slot::FIRST)]);
    }
}
