//! The reasons for which an operation in the log is rejected.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::base::ids::{IdempotencyKey, SessionId};
use crate::cluster::membership::ChangeError;

/// Why an operation was rejected. This copy of it had no effect, but another one
/// [may have](Rejection::may_have_run).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The session does not exist or has ended.
    #[error("session {session} has expired: open a new one; its old commands are not retried")]
    SessionExpired {
        /// The session.
        session: SessionId,
    },
    /// The session belongs to another client.
    #[error("session {session} belongs to another client: use the certificate that opened it")]
    NotYourSession {
        /// The session.
        session: SessionId,
    },
    /// The sequence number is neither that of the last command nor the next one.
    #[error("session {session} expects sequence number {expected}, not {found}")]
    BadSequence {
        /// The session.
        session: SessionId,
        /// The next sequence number of the session.
        expected: u64,
        /// The sequence number of the rejected command.
        found: u64,
    },
    /// The session has used the sequence number for another command.
    #[error("session {session} has used sequence number {sequence} for another command")]
    SequenceReused {
        /// The session.
        session: SessionId,
        /// The sequence number.
        sequence: u64,
    },
    /// The idempotency key is empty or too long.
    #[error("an idempotency key must have 1 to {} bytes", IdempotencyKey::BYTES_MAX)]
    InvalidKey,
    /// The client has used the idempotency key for another command.
    #[error(
        "this idempotency key was used for a command with other bytes, and the effect of that \
         command stays: repeat it exactly to get its reply"
    )]
    KeyReused,
    /// The cluster stores too many replies to commands with an idempotency key.
    #[error(
        "the cluster has no room for further idempotency keys of this client until old ones \
         expire: try again later, or raise the limit with `keys set`"
    )]
    TooManyKeys,
    /// The bytes are not a valid command or query of the state machine.
    #[error("not a command of this service: check that client and nodes run the same version")]
    NotACommand,
    /// The command or query belongs to a version of the service that the cluster does not run yet.
    #[error(
        "this call needs version {needs} of the service, and the cluster runs version {runs}: \
         restart every node with the new program first, and without `hold_upgrade`"
    )]
    TooNew {
        /// The first version that has the command.
        needs: u32,
        /// The version that the cluster runs.
        runs: u32,
    },
    /// The membership change is invalid.
    #[error(transparent)]
    MembershipChange(ChangeError),
    /// The node cannot use the command or query, for this reason.
    #[error("the node cannot decode this request: {0}")]
    Unreadable(String),
    /// The command has waited in the log of a failed leader, and its idempotency key may have
    /// expired meanwhile. A gateway reports this as an unknown outcome.
    #[error("the command reached the log too late to tell whether its idempotency key has expired")]
    Overtaken,
    /// The route of a repeated HTTP request has read other answers than in the first attempt, and
    /// has sent another command. Only the HTTP server of a node receives this.
    #[error(
        "an earlier attempt with this idempotency key has run another command, and its effect \
         stays: look up the result before you use a new key"
    )]
    RepeatDiffers,
}

impl Rejection {
    /// Whether the command may have run when it was sent before. A repeated command is rejected if
    /// its session has ended or has run later commands since, or if the new leader runs a version
    /// that does not know the command. If the table of keys is full, an earlier copy may yet run.
    pub fn may_have_run(&self) -> bool {
        match self {
            Rejection::SessionExpired { .. }
            | Rejection::Overtaken
            | Rejection::TooManyKeys
            | Rejection::NotACommand
            | Rejection::Unreadable(_)
            | Rejection::TooNew { .. }
            | Rejection::MembershipChange(_) => true,
            Rejection::BadSequence { expected, found, .. } => found < expected,
            _ => false,
        }
    }
}
