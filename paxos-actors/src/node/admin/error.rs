//! Why a change of the members or a backup has failed.

use paxos_core::internal::MembershipError;
use paxos_net::ClientError;
use thiserror::Error;

use crate::config::cluster_file::ClusterFileError;
use crate::node::bootstrap::InitError;

/// Why a change of the members or a backup has failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AdminError {
    /// A call has failed.
    #[error(transparent)]
    Call(#[from] ClientError),
    /// A call has failed, and the operator has to do something about it.
    #[error("{advice}: {cause}")]
    #[non_exhaustive]
    Advised {
        /// What to do.
        advice: String,
        /// The error of the call.
        cause: ClientError,
    },
    /// The request is wrong. Nothing has changed.
    #[error("{0}")]
    Invalid(String),
    /// The cluster is not ready for it yet, or was too slow.
    #[error("{0}")]
    TryAgain(String),
    /// Too few nodes answer.
    #[error("{0}")]
    NoQuorum(String),
    /// A file of this host cannot be written or used.
    #[error("{0}")]
    Disk(String),
    /// The cluster file or the authority is missing or invalid.
    #[error("{0}")]
    Configuration(String),
    /// The folder of a new node cannot be created.
    #[error(transparent)]
    Folder(#[from] InitError),
}

/// How a caller follows the advice in an error.
#[derive(Debug)]
pub struct AdminAdvice {
    pub(super) force: &'static str,
    pub(super) longer_timeout: &'static str,
    pub(super) without_quorum: &'static str,
}

impl AdminAdvice {
    /// For the commands of a program.
    pub const OPTIONS: Self = AdminAdvice {
        force: "use --force",
        longer_timeout: "use a longer --timeout",
        without_quorum: "use --without-quorum to copy the state of one node",
    };

    /// For the handle of a node.
    pub(super) const METHODS: Self = AdminAdvice {
        force: "call `forced` on the admin",
        longer_timeout: "allow more time with `with_timeout`",
        without_quorum: "stop a node and copy its data directory",
    };
}

impl AdminError {
    /// The exit code for this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            AdminError::Call(cause) | AdminError::Advised { cause, .. } => cause.exit_code(),
            AdminError::Invalid(_) => 64,
            AdminError::NoQuorum(_) => 69,
            AdminError::Disk(_) => 74,
            AdminError::TryAgain(_) => 75,
            AdminError::Configuration(_) => 78,
            AdminError::Folder(error) => error.exit_code(),
        }
    }

    pub(super) fn advised(advice: impl Into<String>, cause: ClientError) -> Self {
        AdminError::Advised { advice: advice.into(), cause }
    }
}

impl From<MembershipError> for AdminError {
    fn from(error: MembershipError) -> Self {
        AdminError::Invalid(error.to_string())
    }
}

impl From<ClusterFileError> for AdminError {
    fn from(error: ClusterFileError) -> Self {
        AdminError::Configuration(error.to_string())
    }
}
