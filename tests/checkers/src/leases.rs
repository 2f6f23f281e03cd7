//! No two leaders have valid leases at the same time. This is computed from lease requests, replies
//! and clocks, not from the state of a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_core::internal::{Quorums, RoundId};
use paxos_core::{Ballot, Membership, NodeId, Slot, Time};

/// The number of lease requests of one leader that are remembered. A leader keeps as many open.
const ROUNDS: usize = 256;

/// How long a leader may use the lease of a round, by its own clock.
#[derive(Clone, Copy, Debug)]
pub struct HeldDuration {
    initial: Duration,
    drift_ppm: u64,
}

/// How long the leaders of a cluster with this first membership may use their leases.
pub fn held_duration(genesis: &Membership) -> HeldDuration {
    HeldDuration { initial: genesis.lease, drift_ppm: genesis.drift_ppm }
}

impl HeldDuration {
    fn of(self, round: RoundId) -> Duration {
        let micros = round.lease().unwrap_or(self.initial).as_micros();
        let whole = 1_000_000 + u128::from(self.drift_ppm);
        Duration::from_micros((micros * 1_000_000 / whole) as u64)
    }
}

/// Checks the granted leases.
#[derive(Debug)]
pub struct Leases {
    duration: HeldDuration,
    requested: BTreeMap<NodeId, Requests>,
    /// The lease that each node holds.
    held: BTreeMap<NodeId, HeldLease>,
    /// The newest ballot of each node, and the acceptors that have sent all pages of their promises
    /// for it.
    promised: BTreeMap<NodeId, (Ballot, BTreeSet<NodeId>)>,
    /// The highest ballot that each node has given up.
    ended: BTreeMap<NodeId, Ballot>,
    ignored_an_overlap: bool,
}

/// A lease: its ballot, its end by the clock of the holder, and the acceptors that granted it.
#[derive(Clone, Debug)]
struct HeldLease {
    ballot: Ballot,
    /// The leader may answer reads once it knows every slot below this one.
    reads_from: Slot,
    until: Time,
    by: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Requests {
    ballot: Ballot,
    reads_from: Slot,
    /// The end of the requested lease and the acceptors that granted it, by number of the round.
    rounds: BTreeMap<u64, (Time, BTreeSet<NodeId>)>,
}

impl Leases {
    /// A checker for a cluster with leases of this length.
    pub fn new(duration: HeldDuration) -> Self {
        Leases {
            duration,
            requested: BTreeMap::new(),
            held: BTreeMap::new(),
            promised: BTreeMap::new(),
            ended: BTreeMap::new(),
            ignored_an_overlap: false,
        }
    }

    /// Whether a lease overlapped a valid one, and only a lack of promises made it invalid.
    pub fn has_ignored_an_overlap(&self) -> bool {
        self.ignored_an_overlap
    }

    /// A leader requests a lease. `clock` is the time on its own clock, and `chosen` is the first
    /// slot after all chosen ones.
    pub fn requested(&mut self, ballot: Ballot, round: u64, clock: Time, chosen: Slot) {
        let requested = self.requested.entry(ballot.node).or_default();
        if requested.ballot != ballot {
            *requested = Requests { ballot, reads_from: chosen, rounds: BTreeMap::new() };
        }
        let round = RoundId::from(round);
        let request = || (clock.after(self.duration.of(round)), BTreeSet::new());
        requested.rounds.entry(round.number()).or_insert_with(request);
        if requested.rounds.len() > ROUNDS {
            requested.rounds.pop_first();
        }
    }

    /// The owner of a ballot receives the last page of the promise of an acceptor.
    pub fn promised(&mut self, by: NodeId, ballot: Ballot) {
        let (newest, all) = self.promised.entry(ballot.node).or_default();
        if ballot > *newest {
            *newest = ballot;
            *all = BTreeSet::new();
        }
        if ballot == *newest {
            all.insert(by);
        }
    }

