//! Leader leases: a leader that holds a lease answers reads without asking a quorum (Gray &
//! Cheriton, *Leases*, 1989). Acceptors grant leases. Until a lease expires, the acceptors that
//! granted it send no `Promise` to other nodes. So no other leader can get a new value chosen. A
//! `Prepare` that arrives too early is answered when the lease expires.
//!
//! # Why a lease read is not stale
//!
//! 1. A phase 2 quorum of acceptors grants the lease. The next leader needs promises from a phase 1
//!    quorum. The two quorums share at least one acceptor.
//! 2. That acceptor granted the lease before it promised the new ballot, because it grants nothing
//!    to a ballot below its promise.
//! 3. It sent its `Promise` for the new ballot only after the lease had expired on its clock, or
//!    after the old leader had given up its ballot in a leadership transfer.
//! 4. The leader stops using the lease before the acceptor's grant expires. The leader measures
//!    from before it sent the request, the acceptor from when it received the request. The leader
//!    also subtracts the clock drift that the membership allows ([`Membership::drift_ppm`]).
//!
//! If a clock drifts more than that, a lease read can be stale. The log stays consistent in any
//! case.
//!
//! # Paused virtual machines
//!
//! If a virtual machine is paused or migrated together with its clock, the clock misses the pause.
//! Meanwhile, another leader may have been elected and may have acknowledged commands. After the
//! pause, the lease of the old leader still looks valid, and the old leader can answer stale lease
//! reads until a heartbeat reveals the pause: more time has passed on the clock of the peer than on
//! the clock of the leader. The leader then drops its lease
//! ([`crate::roles::election::peers::PeerTable::clock_stopped`]). A leader that receives no
//! heartbeats relies on the lease until it expires.
//!
//! Linearizable reads are safe in this case, since a quorum confirms each of them. In a cluster
//! without leases ([`Membership::lease`] is zero), a quorum also confirms each lease read.
//!
//! # Membership changes
//!
//! A lagging node can be elected under an old membership, by a quorum that does not intersect the
//! one that granted the current lease. It may even hold a lease under the old membership, but it
//! cannot answer reads with it. A leader answers reads only after it has learned every slot that a
//! phase 1 quorum reported to it. The membership change is in one of these slots. Once the leader
//! has learned it, it needs promises and a lease from the acceptors of the new membership.
//! Acceptors that granted a lease to the current leader refuse both until that lease expires.
//!
//! # Changes of the length
//!
//! Nodes learn a new length at different times, and witnesses not at all. So each `Confirm` names
//! the length that it asks for (`RoundId`), and an acceptor grants all of it or nothing. A shorter
//! grant never ends an earlier, longer one.
//!
//! An acceptor that restarts must outwait its grants. It therefore stores a longer length before it
//! grants it, and a shorter one only when no grant lasts longer than that any more.
//!
//! # The moment of a read
//!
//! The lease is checked after the learner has stamped the read with the first slot not known to be
//! chosen. If the lease is still valid at the check, no other leader had a new value chosen before
//! that moment. A later pause of the process delays the answer but cannot make it stale.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Time};
use crate::base::life::Life;
use crate::cluster::membership::Membership;
use crate::cluster::quorums::Quorums;
use crate::roles::invariants::check_invariant;

/// The lease that an acceptor has granted. It is not stored on disk. Instead, an acceptor that
/// restarts sends no `Promise` for the stored length of a lease.
///
/// Invariant: at every moment, the rest of each grant is at most the length on the disk. Checked by
/// `grants-within-stored-length`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct GrantedLease {
    /// The stored length.
    length: Duration,
    /// The length that is being stored. Meanwhile, a restart can find either one.
    storing: Option<Duration>,
    /// `storing`, until the driver has taken the request.
    request: Option<Duration>,
    /// The acceptor sends no `Promise` up to this time, since a lease from before the restart may
    /// still be valid. 0: it was never silent.
    pub(crate) silent_until: Time,
    granted: Option<(Ballot, Time)>,
}

impl GrantedLease {
    /// The state of an acceptor that starts at `now`, with this stored length.
    pub(crate) fn at_start(length: Duration, now: Time) -> Self {
        let silent_until = if length.is_zero() { Time(0) } else { now.after(length) };
        GrantedLease { length, storing: None, request: None, silent_until, granted: None }
    }

    /// Requests that the stored length becomes `length`, if that is safe now.
    pub(crate) fn adapt_to(&mut self, now: Time, length: Duration) {
        let covers_grants = self.last_moment() <= now.after(length);
        if length != self.length && self.storing.is_none() && covers_grants {
            self.storing = Some(length);
            self.request = Some(length);
        }
    }

    /// Takes the length that the driver has to store.
    pub(crate) fn take_request(&mut self) -> Option<Duration> {
        self.request.take()
    }

    /// The driver has stored the requested length.
    pub(crate) fn on_stored(&mut self) {
        self.length = self.storing.take().unwrap_or(self.length);
    }

