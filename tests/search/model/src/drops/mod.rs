//! A search for commands that fail, with the production `DropGate`.
//!
//! The service is replaced by its worst case: each run of a slot may complete, or fail in any
//! command. The log takes the proposed entries in any order. Reading order: this file, `log.rs`,
//! `replica.rs`, `search.rs`, `planted.rs`.
//!
//! Paxos and the relay do not run, and a replica counts all sent holds at once. From every state,
//! each replica with a corrected program must complete the log as leader, without peers.

mod log;
mod planted;
mod replica;
mod search;

pub use planted::DropBug;

use paxos_core::internal::{Life, Origin, Reconfigure};
use paxos_core::{Configurations, MemberRole, Membership, NodeId, Slot};

use DropGoal::{
    Drop, DropAfterRetry, HoldAfterPowerLoss, HoldOutlivesPowerLoss, OutsiderDrops, ReportEndsHold,
    Retry, Seal, StateEndsHold, TwoDrops,
};

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct DropSearch {
    /// The name for the program `model`.
    pub name: &'static str,
    /// The number of replicas that decide the first slot.
    pub deciders: u64,
    /// It takes effect in the second slot.
    pub change: Option<ReplicaChange>,
    /// The number of slots with commands. The first slot is one of them.
    pub batches: usize,
    /// The number of commands in each of them.
    pub commands: u32,
    /// The number of verdicts, seals and `Started` entries in the log.
    pub entries: usize,
    /// The number of crashes, shutdowns and power losses. Failures in commands have no limit.
    pub faults: u8,
    /// What the search must reach. Otherwise it proves nothing.
    pub goals: &'static [DropGoal],
}

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaChange {
    /// A further replica joins.
    Join,
    /// The last replica leaves, and keeps running.
    Leave,
    /// The last replica begins its second life, and its first one keeps running.
    Rejoin,
}

/// A rule for every state. By the first two, all replicas agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropRule {
    /// The log drops no command that a replica has ever completed.
    KeepsCompleted,
    /// A replica leaves out no command that the log does not drop.
    RunsOtherCommands,
    /// Once it fails no more, a replica that leads completes the log, even without its peers.
    WaitEnds,
}

/// A situation that a search must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropGoal {
    /// A replica completes a slot without a command.
    Drop,
    /// It has left out two commands.
    TwoDrops,
    /// It is no decider of that slot.
    OutsiderDrops,
    /// A replica completes all commands of a slot after a retry.
    Retry,
    /// A drop follows a retry.
    DropAfterRetry,
    /// A seal ends a wait.
    Seal,
    /// The report of a peer ends a hold.
    ReportEndsHold,
    /// A fetched state ends a hold.
    StateEndsHold,
    /// A replica still holds its slot after a power loss.
    HoldOutlivesPowerLoss,
    /// A replica begins a hold after a power loss and its `Started` entry.
    HoldAfterPowerLoss,
}

impl DropSearch {
    /// Two deciders and two rounds.
    pub const PAIR: Self = DropSearch {
        name: "drop-pair",
        deciders: 2,
        change: None,
        batches: 1,
        commands: 1,
        entries: 2,
        faults: 1,
        goals: &[Drop, Retry, DropAfterRetry, ReportEndsHold, StateEndsHold, HoldOutlivesPowerLoss],
    };

    const JOIN: Self = DropSearch {
        name: "drop-join",
        deciders: 3,
        change: Some(ReplicaChange::Join),
        entries: 1,
        goals: &[Drop, Retry, OutsiderDrops, Seal, HoldOutlivesPowerLoss],
        ..Self::PAIR
    };

    const REJOIN: Self = DropSearch {
        name: "drop-rejoin",
        deciders: 2,
        change: Some(ReplicaChange::Rejoin),
        entries: 2,
        ..Self::JOIN
    };

    const LEAVE: Self = DropSearch {
        name: "drop-leave",
        deciders: 2,
        change: Some(ReplicaChange::Leave),
        batches: 2,
        ..Self::JOIN
    };

    const POWER: Self = DropSearch {
        name: "drop-power",
        deciders: 1,
        batches: 2,
        faults: 2,
        goals: &[Drop, TwoDrops, HoldAfterPowerLoss],
        ..Self::PAIR
    };

    const BATCH: Self = DropSearch {
        name: "drop-batch",
        commands: 2,
        goals: &[Drop, Retry, TwoDrops],
        ..Self::PAIR
    };

    /// The default searches.
    pub fn standard() -> Vec<Self> {
        vec![
            Self::PAIR,
            Self::BATCH,
            Self::JOIN,
            Self::REJOIN,
            Self::LEAVE,
            Self::POWER,
            Self { name: "drop-rounds", entries: 3, faults: 2, ..Self::PAIR },
            Self {
                name: "drop-leave-3",
                deciders: 3,
                faults: 0,
                goals: &[Drop, Retry, OutsiderDrops, Seal],
                ..Self::LEAVE
            },
            Self { name: "drop-join-2", entries: 2, ..Self::JOIN },
        ]
    }

    fn replicas(&self) -> impl Iterator<Item = (NodeId, Life)> {
        let new = match self.change {
            Some(ReplicaChange::Join) => Some((NodeId(self.deciders + 1), Life::FIRST)),
            Some(ReplicaChange::Rejoin) => {
                Life::FIRST.next().map(|life| (NodeId(self.deciders), life))
            }
            Some(ReplicaChange::Leave) | None => None,
        };
        (1..=self.deciders).map(|id| (NodeId(id), Life::FIRST)).chain(new)
    }

    /// The gate reads no change from the log, so the change shares its slot with the first batch.
    fn configurations(&self) -> Configurations {
        let first = voters(self.deciders);
        let genesis = Configurations::genesis(first.clone());
        let last = NodeId(self.deciders);
        let (membership, by) = match self.change {
            None => return genesis,
            Some(ReplicaChange::Join) => {
                (first.added(MemberRole::Voter, "new:1".to_owned()), String::new())
            }
            Some(ReplicaChange::Leave) => (first.without(last), String::new()),
            Some(ReplicaChange::Rejoin) => (Ok(first), Reconfigure::by_rejoin_of(last)),
        };
        let membership = membership.expect("a voter remains");
        let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
        let change = Reconfigure { base: Slot::FIRST, membership, origin, by };
        genesis.changed(Slot::FIRST, &change).expect("the change is valid")
    }
}

impl DropRule {
    /// Its name in a [`Violation`](crate::Violation).
    pub fn name(self) -> &'static str {
        match self {
            Self::KeepsCompleted => "no completed command is dropped",
            Self::RunsOtherCommands => "only dropped commands are left out",
            Self::WaitEnds => "a corrected program ends the wait",
        }
    }
}

impl DropGoal {
    fn name(self) -> &'static str {
        match self {
            Drop => "a command is dropped",
            TwoDrops => "two commands are dropped",
            OutsiderDrops => "a replica follows a drop that it has not decided",
            Retry => "a slot is completed after a retry",
            DropAfterRetry => "a drop follows a retry",
            Seal => "a seal ends a wait",
            ReportEndsHold => "a report ends a hold",
            StateEndsHold => "a fetched state ends a hold",
            HoldOutlivesPowerLoss => "a hold outlives a power loss",
            HoldAfterPowerLoss => "a hold begins after a power loss",
        }
    }
}

fn voters(count: u64) -> Membership {
    let voters = Membership::of_voters((1..=count).map(|id| (NodeId(id), format!("n{id}:1"))));
    voters.and_then(|voters| voters.with_alpha(1)).expect("there is a voter")
}
