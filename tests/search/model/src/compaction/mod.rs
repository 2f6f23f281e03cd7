//! Searches with snapshots: replicas trim their logs and fetch snapshots, witnesses trim when the
//! leader allows it, and the disk of a removed member is wiped.
//!
//! Reading order: this file, `store.rs`, `driver.rs`, `obsolete.rs`, `properties.rs`, `planted.rs`.
//!
//! These reductions keep the searches small:
//!
//! - Instead of timers, a learner asks every peer for its next slot, and heartbeats and `Trim` are
//!   sent after every step. Heartbeats go only to nodes with a proposer.
//! - A request that leaves its receiver unchanged is answered at once, and is no step of a trace.
//!   The answer can still be late or lost.
//! - Messages inside a node arrive immediately, except in `reordered`.
//! - A proposer stops after the last slot, unless it leads and has a witness to trim.

mod driver;
pub(crate) mod obsolete;
pub(crate) mod planted;
pub(crate) mod properties;
pub mod store;

use paxos_core::MemberRole::{Learner, Voter, Witness};
use paxos_core::internal::SnapshotSyncOptions;
use paxos_core::{MemberRole, NodeId};

use crate::configuration::Configuration;
use crate::properties::Goal::{
    self, Adopted, AppliesAfterFetch, BehindTrim, ChangeFetched, ChosenUnderNew, Fetched,
    ReplicaTrims, RestartAfterTrim, Resumed, TailLost, Wiped, WitnessTrims,
};

/// The members of a search with snapshots, and its further bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// The role of each node in the first membership. Voters and witnesses come first.
    pub members: &'static [MemberRole],
    /// The nodes that campaign.
    pub proposers: &'static [u64],
    /// The snapshots that replicas may take, at any time after they have applied the slots: the
    /// node, and the first slot that the snapshot does not cover.
    pub snapshots: &'static [(u64, u64)],
    /// The number of snapshots that a replica keeps. It trims the slots of the oldest one.
    pub keep: usize,
    /// The number of chunks for each slot in a snapshot.
    pub chunks: u64,
    /// Whether the fetch of a snapshot can stall at any time, so that it is given up.
    pub stalls: bool,
    /// Whether obsolete messages still arrive, such as a vote for a slot that is applied. Otherwise
    /// they are lost, which saves most of the states.
    pub delivers_obsolete: bool,
    /// The member that the first request to the first proposer removes. The window is then one
    /// slot.
    pub removes: Option<u64>,
    /// What the search must reach.
    pub goals: &'static [Goal],
}

impl Compaction {
    const PAIR: Compaction = Compaction {
        members: &[Voter, Voter],
        proposers: &[1, 2],
        snapshots: &[(1, 2), (2, 2)],
        keep: 1,
        chunks: 1,
        stalls: false,
        delivers_obsolete: false,
        removes: None,
        goals: &[],
    };

    const TRANSFER: Compaction = Compaction {
        members: &[Voter, Learner, Learner],
        proposers: &[1],
        chunks: 2,
        stalls: true,
        delivers_obsolete: true,
        goals: &[ReplicaTrims, Fetched, Resumed, RestartAfterTrim],
        ..Self::PAIR
    };

    const REMOVAL: Compaction = Compaction {
        removes: Some(1),
        goals: &[ChosenUnderNew, ChangeFetched, Wiped],
        ..Self::PAIR
    };

    const SHRINKING: Compaction = Compaction {
        members: &[Voter, Voter, Voter],
        proposers: &[1],
        snapshots: &[(1, 2), (2, 2), (3, 2)],
        removes: Some(3),
        goals: &[ChangeFetched, Wiped],
        ..Self::PAIR
    };

    /// Whether a member is a witness.
    pub fn has_witness(&self) -> bool {
        self.members.contains(&Witness)
    }

    /// The role of a node in the first membership.
    pub fn role(&self, node: NodeId) -> MemberRole {
        self.members[node.0 as usize - 1]
    }

    /// No chunk waits for the bandwidth, since the clock does not advance.
    pub(crate) fn sync_options(&self) -> SnapshotSyncOptions {
        let chunk_bytes = store::SLOT_BYTES as u64 / self.chunks;
        SnapshotSyncOptions { chunk_bytes, bytes_per_second: u64::MAX, ..Default::default() }
    }
}

impl Configuration {
    /// Three voters. A node that lacks a trimmed slot campaigns.
    pub const TRIMMED: Self = Self::with_snapshots(
        "trimmed",
        (2, 2),
        1,
        Compaction {
            members: &[Voter, Voter, Voter],
            proposers: &[1, 3],
            goals: &[Adopted, ReplicaTrims, BehindTrim, Fetched],
            ..Compaction::PAIR
        },
    );

    /// Two voters that restart.
    pub const RECOVERED: Self = Configuration {
        restarts: 1,
        ..Self::with_snapshots(
            "recovered",
            (2, 1),
            1,
            Compaction {
                goals: &[ReplicaTrims, BehindTrim, Fetched, RestartAfterTrim],
                ..Compaction::PAIR
            },
        )
    };

