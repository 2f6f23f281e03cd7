//! The lives of a node: one for each data directory that it has had.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId};

/// Each life has this many incarnations. One start per second uses them up in 31 years.
const INCARNATIONS: u64 = 1_000_000_000;

/// The position of the life tag in the node of a ballot.
const TAG_SHIFT: u32 = 32;

/// How often a node has rejoined its cluster without its data. For the protocol, two lives are two
/// members that share an id. `docs/internals/rejoin.md` in the repository has the argument.
///
/// Invariant: the incarnations of a life exceed those of all earlier ones. So two lives never use
/// the same [`Ballot`] or [`Origin`](crate::base::ids::Origin).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Life(u16);

impl Life {
    /// The life of a node that has never rejoined.
    pub const FIRST: Life = Life(0);

    /// The life to which an incarnation belongs.
    pub fn of(incarnation: u64) -> Life {
        Life(u16::try_from(incarnation / INCARNATIONS).unwrap_or(u16::MAX))
    }

    /// The life of the acceptor that has sent this [tagged](Self::mark) ballot to its owner.
    pub fn of_answer(tagged: Ballot, owner: NodeId) -> Life {
        Life(((tagged.node.0 ^ owner.0) >> TAG_SHIFT) as u16)
    }

    /// The next life; `None` after 65,535 rejoins.
    pub fn next(self) -> Option<Life> {
        self.0.checked_add(1).map(Life)
    }

    /// The incarnation in a new log of this life, before the first start.
    pub fn initial_incarnation(self) -> u64 {
        u64::from(self.0) * INCARNATIONS
    }

    /// Adds the life tag, with which an acceptor returns a ballot in `Promise`, `Accepted` and
    /// `Confirmed`. These messages are frozen. They go to the node of the ballot, so that field has
    /// room for the life. The first life changes nothing.
    #[must_use]
    pub fn mark(self, ballot: Ballot) -> Ballot {
        Ballot { node: NodeId(ballot.node.0 ^ (u64::from(self.0) << TAG_SHIFT)), ..ballot }
    }

    /// Removes the life tag that [`Self::mark`] adds. If the tag is that of another life, the
    /// result is the ballot of another node, which the receiver ignores.
    #[must_use]
    pub fn unmark(self, tagged: Ballot) -> Ballot {
        self.mark(tagged)
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "life {}", self.0)
    }
}