    /// Grants a lease to the leader of `ballot` and returns `true`, unless another lease is still
    /// valid or `length` exceeds the stored one. The caller has checked that no higher ballot is
    /// promised.
    ///
    /// A valid lease of another node is never replaced:
    ///
    /// - by a lower ballot, because the request is a late message of an older leader;
    /// - by a higher ballot, because a quorum of an old membership may have elected that leader
    ///   without a promise of this acceptor. If the acceptor granted it a lease, [`Self::blocks`]
    ///   would allow its next campaign, although the lease of the first leader is still valid.
    pub(crate) fn grant(&mut self, now: Time, ballot: Ballot, length: Duration) -> bool {
        let is_kept = |(holder, until): (Ballot, Time)| {
            now <= until && (holder > ballot || !has_same_owner(holder, ballot))
        };
        if length.is_zero() || length > self.surely_stored() || self.granted.is_some_and(is_kept) {
            return false;
        }
        let earlier = self.granted.map_or(now, |(_, until)| until);
        self.granted = Some((ballot, now.after(length).max(earlier)));
        true
    }

    /// Updates the lease when the acceptor promises `ballot`. If another node held the lease, it is
    /// removed: [`Self::blocks`] allowed the campaign, so that lease has expired, or its holder
    /// gave it up in a leadership transfer.
    pub(crate) fn on_promise(&mut self, ballot: Ballot) {
        self.granted = self.granted.filter(|(holder, _)| has_same_owner(*holder, ballot));
    }

    /// Whether the acceptor must not answer the `Prepare` of a campaign yet. For one lease length
    /// after a restart, it answers none. After that, a valid lease blocks all nodes except its
    /// holder and the successor to which the holder transferred leadership (`after` is the holder's
    /// ballot). A lease is still valid at the moment `until`, because clocks are rounded down to
    /// whole microseconds.
    pub(crate) fn blocks(&self, now: Time, campaign: Ballot, after: Option<Ballot>) -> bool {
        let silent = self.silent_until > Time(0) && now <= self.silent_until;
        let blocks = |(holder, until): (Ballot, Time)| {
            now <= until && !has_same_owner(holder, campaign) && after != Some(holder)
        };
        silent || self.granted.is_some_and(blocks)
    }

    /// The first moment at which the acceptor blocks no campaign, unless it grants another lease.
    pub(crate) fn expires(&self) -> Time {
        Time(self.last_moment().0.saturating_add(1))
    }

    pub(crate) fn check_invariants(&self, now: Time) -> Result<(), &'static str> {
        let silent_after_restart = now.after(self.surely_stored());
        check_invariant("grants-within-stored-length", self.last_moment() <= silent_after_restart)
    }

    /// The shortest length that a restart can find.
    fn surely_stored(&self) -> Duration {
        self.length.min(self.storing.unwrap_or(Duration::MAX))
    }

    /// The end of the last lease that this acceptor may have granted.
    fn last_moment(&self) -> Time {
        self.granted.map_or(Time(0), |(_, until)| until).max(self.silent_until)
    }
}

/// A node that campaigns again has given up its lease. Its former life may still run and use one.
fn has_same_owner(one: Ballot, other: Ballot) -> bool {
    one.node == other.node && Life::of(one.incarnation) == Life::of(other.incarnation)
}

/// The lease that acceptors granted to a leader in one `Confirm` round. It belongs to one ballot
/// and ends with it. No later ballot reuses it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct HeldLease {
    /// When the leader sent the `Confirm` messages.
    pub(crate) asked: Time,
    /// The acceptors that granted the lease.
    pub(crate) by: BTreeSet<NodeId>,
    /// The length that the round named; `None`: that of the membership.
    pub(crate) length: Option<Duration>,
}

impl HeldLease {
    /// Whether a phase 2 quorum granted the lease.
    pub(crate) fn has_quorum(&self, quorums: &Quorums) -> bool {
        quorums.is_phase2(&self.by)
    }

    /// Whether the leader holds a valid lease under this membership at `now`.
    pub(crate) fn is_valid(&self, now: Time, membership: &Membership) -> bool {
        let held = held_duration(self.length, membership);
        self.has_quorum(&membership.quorums) && now < self.asked.after(held)
    }
}