    /// A follower crashes, and can lose the end of its log.
    pub const TORN: Self = Configuration {
        crashes: true,
        unsynced: 2,
        ..Self::with_snapshots(
            "torn",
            (2, 1),
            1,
            Compaction {
                proposers: &[1],
                goals: &[ReplicaTrims, Fetched, RestartAfterTrim, TailLost],
                ..Compaction::PAIR
            },
        )
    };

    /// Two voters and a witness.
    pub const WITNESS: Self = Self::with_snapshots(
        "witness",
        (2, 2),
        1,
        Compaction {
            members: &[Voter, Voter, Witness],
            goals: &[Adopted, ReplicaTrims, WitnessTrims, Fetched],
            ..Compaction::PAIR
        },
    );

    /// No acceptor stores the state.
    pub const WITNESSES: Self = Self::with_snapshots(
        "witnesses",
        (1, 2),
        1,
        Compaction {
            members: &[Witness, Witness, Learner, Learner],
            proposers: &[3, 4],
            snapshots: &[(3, 2), (4, 2)],
            goals: &[Adopted, WitnessTrims, Fetched],
            ..Compaction::PAIR
        },
    );

    /// A transfer is interrupted, and continues from another peer.
    pub const INTERRUPTED: Self = Configuration {
        crashes: true,
        ..Self::with_snapshots("interrupted", (1, 1), 1, Compaction::TRANSFER)
    };

    /// A transfer in which the messages inside a node are repeated and reordered too.
    pub const REORDERED: Self = Configuration {
        crashes: true,
        immediate: false,
        ..Self::with_snapshots(
            "reordered",
            (1, 1),
            1,
            Compaction {
                members: &[Voter, Learner],
                snapshots: &[(1, 2)],
                goals: &[ReplicaTrims, Fetched, RestartAfterTrim],
                ..Compaction::TRANSFER
            },
        )
    };

    /// Two slots. A newer snapshot can replace the one that a peer fetches.
    pub const SUPERSEDED: Self = Configuration {
        crashes: true,
        ..Self::with_snapshots(
            "superseded",
            (1, 1),
            2,
            Compaction {
                snapshots: &[(1, 2), (1, 3), (2, 2)],
                chunks: 1,
                delivers_obsolete: false,
                goals: &[ReplicaTrims, Fetched, AppliesAfterFetch, Resumed, RestartAfterTrim],
                ..Compaction::TRANSFER
            },
        )
    };

    /// Two slots. A leader proposes the second one while it lacks the first.
    pub const BEHIND: Self = Self::with_snapshots(
        "behind",
        (2, 1),
        2,
        Compaction {
            snapshots: &[(1, 2), (1, 3)],
            keep: 2,
            goals: &[Adopted, ReplicaTrims, BehindTrim, Fetched, AppliesAfterFetch],
            ..Compaction::PAIR
        },
    );

    /// One of two voters is removed. It may have chosen values alone.
    pub const REMOVED: Self = Configuration {
        commands: 1,
        ..Self::with_snapshots(
            "removed",
            (2, 1),
            2,
            Compaction { delivers_obsolete: true, ..Compaction::REMOVAL },
        )
    };

    /// One of three voters is removed.
    pub const SHRUNK: Self = Self::with_snapshots("shrunk", (2, 2), 1, Compaction::SHRINKING);

    /// The searches with snapshots of every commit.
    pub(crate) fn standard_with_snapshots() -> Vec<Self> {
        vec![
            Self::TRIMMED,
            Self::BEHIND,
            Self::RECOVERED,
            Self::TORN,
            Self::WITNESS,
            Self::WITNESSES,
            Self::INTERRUPTED,
            Self::REORDERED,
            Self::SUPERSEDED,
            Self::REMOVED,
            Self::SHRUNK,
        ]
    }

    /// Searches with snapshots that take too long for every commit.
    pub(crate) fn large_with_snapshots() -> Vec<Self> {
        let rivals = Compaction { proposers: &[1, 2], ..Compaction::SHRINKING };
        vec![
            Self::with_snapshots("removed-commands", (2, 1), 2, Compaction::REMOVAL),
            Self::with_snapshots("shrunk-rivals", (2, 2), 1, rivals),
        ]
    }

    /// Each proposer receives one request for each slot.
    const fn with_snapshots(
        name: &'static str,
        (phase1, phase2): (u64, u64),
        slots: u64,
        compaction: Compaction,
    ) -> Self {
        Configuration {
            name,
            // The quorums share exactly one acceptor.
            acceptors: phase1 + phase2 - 1,
            phase1,
            phase2,
            slots,
            page_values: 8,
            commands: slots as usize,
            learners: true,
            immediate: true,
            compaction: Some(compaction),
            ..Self::SMALL
        }
    }
}
