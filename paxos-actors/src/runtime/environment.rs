//! The environment of a node: everything that it does not determine itself.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::{ClusterId, Record};
use paxos_core::{Election, Envelope, LeaderChange, Message, NodeId, Role, Slot, Value};
use paxos_net::internal::keep_out_of_git;
use paxos_net::{Credentials, Network};

use crate::config::start_error::StartError;
use crate::log::{
    Directory, DirectoryLock, Disk, IDENTITY, Inspection, LockError, OpenError, SNAPSHOTS,
    SnapshotError, SnapshotReport, Snapshots, read_identity,
};
use crate::runtime::clock::Clock;

/// Credentials, disk, clock and network. With other ones than those of the machine,
/// the same node runs in virtual time.
pub struct Environment {
    /// The node's certificate.
    pub credentials: Credentials,
    /// Its data directory.
    pub disk: Box<dyn Disk + Send>,
    /// The directory of its snapshots, inside the data directory.
    pub snapshots: Box<dyn Disk + Send>,
    /// The lock of the data directory, if other processes could use it.
    pub lock: Option<DirectoryLock>,
    /// Which thread waits for the disk.
    pub writes: Writes,
    /// The clock of the node.
    pub clock: Clock,
    /// Sockets and random numbers.
    pub network: Network,
    /// Receives every step of the node, for tests and tools.
    pub observer: Option<Observer>,
    /// Returns the election role that the node runs. It gets the one that the cluster file
    /// configures. The default returns it unchanged. A policy of your own can wrap it: pass inputs
    /// on to it, filter its effects, or report suspicions to it as an external detector does.
    pub election: Box<dyn FnOnce(Election) -> Box<dyn Role>>,
}

/// Where a node waits for its disk.
pub enum Writes {
    /// On a separate thread.
    Thread,
    /// Without a thread: the log actor writes each group itself, after the delay that the function
    /// returns. For disks in memory, since in virtual time nothing may run on another thread.
    Delayed(Box<dyn FnMut() -> Duration>),
}

impl Environment {
    /// The operating system, a node's folder with certificate and key, and its data directory.
    pub(crate) fn of_folders(folder: &Path, data: &Path) -> Result<Self, StartError> {
        let credentials = Credentials::load(folder)?;
        let lock = require_directory(DirectoryLock::acquire(data))?;
        // Without an identity, the path may be wrong, and lead to a user's own files.
        if data.join(IDENTITY).exists() {
            // A node must start on a full disk.
            keep_out_of_git(data, &["*"]).ok();
        }
        Ok(Environment {
            credentials,
            disk: Box::new(Directory::of_node(data, lock.files.clone())),
            snapshots: Box::new(Directory::of_node(data.join(SNAPSHOTS), lock.files.clone())),
            lock: Some(lock),
            writes: Writes::Thread,
            clock: Clock::Machine,
            network: Network::default(),
            observer: None,
            election: Box::new(|election| Box::new(election)),
        })
    }
}

/// Opens the log in a data directory for reading. The node must not be running.
pub(crate) fn inspect(
    data: &Path,
    cluster: ClusterId,
    node: NodeId,
) -> Result<Inspection, StartError> {
    let lock = require_directory(DirectoryLock::acquire_to_read(data))?;
    Ok(Inspection::begin(Box::new(Directory::new(data)), lock, cluster, node)?)
}

/// Describes the snapshots in a data directory. With `whole`, it verifies their checksums.
pub(crate) fn snapshot_reports(
    data: &Path,
    cluster: ClusterId,
    node: NodeId,
    whole: bool,
) -> Result<Vec<SnapshotReport>, StartError> {
    if !data.exists() {
        return Err(StartError::Open(OpenError::MissingData { path: data.to_owned() }));
    }
    // Snapshots are still worth listing if the rest of the directory is damaged.
    if let Err(foreign @ (OpenError::OtherCluster { .. } | OpenError::OtherNode { .. })) =
        read_identity(&mut Directory::new(data), cluster, node)
    {
        return Err(foreign.into());
    }
    let disk = Box::new(Directory::new(data.join(SNAPSHOTS)));
    Ok(Snapshots::inspect(disk, cluster, whole).map_err(SnapshotError::Disk)?)
}

fn require_directory<T>(locked: Result<T, LockError>) -> Result<T, StartError> {
    match locked {
        Err(LockError::NoDirectory { path }) => {
            Err(StartError::Open(OpenError::MissingData { path }))
        }
        other => Ok(other?),
    }
}

/// Is called with each step of a node as it happens. It must return at once, and cannot change
/// anything.
pub type Observer = Arc<dyn Fn(&NodeStep<'_>) + Send + Sync>;

/// A step of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NodeStep<'a> {
    /// A message from another node arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The message.
        message: &'a Message,
    },
    /// A role or the log sends a message, to another node or to a role of this node.
    Sent(&'a Envelope),
    /// The log has written these records together. They are synced if one of them requires it.
    Written(&'a [Record]),
    /// The state machine has applied a value.
    Applied {
        /// Its slot.
        slot: Slot,
        /// The value.
        value: &'a Value,
    },
    /// The state was replaced by a snapshot that covers every slot below this one.
    Restored {
        /// The slot.
        next: Slot,
    },
    /// The election role reports a change of the leader.
    LeaderChanged(&'a LeaderChange),
}
