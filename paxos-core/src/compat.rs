//! Deprecated names of release 24bdc03. `docs/reference/first-release.md` lists the needed edits.
//!
//! The root of the crate re-exports this module, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]
#![allow(non_upper_case_globals, reason = "constants replace renamed variants")]

use std::time::Duration;

use serde::Serialize;

use crate::cluster::membership::ChangeError;
use crate::roles::election::detector::external::External;
use crate::roles::election::peers::PeerTable;
use crate::service::sessions::Sessions;
use crate::{
    Configurations, Context, Heartbeat, Learner, LocalMessage, Membership, MembershipStatus,
    NodeId, Position, Quorums, Replica, Resignation, RestoreError, RoleKind, Slot,
    SnapshotSchedule, StateMachine, Time,
};

pub use crate::{
    ElectionMessage as LeadershipMessage, ElectionPhase as Took, LocalMessage as Inside,
    SnapshotMessage as ArchiveMessage,
};

#[deprecated(note = "use `SnapshotSync`")]
pub type Archive = crate::SnapshotSync;

#[deprecated(note = "use `SnapshotSyncOptions`")]
pub type ArchiveOptions = crate::SnapshotSyncOptions;

#[deprecated(note = "use `SnapshotSchedule`")]
pub type Backlog = crate::SnapshotSchedule;

#[deprecated(note = "use `LeaderChange`")]
pub type Change = crate::LeaderChange;

#[deprecated(note = "use `MembershipStatus`")]
pub type Governance = crate::MembershipStatus;

#[deprecated(note = "use `HostedRoles`")]
pub type Hosting = crate::HostedRoles;

#[deprecated(note = "use `ElectionOptions`")]
pub type LeadershipOptions = crate::ElectionOptions;

#[deprecated(note = "use `EventBufferOptions`")]
pub type RecentOptions = crate::EventBufferOptions;

#[deprecated]
pub mod acceptor {
    pub use crate::roles::acceptor::{AcceptorReply as Answer, Unsynced};
    pub use crate::{Acceptor, AcceptorOptions};
}

#[deprecated]
pub mod archive {
    pub use crate::{Archive, ArchiveOptions};
}

#[deprecated]
pub mod backlog {
    pub use crate::Backlog;
}

#[deprecated]
pub mod batch {
    pub use crate::service::batch::{BATCH_MAX, COMMAND_MAX, Commands, Entry};
    pub use crate::{Operation, Origin, SessionId};
}

#[deprecated]
pub mod detector {
    pub use crate::roles::election::detector::external::EVIDENCE_MAX;
    pub use crate::roles::election::detector::fixed::Fixed;
    pub use crate::roles::election::detector::phi::Phi;
    pub use crate::{Detector, PhiOptions};

    #[deprecated(note = "use `roles::election::detector::external::External`")]
    pub type Outside = crate::roles::election::detector::external::External;

    #[deprecated]
    pub mod normal {
        pub use crate::roles::election::detector::normal::{quantile, tail};
    }
}

#[deprecated]
pub mod event {
    pub use crate::service::events::{FILTER_BYTES_MAX, FILTERS_MAX};
    pub use crate::{Event, Position, TopicFilter};
}

#[deprecated]
pub mod handover {
    pub use crate::roles::election::successor::successors as heirs;
}

#[deprecated]
pub mod hosting {
    pub use crate::Hosting;
}

#[deprecated]
pub mod learner {
    pub use crate::{Learner, LearnerOptions};
}

#[deprecated]
pub mod machine {
    pub use crate::{Context, RestoreError, StateMachine};
}

#[deprecated]
pub mod policy {
    pub use crate::LeadershipOptions;
}

#[deprecated]
pub mod proposer {
    pub use crate::{Proposer, ProposerOptions};
}

#[deprecated]
pub mod recent {
    pub use crate::{Page, RecentOptions};
}

#[deprecated]
pub mod replica {
    pub use crate::service::replica::snapshot_for_new_cluster as rehomed;
    pub use crate::{Applied, Outcome, Replica};
}

#[deprecated]
pub mod sessions {
    pub use crate::service::sessions::{Admission, Sessions};
    pub use crate::{Rejection, SessionLimits};
}

#[deprecated]
pub mod types {
    pub use crate::{Ballot, ClusterId, NodeId, Slot, Time};
}

#[deprecated]
pub mod view {
    #[deprecated(note = "use `roles::election::peers::MAX_LAG`")]
    pub const LAG_MAX: u64 = crate::roles::election::peers::MAX_LAG;

    #[deprecated(note = "use `roles::election::peers::PeerTable`")]
    pub type View = crate::roles::election::peers::PeerTable;
}