    /// A leader answers a read by its lease, from a state that contains every slot below `next`.
    ///
    /// # Errors
    /// The state lacks a slot that was chosen before the leader requested its first lease.
    pub fn reads(&self, node: NodeId, next: Slot) -> Result<(), String> {
        match self.requested.get(&node) {
            Some(requested) if next < requested.reads_from => {
                let Requests { ballot, reads_from, .. } = requested;
                Err(format!("leases: {ballot} reads below {next}, and not below {reads_from}"))
            }
            _ => Ok(()),
        }
    }

    /// A ballot is given up.
    pub fn ended(&mut self, ballot: Ballot) {
        let ended = self.ended.entry(ballot.node).or_default();
        *ended = ballot.max(*ended);
        if self.held.get(&ballot.node).is_some_and(|held| held.ballot <= ballot) {
            self.held.remove(&ballot.node);
        }
    }

    /// A leader learns that an acceptor has granted a lease. `clock_of` returns the current time on
    /// the clock of the node that owns a ballot; `None` if that run of the node has ended.
    /// `quorums_of` returns the quorums of the first slot that a node does not know to be chosen;
    /// `None` if that slot is below the given one.
    ///
    /// A lease is valid only if the leader may answer reads by it: it knows every slot that was
    /// chosen before its leadership, and has complete promises from a phase 1 quorum of the current
    /// membership. Otherwise it may have been elected by a former membership. An answer that only
    /// echoes a named length grants nothing.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn granted(
        &mut self,
        by: NodeId,
        ballot: Ballot,
        round: u64,
        clock_of: impl Fn(Ballot) -> Option<Time>,
        quorums_of: impl Fn(NodeId, Slot) -> Option<Quorums>,
    ) -> Result<(), String> {
        let has_ended = self.ended.get(&ballot.node).is_some_and(|ended| *ended >= ballot);
        let requested =
            self.requested.get_mut(&ballot.node).filter(|requested| requested.ballot == ballot);
        let Some(requested) = requested.filter(|_| !has_ended) else { return Ok(()) };
        let reads_from = requested.reads_from;
        let round = RoundId::from(round);
        let request = requested.rounds.get_mut(&round.number()).filter(|_| round.is_understood());
        let Some((until, granted_by)) = request else { return Ok(()) };
        granted_by.insert(by);
        let until = *until;
        let by = granted_by.clone();
        let promised = &self.promised;
        let valid = |held: &HeldLease| {
            let none = (Ballot::ZERO, BTreeSet::new());
            let (ballot, promised) = promised.get(&held.ballot.node).unwrap_or(&none);
            clock_of(held.ballot).is_some_and(|now| now < held.until)
                && *ballot == held.ballot
                && quorums_of(held.ballot.node, held.reads_from).is_some_and(|quorums| {
                    quorums.is_phase1(promised) && quorums.is_phase2(&held.by)
                })
        };
        let lease = HeldLease { ballot, reads_from, until, by };
        let other = self.held.values().find(|held| held.ballot.node != ballot.node && valid(held));
        // Excluded: an overlap with a lease that is not valid. Its holder may not read by it.
        if !valid(&lease) {
            self.ignored_an_overlap |= other.is_some()
                && clock_of(ballot).is_some_and(|now| now < until)
                && quorums_of(ballot.node, reads_from)
                    .is_some_and(|quorums| quorums.is_phase2(&lease.by));
            return Ok(());
        }
        if let Some(other) = other {
            let other = other.ballot;
            return Err(format!("leases: {ballot} gets a lease while the one of {other} is valid"));
        }
        let held = self.held.entry(ballot.node).or_insert(lease.clone());
        if held.ballot != ballot || held.until <= until {
            *held = lease;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot(round: u64, node: u64) -> Ballot {
        Ballot { round, node: NodeId(node), incarnation: 1 }
    }

    fn three(_: NodeId, _: Slot) -> Option<Quorums> {
        Some(Quorums::majority((1..=3).map(NodeId)).expect("three nodes"))
    }

    fn held_by_the_first() -> Leases {
        let initial = Duration::from_micros(125);
        let mut leases = Leases::new(HeldDuration { initial, drift_ppm: 250_000 });
        for by in [1, 2].map(NodeId) {
            leases.promised(by, ballot(1, 1));
        }
        for by in [2, 3].map(NodeId) {
            leases.promised(by, ballot(2, 2));
        }
        leases.requested(ballot(1, 1), 1, Time(0), Slot(1));
        for by in [1, 2].map(NodeId) {
            assert_eq!(leases.granted(by, ballot(1, 1), 1, |_| Some(Time(9)), three), Ok(()));
        }
        leases.requested(ballot(2, 2), 1, Time(50), Slot(9));
        leases
    }

    fn grant_to_second(leases: &mut Leases, now: u64) -> Result<(), String> {
        let clock_of = |_| Some(Time(now));
        let mut by = [2, 3].into_iter().map(NodeId);
        by.try_for_each(|by| leases.granted(by, ballot(2, 2), 1, clock_of, three))
    }

    #[test]
    fn s13_two_leases_are_an_error_only_if_they_overlap() {
        assert!(grant_to_second(&mut held_by_the_first(), 99).is_err());
        assert_eq!(grant_to_second(&mut held_by_the_first(), 100), Ok(()));
        let mut given_up = held_by_the_first();
        given_up.ended(ballot(1, 1));
        assert_eq!(grant_to_second(&mut given_up, 60), Ok(()));
    }

    /// The first leader also gets leases of these lengths in milliseconds, all requested at time 0.
    fn renewed(lengths: &[u64], answer: fn(RoundId) -> RoundId) -> Leases {
        let mut leases = held_by_the_first();
        for (number, millis) in (2..).zip(lengths) {
            let round = RoundId::new(number, Some(Duration::from_millis(*millis)));
            leases.requested(ballot(1, 1), round.0, Time(0), Slot(1));
            for by in [1, 2].map(NodeId) {
                let round = answer(round).0;
                leases.granted(by, ballot(1, 1), round, |_| Some(Time(9)), three).unwrap();
            }
        }
        leases
    }

    #[test]
    fn a_lease_has_the_longest_named_length_minus_the_drift() {
        let leases = renewed(&[5, 1], RoundId::answer);
        assert_eq!(leases.held[&NodeId(1)].until, Time(4000));
    }

    #[test]
    fn an_echo_of_a_named_length_is_no_grant() {
        assert!(grant_to_second(&mut renewed(&[5], RoundId::answer), 100).is_err());
        assert_eq!(grant_to_second(&mut renewed(&[5], |echo| echo), 100), Ok(()));
    }

    #[test]
    fn a_read_by_lease_contains_all_slots_chosen_before_the_leadership() {
        let leases = held_by_the_first();
        assert_eq!(leases.reads(NodeId(2), Slot(9)), Ok(()));
        assert!(leases.reads(NodeId(2), Slot(8)).is_err());
    }

    #[test]
    fn a_lease_of_a_former_membership_does_not_count() {
        let mut leases = held_by_the_first();
        let quorums_of = |node, slot| match node {
            NodeId(1) => Some(Quorums::majority([NodeId(3), NodeId(4)]).expect("two nodes")),
            node => three(node, slot),
        };
        for by in [2, 3].map(NodeId) {
            assert_eq!(leases.granted(by, ballot(2, 2), 1, |_| Some(Time(60)), quorums_of), Ok(()));
        }
    }

    #[test]
    fn a_lease_that_does_not_allow_reads_yet_does_not_count() {
        // The leader knows the chosen slots below 8 or 9. Before its leadership, every slot below 9
        // was chosen.
        for (next, overlaps) in [(8, false), (9, true)] {
            let quorums_of = |node, from| match node {
                NodeId(2) if from > Slot(next) => None,
                node => three(node, from),
            };
            let mut leases = held_by_the_first();
            let mut grant =
                |by| leases.granted(by, ballot(2, 2), 1, |_| Some(Time(60)), quorums_of);
            let granted = [2, 3].map(NodeId).into_iter().try_for_each(&mut grant);
            assert_eq!(granted.is_err(), overlaps, "{granted:?}");
        }
        let mut without_quorum = held_by_the_first();
        without_quorum.promised.remove(&NodeId(2));
        without_quorum.promised(NodeId(3), ballot(2, 2));
        assert_eq!(grant_to_second(&mut without_quorum, 60), Ok(()), "one promise is no quorum");
    }
}
