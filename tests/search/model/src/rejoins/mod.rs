//! A search for a lost disk and its rejoin, with the production proposers, learners and acceptors.
//!
//! The last acceptor has two lives. The former one may stop at any moment or never, and its answers
//! arrive however late. Reading order: this file, `leader.rs`, `search.rs`.
//!
//! One leader proposes the rejoin, and the other campaigns at any time. The new life starts empty
//! once a learner knows the change. Answers of the other acceptors arrive at once or are lost, and
//! so do those to a `Prepare` for a ballot that is promised already. Syncs and local messages take
//! no time. A history ends if the rival's command takes the slot of the rejoin.

mod leader;
mod search;

use paxos_core::internal::Life;
use paxos_core::{Ballot, LearnerMessage, Message, ProposerMessage};

/// The bounds of a search. One leader proposes the rejoin and a command, its rival another command.
#[derive(Clone, Copy, Debug)]
pub struct RejoinSearch {
    /// The name for the program `model`.
    pub name: &'static str,
    /// The sizes of a phase 1 and a phase 2 quorum. They share exactly one acceptor.
    pub quorums: (u64, u64),
    /// The window. The log has one slot more: the first of the new life.
    pub alpha: u64,
    /// Whether the rival has the higher ballot.
    pub is_rival_higher: bool,
    /// Whether the first leader makes a read instead of its command, which also requests a lease.
    pub reads: bool,
}

/// A bug to plant. Each one lets answers of one life count for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejoinBug {
    /// The new life promises and votes for slots before its own.
    NewLifeVotesEarly,
    /// A late promise of the former life counts for the new one.
    FormerPromiseCounts,
    /// Likewise for a vote.
    FormerVoteCounts,
    /// Likewise for a confirmation and its lease.
    FormerConfirmationCounts,
}

impl RejoinSearch {
    /// Two acceptors. Either life alone can choose a value, so one confusion breaks a rule.
    pub const SMALL: Self = RejoinSearch {
        name: "rejoin",
        quorums: (2, 1),
        alpha: 1,
        is_rival_higher: true,
        reads: false,
    };

    const READS: Self = Self { name: "rejoin-reads", reads: true, ..Self::SMALL };
    const MAJORITY: Self = Self { name: "rejoin-majority", quorums: (2, 2), ..Self::SMALL };

    /// The searches of every commit.
    pub fn standard() -> Vec<Self> {
        vec![
            Self::SMALL,
            Self { name: "rejoin-1+2", quorums: (1, 2), ..Self::SMALL },
            Self::READS,
            Self { name: "rejoin-reads-1+2", quorums: (1, 2), ..Self::READS },
            Self { name: "rejoin-lower", is_rival_higher: false, ..Self::MAJORITY },
            Self { name: "rejoin-window", quorums: (1, 1), alpha: 2, ..Self::SMALL },
        ]
    }

    /// The searches that take too long for every commit.
    pub fn large() -> Vec<Self> {
        vec![
            Self::MAJORITY,
            Self { name: "rejoin-window-1+2", quorums: (1, 2), alpha: 2, ..Self::SMALL },
        ]
    }

    /// The number of acceptors.
    pub fn acceptors(&self) -> u64 {
        self.quorums.0 + self.quorums.1 - 1
    }

    /// The number of slots.
    pub fn slots(&self) -> u64 {
        self.alpha + 1
    }
}

impl RejoinBug {
    /// All bugs.
    pub const ALL: [Self; 4] = [
        Self::NewLifeVotesEarly,
        Self::FormerPromiseCounts,
        Self::FormerVoteCounts,
        Self::FormerConfirmationCounts,
    ];

    /// The search that must find this bug.
    pub fn bounds(self) -> RejoinSearch {
        match self {
            Self::FormerConfirmationCounts => RejoinSearch::READS,
            _ => RejoinSearch::SMALL,
        }
    }

    /// The ballot in an answer of this life, if the bug confuses its mark.
    fn confused_ballot(self, life: Life, answer: &mut Message) -> Option<&mut Ballot> {
        let (former, ballot) = match answer {
            Message::Proposer(ProposerMessage::Promise(page)) => {
                (Self::FormerPromiseCounts, &mut page.ballot)
            }
            Message::Learner(LearnerMessage::Accepted { ballot, .. }) => {
                (Self::FormerVoteCounts, ballot)
            }
            Message::Proposer(ProposerMessage::Confirmed { ballot, .. }) => {
                (Self::FormerConfirmationCounts, ballot)
            }
            _ => return None,
        };
        let needed = if life == Life::FIRST { former } else { Self::NewLifeVotesEarly };
        (self == needed).then_some(ballot)
    }
}