pub(crate) mod in_effect {
    pub use crate::{Change, ElectionPhase as Took, Governance};
}

pub(crate) mod in_message {
    pub use crate::{
        ElectionMessage as LeadershipMessage, Envelope, Lane, LocalMessage as Inside, Message,
        ReadLevel, Resignation, Restored, RoleKind, SnapshotMessage as ArchiveMessage, receivers,
    };
}

impl Context<'_> {
    #[deprecated(note = "use `publish`")]
    pub fn tell<E: Serialize>(&mut self, topic: &str, event: &E) {
        self.publish(topic, event);
    }
}

impl Position {
    #[deprecated(note = "use `start_of(slot.next())`")]
    pub fn behind(slot: Slot) -> Self {
        Position::start_of(Slot(slot.0.saturating_add(1)))
    }
}

impl<S: StateMachine> Replica<S> {
    #[deprecated(note = "use `next`, which is 1 higher")]
    pub fn applied(&self) -> Slot {
        Slot(self.next().0.saturating_sub(1))
    }

    #[deprecated(note = "use `from_snapshot`")]
    pub fn behind(snapshot: Option<&[u8]>, genesis: Configurations) -> Result<Self, RestoreError> {
        Self::from_snapshot(snapshot, genesis)
    }

    #[deprecated(note = "use `next_deadline`")]
    pub fn due(&self) -> Option<Time> {
        self.next_deadline()
    }

    #[deprecated(note = "use `report_deadline`")]
    pub fn tell_due(&mut self) -> Option<LocalMessage> {
        self.report_deadline()
    }
}

impl Sessions {
    #[deprecated(note = "use `next_deadline`")]
    pub fn due(&self, idle: Duration) -> Option<Time> {
        self.next_deadline(idle)
    }
}

impl SnapshotSchedule {
    #[deprecated(note = "use `request`")]
    pub fn want(&mut self) {
        self.request();
    }

    #[deprecated(note = "use `on_stored`")]
    pub fn made(&mut self, bytes: u64) {
        self.on_stored(bytes);
    }
}

impl Membership {
    #[deprecated(note = "use `candidates`")]
    pub fn lets_lead(&self, node: NodeId) -> bool {
        self.candidates().any(|candidate| candidate == node)
    }

    #[deprecated(note = "use `replicas`")]
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas()
    }

    #[deprecated(note = "use `has_enough_snapshots`")]
    pub fn is_held_by(&self, replicas: &[NodeId]) -> bool {
        self.has_enough_snapshots(replicas)
    }

    #[deprecated(note = "use `can_have_enough_snapshots`")]
    pub fn can_be_held(&self) -> bool {
        self.can_have_enough_snapshots()
    }
}

impl Quorums {
    #[deprecated(note = "use `survivable_losses`")]
    pub fn expendable(&self) -> usize {
        self.survivable_losses()
    }
}

impl Learner {
    #[deprecated(note = "use `membership_status`")]
    pub fn governance(&self) -> MembershipStatus {
        self.membership_status()
    }
}

impl External {
    #[deprecated(note = "use `set_suspicion`")]
    pub fn tell(&mut self, peer: NodeId, suspected: Option<String>) {
        self.set_suspicion(peer, suspected);
    }
}

impl PeerTable {
    #[deprecated(note = "use `record`")]
    pub fn hear(&mut self, now: Time, from: NodeId, heartbeat: &Heartbeat) -> bool {
        self.record(now, from, heartbeat)
    }

    #[deprecated(note = "use `can_node_lead`")]
    pub fn campaigns(&self, node: NodeId) -> bool {
        self.can_node_lead(node)
    }

    #[deprecated(note = "use `last_heartbeat`")]
    pub fn heard_at(&self, node: NodeId) -> Option<Time> {
        self.last_heartbeat(node)
    }

    #[deprecated(note = "use `can_lead`")]
    pub fn may_lead(&self) -> bool {
        self.can_lead()
    }

    #[deprecated(note = "use `quorum_has_no_leader`")]
    pub fn quorum_hears_no_leader(&self, now: Time) -> bool {
        self.quorum_has_no_leader(now)
    }
}

impl RoleKind {
    #[deprecated(note = "use `SnapshotSync`")]
    pub const Archive: Self = Self::SnapshotSync;

    #[deprecated(note = "use `Election`")]
    pub const Leadership: Self = Self::Election;
}

impl ChangeError {
    #[deprecated(note = "use `FixedSetting`")]
    pub const Agreements: Self = Self::FixedSetting;

    #[deprecated(note = "use `NoCandidate`")]
    pub const NobodyLeads: Self = Self::NoCandidate;
}

impl Resignation {
    #[deprecated(note = "use `Requested`")]
    pub const Told: Self = Self::Requested;
}
