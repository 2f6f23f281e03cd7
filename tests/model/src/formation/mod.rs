//! A search for the formation of a cluster from a list of peers, with the production rules for the
//! rounds, the first membership, the gate and the promotions.
//!
//! Any disk can be lost or damaged at any moment, any answer can be stale, and a host can start
//! from a copy of its empty disk. Paxos and the rejoin have their own searches: here a cluster acts
//! while a quorum of its voters has its data. Reading order: this file, `search.rs`.

mod search;

/// The bounds of a search. At most two clusters are founded.
#[derive(Clone, Copy, Debug)]
pub struct FormationSearch {
    /// The name for the program `model`.
    pub name: &'static str,
    /// The number of hosts, at most 5.
    pub hosts: usize,
    /// The first hosts are in the list. The others have a longer list, and want to vote too.
    pub listed: usize,
}

/// A rule that must always hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FormationRule {
    /// Two directories with one life could vote against each other.
    OneDirectoryPerLife,
    /// Before each founding, all listed peers were empty at one moment.
    AllWereEmpty,
    /// A cluster takes commands only once all listed peers vote.
    ServesOnlyWhenFormed,
    /// At most one cluster takes commands.
    OneClusterServes,
    /// No cluster opens while a listed peer has data of another one that has opened.
    NoDataIsAbandoned,
}

/// A bug to plant. The numbers are those of the invariants in `docs/internals/formation.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormationBug {
    /// 1: a peer that the founder has seen empty formats its first life itself.
    PeersFormatFirstLives,
    /// 2: the founder asks only once.
    OneRound,
    /// 2: a majority of empty peers suffices.
    MajoritySuffices,
    /// 2: the nonce is on the disk, so a copy brings it back.
    StoredNonce,
    /// 3: the founder serves alone.
    NoGate,
    /// 4: further hosts promote themselves without a limit.
    NoLimitOnVoters,
    /// 5: a node with damaged data answers that it is empty.
    DamagedIsEmpty,
}

impl FormationSearch {
    /// Three hosts, all in the list.
    pub const THREE: Self = FormationSearch { name: "form-3", hosts: 3, listed: 3 };

    const GROWING_ONE: Self = FormationSearch { name: "form-1-of-3", hosts: 3, listed: 1 };
    const GROWING_THREE: Self = FormationSearch { name: "form-3-of-5", hosts: 5, listed: 3 };

    /// All searches.
    pub fn standard() -> Vec<Self> {
        let five = FormationSearch { name: "form-5", hosts: 5, listed: 5 };
        vec![Self::THREE, five, Self::GROWING_ONE, Self::GROWING_THREE]
    }
}

impl FormationRule {
    /// Its name in a [`Violation`](crate::Violation).
    pub fn name(self) -> &'static str {
        match self {
            Self::OneDirectoryPerLife => "a life has one data directory",
            Self::AllWereEmpty => "a cluster is founded only after all listed peers were empty",
            Self::ServesOnlyWhenFormed => "a cluster serves only once all listed peers vote",
            Self::OneClusterServes => "at most one cluster serves",
            Self::NoDataIsAbandoned => "no cluster opens while a listed peer has data of another",
        }
    }
}

impl FormationBug {
    /// All bugs.
    pub const ALL: [Self; 7] = [
        Self::PeersFormatFirstLives,
        Self::OneRound,
        Self::MajoritySuffices,
        Self::StoredNonce,
        Self::NoGate,
        Self::NoLimitOnVoters,
        Self::DamagedIsEmpty,
    ];

    /// The search that must find this bug.
    pub fn bounds(self) -> FormationSearch {
        match self {
            Self::NoLimitOnVoters => FormationSearch::GROWING_ONE,
            Self::OneRound | Self::StoredNonce => FormationSearch::GROWING_THREE,
            _ => FormationSearch::THREE,
        }
    }

    /// The rule that this bug violates first.
    pub fn violates(self) -> FormationRule {
        match self {
            Self::PeersFormatFirstLives => FormationRule::OneDirectoryPerLife,
            Self::NoGate => FormationRule::ServesOnlyWhenFormed,
            Self::NoLimitOnVoters => FormationRule::OneClusterServes,
            _ => FormationRule::AllWereEmpty,
        }
    }
}
