//! A search for the formation of a cluster from a list of peers, with the production rules for the
//! rounds, the first membership, the gate and the promotion.
//!
//! Two commands each send an order, and can die at any step. Any host can restart or lose its disk
//! at any moment, any answer can be stale, and one host has a clone with an empty folder. Paxos and
//! the rejoin have their own searches: here a cluster acts while a quorum of its voters runs.
//!
//! Reading order: this file, `state.rs`, `search.rs`, `founding.rs`, `joining.rs`, `faults.rs`.
//!
//! A host with a late volume starts on its mount point, and the volume appears under the running
//! process, any number of times. The rules:
//!
//! - No cluster is founded without an order, and one order founds at most one.
//! - A cluster is founded only after all listed hosts were empty at one moment.
//! - Unless a disk is lost or late, all orders together found at most one cluster.
//! - A clone with an empty folder gets no life, and a life has one data directory.
//! - A cluster serves only once all listed hosts vote, and at most one serves.
//! - Unless a volume is late, no cluster opens while a listed host has data of another one that has
//!   opened.
//!
//! All members are listed, and each address leads to the same host for every caller. So no command
//! runs on a clone that resolves its own name to itself, and no cluster grows.

mod faults;
mod founding;
mod joining;
mod search;
mod state;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct FormationSearch {
    /// The name for the program `model`.
    pub name: &'static str,
    /// The number of listed hosts, from 2 to 5. Host 0 is the first in sorted order.
    pub hosts: usize,
    /// Whether data can be damaged, and not only lost.
    pub has_damage: bool,
    /// The host that can start without its volume, any number of times.
    pub late_host: Option<usize>,
}

/// A rule that must always hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FormationRule {
    /// A host founds a cluster only while the connection of an order is open.
    NoClusterWithoutOrder,
    /// An order that founds twice would replace a lost cluster without an operator.
    OneClusterPerOrder,
    /// Between the upload and the publication, all listed hosts were empty at one moment.
    AllWereEmpty,
    /// Unless a disk is lost or late, all orders together found at most one cluster.
    OneClusterWithoutLoss,
    /// A clone would take the place of a member.
    NoLifeForClone,
    /// Two directories with one life could vote against each other.
    OneDirectoryPerLife,
    /// A cluster takes commands only once all listed hosts vote.
    ServesOnlyWhenFormed,
    /// At most one cluster takes commands.
    OneClusterServes,
    /// Unless a volume is late, no cluster opens while a host has data of another one that has
    /// opened.
    NoDataIsAbandoned,
}

/// A bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormationBug {
    /// The founder stores its order, and resumes it after a restart.
    StoredOrder,
    /// A command sends its order again after the end of its connection.
    RepeatedOrder,
    /// A command sends its order to any host.
    FreeChoiceOfFounder,
    /// The founder asks only once.
    OneRound,
    /// A majority of empty hosts suffices.
    MajoritySuffices,
    /// A host has the same nonce after a restart, as if a copy of its empty disk had stored it.
    StoredNonce,
    /// The founder checks its own folder only when it takes the order.
    FounderChecksItselfOnce,
    /// A host with damaged data answers that it is empty.
    DamagedIsEmpty,
    /// A host with only a generated cluster file answers that it is empty.
    ClusterFileIsEmpty,
    /// An empty host of a forming cluster formats its first life itself.
    PeersFormatFirstLives,
    /// The founder serves alone.
    NoGate,
    /// An empty host rejoins as the member that has its address, although no member dials it.
    RejoinWithoutDial,
}

impl FormationSearch {
    /// Three hosts, with no late volumes.
    pub const THREE: Self =
        FormationSearch { name: "form-3", hosts: 3, has_damage: true, late_host: None };

    const FIVE: Self =
        FormationSearch { name: "form-5", hosts: 5, has_damage: false, late_host: None };
    const LATE_FOUNDER: Self = FormationSearch {
        name: "form-late-first",
        hosts: 3,
        has_damage: false,
        late_host: Some(0),
    };
    const LATE_PEER: Self =
        FormationSearch { name: "form-late-other", late_host: Some(1), ..Self::LATE_FOUNDER };

    /// The searches of a default run.
    pub fn standard() -> Vec<Self> {
        vec![Self::THREE, Self::LATE_PEER]
    }

    /// The searches that take longer.
    pub fn large() -> Vec<Self> {
        vec![
            Self::FIVE,
            Self::LATE_FOUNDER,
            FormationSearch { name: "form-first-damage", has_damage: true, ..Self::LATE_FOUNDER },
            FormationSearch { name: "form-other-damage", has_damage: true, ..Self::LATE_PEER },
        ]
    }
}

impl FormationRule {
    /// Its name in a [`Violation`](crate::Violation).
    pub fn name(self) -> &'static str {
        match self {
            Self::NoClusterWithoutOrder => "no cluster is founded without an order",
            Self::OneClusterPerOrder => "an order founds at most one cluster",
            Self::AllWereEmpty => "a cluster is founded only after all listed hosts were empty",
            Self::OneClusterWithoutLoss => "only a lost or late disk allows a second cluster",
            Self::NoLifeForClone => "a clone with an empty folder gets no life",
            Self::OneDirectoryPerLife => "a life has one data directory",
            Self::ServesOnlyWhenFormed => "a cluster serves only once all listed hosts vote",
            Self::OneClusterServes => "at most one cluster serves",
            Self::NoDataIsAbandoned => "no cluster opens while a listed host has data of another",
        }
    }
}

impl FormationBug {
    /// All bugs.
    pub const ALL: [Self; 12] = [
        Self::StoredOrder,
        Self::RepeatedOrder,
        Self::FreeChoiceOfFounder,
        Self::OneRound,
        Self::MajoritySuffices,
        Self::StoredNonce,
        Self::FounderChecksItselfOnce,
        Self::DamagedIsEmpty,
        Self::ClusterFileIsEmpty,
        Self::PeersFormatFirstLives,
        Self::NoGate,
        Self::RejoinWithoutDial,
    ];

    /// The search that must find this bug.
    pub fn bounds(self) -> FormationSearch {
        match self {
            Self::FounderChecksItselfOnce => FormationSearch::LATE_FOUNDER,
            Self::PeersFormatFirstLives => FormationSearch::LATE_PEER,
            Self::StoredNonce => FormationSearch::FIVE,
            _ => FormationSearch::THREE,
        }
    }

    /// The rule that this bug violates first.
    pub fn violates(self) -> FormationRule {
        match self {
            Self::StoredOrder => FormationRule::NoClusterWithoutOrder,
            Self::RepeatedOrder => FormationRule::OneClusterPerOrder,
            Self::FreeChoiceOfFounder => FormationRule::OneClusterWithoutLoss,
            Self::OneRound
            | Self::MajoritySuffices
            | Self::StoredNonce
            | Self::FounderChecksItselfOnce
            | Self::DamagedIsEmpty
            | Self::ClusterFileIsEmpty => FormationRule::AllWereEmpty,
            Self::PeersFormatFirstLives => FormationRule::OneDirectoryPerLife,
            Self::NoGate => FormationRule::ServesOnlyWhenFormed,
            Self::RejoinWithoutDial => FormationRule::NoLifeForClone,
        }
    }
}
