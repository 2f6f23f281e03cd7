//! Deprecated names of release 24bdc03. `docs/reference/first-release.md` lists the needed edits.
//!
//! The root of the crate re-exports this module, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]
#![allow(non_upper_case_globals, reason = "constants replace renamed variants")]

use std::path::Path;
use std::time::Duration;

use paxos_core::{ClusterId, LocalMessage, Manifest};

use crate::log::{
    ChunkResult, Disk, DiskError, FrameError, Inspection, ReadTimes, SnapshotError, SnapshotReport,
    Snapshots,
};
use crate::runtime::clock::{Clock, RuntimeClock};
use crate::{
    ClientError, ClusterFile, ClusterFileError, ExternalDetector, Failure, InitError, Node, NodeId,
    Position, ReadLevel, StateMachine, TopicFilter, Watcher,
};

pub use crate::{NotExternal as NotOutside, create_node_folder as prepare};
pub use paxos_core::Hosting;

#[deprecated(note = "use `Environment`")]
pub type Ground = crate::Environment;

#[deprecated(note = "use `ExternalDetector`")]
pub type Verdicts = crate::ExternalDetector;

#[deprecated]
pub mod observer {
    pub use crate::{NodeStep as Shown, Observer};
}

pub(crate) mod in_bootstrap {
    pub use crate::create_node_folder as prepare;
}

pub(crate) mod in_gateway {
    pub use crate::actors::gateway::Source as Asker;
}

pub(crate) mod in_log {
    pub use crate::log::{ChunkResult as Kept, DiskOperation as Operation, FrameError as Trouble};

    #[deprecated(note = "use `log::ReadTimes`")]
    pub type Effort = crate::log::ReadTimes;

    #[deprecated(note = "use `log::LocatedRecord`")]
    pub type Located = crate::log::LocatedRecord;
}

impl<S: StateMachine> Node<S> {
    #[deprecated(note = "use `client().execute_as`")]
    pub async fn propose(&self, command: &S::Command) -> Result<S::Reply, ClientError> {
        self.client().execute_as::<S>(command).await
    }

    #[deprecated(note = "use `client().query_as`")]
    pub async fn query(&self, query: &S::Query) -> Result<S::Answer, ClientError> {
        Ok(self.client().query_as::<S>(query, ReadLevel::Linearizable).await?.answer)
    }

    #[deprecated(note = "use `client().watch`")]
    pub fn watch(&self, topics: Vec<TopicFilter>, after: Position) -> Watcher {
        self.client().watch(topics, after)
    }

    #[deprecated(note = "use `external_detector`")]
    pub fn verdicts(&self) -> ExternalDetector {
        self.external_detector()
    }
}

impl ClusterFile {
    #[deprecated(note = "use `nodes`")]
    pub fn node_at(&self, address: &str) -> Option<NodeId> {
        self.nodes.iter().find(|(_, known)| *known == address).map(|(node, _)| *node)
    }

    #[deprecated(note = "use `remove_node`")]
    pub fn forget_node(path: &Path, node: NodeId) -> Result<(), ClusterFileError> {
        Self::remove_node(path, node)
    }
}

impl Failure {
    #[deprecated(note = "use `needs_restart`")]
    pub fn is_a_new_role(&self) -> bool {
        self.needs_restart()
    }
}

impl InitError {
    #[deprecated(note = "use `NoCandidate`")]
    pub const NobodyLeads: Self = Self::NoCandidate;
}

impl Clock {
    #[deprecated(note = "use `is_paused`")]
    pub fn stands_still(&self) -> bool {
        self.is_paused()
    }
}

impl RuntimeClock {
    #[deprecated(note = "use `pause`")]
    pub fn stand_still(&self, lasts: Duration) {
        self.pause(lasts);
    }

    #[deprecated(note = "use `resume`")]
    pub fn go_on(&self) {
        self.resume();
    }

    #[deprecated(note = "use `is_paused`")]
    pub fn stands_still(&self) -> bool {
        self.is_paused()
    }
}

impl Inspection {
    #[deprecated(note = "use `group`")]
    pub fn drain(&self) -> u64 {
        self.group()
    }

    #[deprecated(note = "use `read_times`")]
    pub fn effort(&self) -> ReadTimes {
        self.read_times()
    }
}

impl Snapshots {
    #[deprecated(note = "use `inspect`")]
    pub fn look(
        disk: Box<dyn Disk + Send>,
        cluster: ClusterId,
        whole: bool,
    ) -> Result<Vec<SnapshotReport>, DiskError> {
        Self::inspect(disk, cluster, whole)
    }

    #[deprecated(note = "use `start_messages`")]
    pub fn told(&self) -> impl Iterator<Item = LocalMessage> + use<> {
        self.start_messages()
    }

    #[deprecated(note = "use `read_times`")]
    pub fn effort(&self) -> ReadTimes {
        self.read_times()
    }

    #[deprecated(note = "use `read_chunk`")]
    pub fn piece(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        bytes: u64,
    ) -> Result<Option<Vec<u8>>, SnapshotError> {
        self.read_chunk(snapshot, offset, bytes)
    }

    #[deprecated(note = "use `write_chunk`")]
    pub fn keep(
        &mut self,
        snapshot: &Manifest,
        offset: u64,
        chunk: &[u8],
    ) -> Result<ChunkResult, SnapshotError> {
        self.write_chunk(snapshot, offset, chunk)
    }
}

impl ChunkResult {
    #[deprecated(note = "use `Damaged`")]
    pub const Spoiled: Self = Self::Damaged;
}

impl FrameError {
    #[deprecated(note = "use `Missing`")]
    pub const Gone: Self = Self::Missing;

    #[deprecated(note = "use `Undecodable`")]
    pub const Meaning: Self = Self::Undecodable;

    #[deprecated(note = "use `Truncated`")]
    pub const Short: Self = Self::Truncated;
}