/// How long a leader may use a lease, by its own clock: the length of the lease, reduced by the
/// clock drift that the membership allows.
pub(crate) fn held_duration(length: Option<Duration>, membership: &Membership) -> Duration {
    let divisor = 1_000_000 + u128::from(membership.drift_ppm);
    let micros = length.unwrap_or(membership.lease).as_micros() * 1_000_000 / divisor;
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: Duration = Duration::from_micros(210);

    fn ballot(round: u64, node: u64) -> Ballot {
        Ballot { round, node: NodeId(node), incarnation: 1 }
    }

    #[test]
    fn a_lease_blocks_every_node_except_the_holder_and_its_successor() {
        let mut lease = GrantedLease::at_start(LENGTH, Time(0));
        assert!(lease.grant(Time(1000), ballot(5, 1), LENGTH));
        let blocks = |campaign, after| lease.blocks(Time(1100), campaign, after);
        assert!(blocks(ballot(6, 2), None) && blocks(ballot(6, 2), Some(ballot(4, 1))));
        assert!(!blocks(ballot(6, 1), None) && !blocks(ballot(6, 2), Some(ballot(5, 1))));
        assert!(lease.blocks(Time(1210), ballot(6, 2), None));
        assert!(!lease.blocks(Time(1211), ballot(6, 2), None));
    }

    #[test]
    fn the_lease_of_a_former_life_binds_the_next_one() {
        let incarnation = Life::FIRST.next().unwrap().initial_incarnation() + 1;
        let rejoined = Ballot { incarnation, ..ballot(6, 1) };
        let mut lease = GrantedLease::at_start(LENGTH, Time(0));
        assert!(lease.grant(Time(1000), ballot(5, 1), LENGTH));
        assert!(lease.blocks(Time(1210), rejoined, None));
        assert!(!lease.grant(Time(1210), rejoined, LENGTH));
        assert!(!lease.blocks(Time(1211), rejoined, None));
    }

    #[test]
    fn a_late_request_of_an_older_leader_does_not_replace_a_lease() {
        let mut lease = GrantedLease::at_start(LENGTH, Time(0));
        assert!(lease.grant(Time(1000), ballot(5, 2), LENGTH));
        assert!(!lease.grant(Time(1100), ballot(4, 1), LENGTH));
        assert!(lease.blocks(Time(1150), ballot(6, 1), None));
        assert!(lease.grant(Time(1211), ballot(4, 1), LENGTH), "after it expired");
    }

    /// Seed 1306577757 of the simulator: a quorum of an old membership had elected ballot 6.n3.
    #[test]
    fn a_newer_leader_without_a_promise_does_not_replace_a_lease() {
        let mut lease = GrantedLease::at_start(LENGTH, Time(0));
        assert!(lease.grant(Time(1000), ballot(5, 2), LENGTH));
        assert!(!lease.grant(Time(1100), ballot(6, 3), LENGTH));
        assert!(lease.blocks(Time(1210), ballot(6, 3), None));
        assert!(lease.grant(Time(1100), ballot(6, 2), LENGTH), "the same node with a newer ballot");
        assert!(lease.grant(Time(1311), ballot(7, 3), LENGTH), "after it expired");
    }

    #[test]
    fn a_successor_gets_a_lease_right_after_its_promise() {
        let mut lease = GrantedLease::at_start(LENGTH, Time(0));
        assert!(lease.grant(Time(1000), ballot(5, 2), LENGTH));
        assert!(!lease.blocks(Time(1100), ballot(6, 3), Some(ballot(5, 2))));
        lease.on_promise(ballot(6, 3));
        assert!(lease.grant(Time(1100), ballot(6, 3), LENGTH));
        lease.on_promise(ballot(7, 3));
        assert!(lease.blocks(Time(1150), ballot(8, 2), None), "the holder keeps its lease");
    }

    #[test]
    fn after_a_restart_every_campaign_is_blocked_for_one_lease_length() {
        let mut lease = GrantedLease::at_start(LENGTH, Time(1000));
        assert!(lease.grant(Time(1001), ballot(5, 1), LENGTH));
        assert!(lease.blocks(Time(1210), ballot(6, 1), None), "not even the holder may campaign");
        assert!(lease.blocks(Time(1210), ballot(6, 2), Some(ballot(5, 1))));
        assert!(!lease.blocks(Time(1211), ballot(6, 1), None));
    }

    #[test]
    fn with_length_zero_no_lease_is_granted_and_no_campaign_blocked() {
        let mut lease = GrantedLease::at_start(Duration::ZERO, Time(1000));
        assert!(!lease.grant(Time(1000), ballot(5, 1), LENGTH));
        assert!(!lease.blocks(Time(1000), ballot(6, 2), None));
    }

    #[test]
    fn the_leader_holds_a_lease_for_its_length_minus_the_clock_drift() {
        let voters = (1..=3).map(|id| (NodeId(id), String::new()));
        let mut membership = Membership::of_voters(voters).unwrap();
        membership.lease = LENGTH;
        membership.drift_ppm = 50_000;
        let mut held = HeldLease { asked: Time(1000), by: [NodeId(1)].into(), length: None };
        assert!(!held.is_valid(Time(1000), &membership), "one of three acceptors is no quorum");
        held.by.insert(NodeId(3));
        assert!(held.is_valid(Time(1199), &membership));
        assert!(!held.is_valid(Time(1200), &membership));
        membership.lease = Duration::ZERO;
        assert!(!held.is_valid(Time(1000), &membership));
    }
}
