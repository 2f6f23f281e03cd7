//! Ranks the groups of equal states at one slot.
//!
//! Groups rank by their voters, and then by their other replicas. A replica serves only if its
//! group alone ranks first. Witnesses and silent nodes do not count. Nor does a replica that
//! has been outvoted before: if one of the two others restarts, it must not stop the second one.

use std::cmp::Ordering;
use std::ops::Add;

use crate::protocol::comparison::LiveDigest;

/// The weight of some replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    voters: usize,
    others: usize,
}

/// The replicas that count at one slot, as one node sees them.
#[derive(Debug)]
pub(super) struct Tally {
    /// The group with the state of this node.
    own: Rank,
    /// The highest of the other groups.
    rival: Rank,
    /// The replicas that have not reported this slot.
    missing: Rank,
}

impl Rank {
    pub(super) fn of_replica(is_voter: bool) -> Self {
        Rank { voters: is_voter.into(), others: (!is_voter).into() }
    }
}

impl Add for Rank {
    type Output = Rank;

    fn add(self, other: Rank) -> Rank {
        Rank { voters: self.voters + other.voters, others: self.others + other.others }
    }
}

impl Tally {
    /// `own_rank` is zero if this node does not count. Returns `None` if no peer has a state to
    /// compare, so silence neither stops a replica nor lets it resume.
    pub(super) fn of(
        own: &LiveDigest,
        own_rank: Rank,
        peers: impl Iterator<Item = (Rank, Option<LiveDigest>)>,
    ) -> Option<Self> {
        let mut missing = Rank::default();
        let mut reported = Vec::new();
        for (rank, digest) in peers {
            match digest {
                None => missing = missing + rank,
                Some(digest) if own.agrees_with(&digest).is_some() => reported.push((rank, digest)),
                Some(_) => {}
            }
        }
        let group_of = |member: &LiveDigest| {
            let equal =
                reported.iter().filter(|(_, other)| member.agrees_with(other) == Some(true));
            equal.fold(Rank::default(), |sum, (rank, _)| sum + *rank)
        };
        let others = reported.iter().filter(|(_, other)| own.agrees_with(other) == Some(false));
        let rival = others.map(|(_, other)| group_of(other)).max().unwrap_or_default();
        (!reported.is_empty()).then(|| Tally { own: own_rank + group_of(own), rival, missing })
    }

    /// How the group of this node ranks against its highest rival.
    pub(super) fn standing(&self) -> Ordering {
        self.own.cmp(&self.rival)
    }

    /// Whether the missing reports cannot change the standing.
    pub(super) fn is_certain(&self) -> bool {
        let best = (self.own + self.missing).cmp(&self.rival);
        let worst = self.own.cmp(&(self.rival + self.missing));
        best == worst
    }
}
