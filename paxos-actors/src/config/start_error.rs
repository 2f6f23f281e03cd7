//! Why a node does not start.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;

use paxos_core::internal::Undecodable;
use paxos_core::{NodeId, RestoreError};
use paxos_net::internal::BindError;
use paxos_net::{CredentialsError, VariableError};
use thiserror::Error;

use crate::config::cluster_file::{ClusterFile, ClusterFileError};
use crate::database::{DatabaseDamage, DatabaseError};
use crate::log::{LockError, LogError, OpenError, SnapshotError};
use crate::shortage;

/// Why a node did not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The cluster file is invalid.
    #[error(transparent)]
    ClusterFile(#[from] ClusterFileError),
    /// The cluster file does not contain the node.
    #[error("the cluster file names no node {}; its nodes are {known}", node.0)]
    NoSuchNode {
        /// The requested node.
        node: NodeId,
        /// The nodes in the cluster file.
        known: String,
    },
    /// The data directory has an old format, and the node cannot store the new one.
    #[error(
        "cannot raise the data directory from format {from} to {to}: {cause}. No data is lost: \
         start the node again once its disk has space and works"
    )]
    RaiseFormat {
        /// The stored format.
        from: u32,
        /// The format that this program needs.
        to: u32,
        /// The error of the log.
        cause: LogError,
    },
    /// The cluster runs another service.
    #[error(
        "this cluster runs the service {runs}, not {program}: use the program of {runs}, or the \
         cluster file of a {program} cluster"
    )]
    OtherService {
        /// The service of the cluster.
        runs: String,
        /// The service of this program.
        program: &'static str,
    },
    /// The cluster runs a version of the service that this program does not support.
    #[error(
        "the cluster runs version {runs} of the service, and this program supports only version \
         {supports}: start this node with the new program"
    )]
    OldProgram {
        /// The version that the cluster runs.
        runs: u32,
        /// The highest version that this program supports.
        supports: u32,
    },
    /// The certificate or key is missing or invalid.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The data directory is in use.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The data directory is on tmpfs or ramfs.
    #[error(
        "{} is in memory (tmpfs or ramfs), so a reboot would erase acknowledged commands: move it \
         to a disk. For a test, set PAXOS_SETTINGS='allow_volatile_data = true', or call \
         NodeBuilder::allow_volatile_data",
        .0.display()
    )]
    VolatileData(PathBuf),
    /// The log could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The snapshots could not be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The newest snapshot was written by another service or another version.
    #[error(
        "the newest snapshot cannot be used: {0}; use the version of the program that wrote it"
    )]
    Restore(#[from] RestoreError),
    /// The log contains a command that this version of the program cannot decode.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// The network endpoint could not be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The address to listen on cannot be resolved.
    #[error(
        "cannot listen on {address}: {reason}. Correct the address of the node, or choose the one \
         to listen on with --bind or PAXOS_BIND"
    )]
    Address {
        /// The address.
        address: String,
        /// The reason.
        reason: String,
    },
    /// The HTTP server could not be started.
    #[error("cannot serve HTTP on {address}: {reason}")]
    Http {
        /// The address.
        address: SocketAddr,
        /// The reason.
        reason: String,
    },
    /// The operating system does not provide a resource.
    #[error("the system provides no {what}: {reason}")]
    System {
        /// The missing resource.
        what: &'static str,
        /// The reason.
        reason: String,
    },
    /// The file with the settings of the node is invalid.
    #[error("cannot use {}: {}", path.display(), reason.trim_end())]
    Settings {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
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
    /// The node has a failure detector of the application, and the policy `external` too.
    #[error(
        "this program brings its own failure detector, which policy = \"external\" does not use: \
         choose another policy in the cluster file"
    )]
    TwoDetectors,
    /// The database of the service cannot be used.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The host does not have the address for HTTP, or not yet.
    #[error(
        "cannot serve HTTP on {0}: it is not an address of this host; choose one with --http or \
         PAXOS_HTTP"
    )]
    HttpAddressMissing(SocketAddr),
    /// The node has lost its data, and needs an operator for this reason.
    #[error("the node does not rejoin: {0}")]
    Rejoin(String),
    /// Each source of settings is valid, but together they are not.
    #[error("the settings of the program, PAXOS_SETTINGS and settings.toml do not fit: {0}")]
    MergedSettings(String),
    /// A node with a list of peers cannot use its configuration or its folder.
    #[error("{0}")]
    Peers(String),
    /// Such a node cannot write to its folder.
    #[error("{0}")]
    PeerFiles(String),
}

impl StartError {
    /// For `map_err`: the operating system does not provide this resource.
    pub(crate) fn lacks<E: ToString>(what: &'static str) -> impl Fn(E) -> Self {
        move |error| StartError::System { what, reason: error.to_string() }
    }

    /// For `map_err`: a thread cannot be started.
    pub(crate) fn no_thread(error: impl Display) -> Self {
        StartError::System { what: "thread", reason: format!("{error}. {}", shortage::advice()) }
    }

    pub(crate) fn no_such_node(cluster: &ClusterFile, node: NodeId) -> Self {
        let known: Vec<_> = cluster.nodes.keys().map(|node| node.0.to_string()).collect();
        StartError::NoSuchNode { node, known: known.join(", ") }
    }

    /// Whether the host lacks a name or an address, as it may early at boot.
    pub(crate) fn is_missing_address(&self) -> bool {
        matches!(
            self,
            StartError::Address { .. }
                | StartError::Bind(BindError::OtherHost { .. })
                | StartError::HttpAddressMissing(_)
        )
    }

    /// Whether the service has failed in a slot, so that further starts lead to a drop or a wait.
    pub(crate) fn is_failure_in_slot(&self) -> bool {
        match self {
            StartError::Panicked(_) => true,
            StartError::Database(error) => error.is_in_slot(),
            _ => false,
        }
    }

    /// Whether data of the node is certainly missing or damaged. An error of the system, a foreign
    /// directory or a wrong program is no such proof.
    #[doc(hidden)]
    pub fn is_lost_data(&self) -> bool {
        if let StartError::Database(DatabaseError::Io { source, .. }) = self {
            return DatabaseDamage::is_cause_of(source);
        }
        matches!(
            self,
            StartError::Open(
                OpenError::MissingData { .. }
                    | OpenError::NoIdentity { .. }
                    | OpenError::DamagedIdentity { .. }
                    | OpenError::MissingSegment { .. }
                    | OpenError::Damaged { .. }
            ) | StartError::Snapshot(SnapshotError::Damaged { .. } | SnapshotError::Missing { .. })
                | StartError::Database(
                    DatabaseError::Behind { .. } | DatabaseError::Foreign { .. }
                )
        )
    }

    /// The exit code for this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            StartError::Database(DatabaseError::Io { source, .. })
                if shortage::is_cause_of(source) =>
            {
                70
            }
            StartError::Open(
                OpenError::Damaged { .. }
                | OpenError::DamagedIdentity { .. }
                | OpenError::MissingSegment { .. }
                | OpenError::Disk(_)
                | OpenError::Log(_),
            )
            | StartError::Lock(LockError::Io { .. })
            | StartError::Snapshot(_)
            | StartError::Database(_)
            | StartError::PeerFiles(_)
            | StartError::RaiseFormat { .. }
            | StartError::Restore(_) => 74,
            StartError::System { .. } | StartError::Panicked(_) => 70,
            _ if self.is_missing_address() => 75,
            _ => 78,
        }
    }
}

impl From<VariableError> for StartError {
    fn from(error: VariableError) -> Self {
        StartError::Peers(error.to_string())
    }
}
