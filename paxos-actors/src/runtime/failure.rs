//! Why a running node stops itself.

use std::path::PathBuf;

use paxos_core::internal::Undecodable;
use paxos_core::{NodeId, RestoreError, Slot};
use paxos_net::internal::PeerRefusal;
use thiserror::Error;

use crate::config::start_error::StartError;
use crate::database::DatabaseError;
use crate::log::{LogError, SnapshotError};
use crate::shortage;

/// Why a running node stopped itself. It never continues with some of its actors missing.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Failure {
    /// The log could not be written. Commands that were not acknowledged may be lost; no other data
    /// is.
    #[error("the log failed: {0}")]
    Log(#[from] LogError),
    /// A snapshot could not be written or read.
    #[error("a snapshot failed: {0}")]
    Snapshot(#[from] SnapshotError),
    /// A snapshot was written by another service or another version.
    #[error("a snapshot cannot be used: {0}; check that all nodes run the same version")]
    Restore(#[from] RestoreError),
    /// A chosen command cannot be decoded by this version of the program.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// A peer has evidence that this node must not take part.
    #[error("{by} refuses this node: {refusal}")]
    Refused {
        /// The peer.
        by: NodeId,
        /// Its reason.
        refusal: PeerRefusal,
    },
    /// The cluster has changed to a version of the service that this program does not support.
    #[error(
        "the cluster runs version {runs} of the service from slot {from} on, and this program \
         supports only version {supports}: start this node with the new program"
    )]
    OldProgram {
        /// The version that the cluster runs.
        runs: u32,
        /// The first slot in which it does.
        from: Slot,
        /// The highest version that this program supports.
        supports: u32,
    },
    /// The node was removed from the cluster.
    #[error(
        "node {} was removed from the cluster by the membership that applies from slot {from}; \
         its id is never reused, and its folder can be deleted once nothing starts it again",
        node.0
    )]
    Removed {
        /// This node.
        node: NodeId,
        /// The first slot of the membership without it.
        from: Slot,
    },
    /// The node was promoted to acceptor, but its process hosts none. It has to be restarted.
    #[error(
        "node {} is a voter in the membership that applies from slot {from}, but this process \
         hosts no acceptor: restart it", node.0
    )]
    Promoted {
        /// This node.
        node: NodeId,
        /// The first slot of the membership in which it accepts.
        from: Slot,
    },
    /// An actor stopped unexpectedly. Its state is lost, and continuing without it could break
    /// promises that it made.
    #[error(
        "the {0} stopped unexpectedly: read the reason in the log of this process, and restart the \
         node"
    )]
    Actor(&'static str),
    /// This program would misread the data of the cluster, for this reason.
    #[error("the types of this program do not fit the cluster: {0}")]
    Types(String),
    /// This program reaches other results for commands that have run before. The text names their
    /// slots.
    #[error("{0}")]
    ChangedResults(String),
    /// The service has panicked. The text names the slot, the client and the variant.
    #[error("{0}")]
    Panicked(String),
    /// The node had to restart after a promotion or a failure of its service, and could not.
    #[error("the node had to restart, and cannot start again: {0}")]
    Restart(#[source] Box<StartError>),
    /// The application has stopped the node.
    #[error("the node was stopped")]
    Stopped,
    /// The database of the service has failed.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// Another program has changed the files of the node, so a restart would not find its writes.
    #[error("{} {change} while the node was running. {}", path.display(), remedy(*is_state))]
    #[non_exhaustive]
    FilesChanged {
        /// The file or folder.
        path: PathBuf,
        /// What has happened to it.
        change: String,
        /// It belongs to a snapshot or the database, and so holds no votes.
        is_state: bool,
    },
    /// The log shows that the node has rejoined with another data directory.
    #[error("{}", PeerRefusal::FormerLife { node: *.0 })]
    FormerLife(NodeId),
}

impl Failure {
    /// The exit code for this failure, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::Database(DatabaseError::Io { source, .. })
                if shortage::is_cause_of(source) =>
            {
                70
            }
            Failure::Log(_)
            | Failure::Snapshot(_)
            | Failure::Restore(_)
            | Failure::Database(_)
            | Failure::FilesChanged { .. } => 74,
            Failure::Undecodable(_)
            | Failure::Types(_)
            | Failure::ChangedResults(_)
            | Failure::OldProgram { .. }
            | Failure::Refused { .. }
            | Failure::FormerLife(_)
            | Failure::Removed { .. } => 78,
            Failure::Promoted { .. } => 75,
            Failure::Actor(_) | Failure::Panicked(_) => 70,
            Failure::Restart(error) => error.exit_code(),
            Failure::Stopped => 0,
        }
    }

    /// Whether the service has failed, and neither the disk nor the framework.
    pub(crate) fn is_of_service(&self) -> bool {
        match self {
            Failure::Panicked(_) => true,
            Failure::Database(error) => error.is_of_service(),
            _ => false,
        }
    }

    /// Whether the node has rejoined with another data directory since this one last ran.
    pub(crate) fn is_former_life(&self) -> bool {
        matches!(
            self,
            Failure::FormerLife(_)
                | Failure::Refused { refusal: PeerRefusal::FormerLife { .. }, .. }
        )
    }

    /// Whether the node only has to be restarted to take its new role.
    pub fn needs_restart(&self) -> bool {
        matches!(self, Failure::Promoted { .. })
    }
}

fn remedy(is_state: bool) -> &'static str {
    if is_state {
        "It holds no votes. If the log is untouched, move the rest of this snapshot or of the \
         folder `database` away, and start the node. If it cannot recover, or more files are \
         lost, use `serve --rejoin`"
    } else {
        "Put the original back, and start the node. A copy may lack votes: without the original, \
         use `serve --rejoin` or `members replace`. If too few disks are left for a quorum, use \
         `restore`"
    }
}
