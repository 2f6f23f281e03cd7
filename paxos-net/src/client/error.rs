//! The errors of a client, which also say whether the call may have had an effect.

use std::collections::BTreeMap;

use paxos_core::internal::ChangeError;
use paxos_core::{NodeId, Rejection, SessionId, Slot};
use thiserror::Error;

use crate::wire::protocol::{Refused, Unavailable};

/// Why a call did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The session or the command was rejected.
    #[error(transparent)]
    Rejected(Rejection),
    /// The cluster was busy until the deadline. A client with a
    /// [call limit](crate::Client::with_call_limit) does not wait for it.
    #[error(
        "the cluster was busy until the deadline, or the call limit is reached. If `status` \
         shows no fault, send fewer requests at once, or allow more time"
    )]
    Busy,
    /// The command, or the answer to a query, is too long.
    #[error(
        "{size} bytes exceed the limit of {limit}: split it if it is a command, or ask for less \
         if it is the answer to a query"
    )]
    TooLarge {
        /// Its size in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The cluster could not process the request before the deadline. Nothing was applied.
    #[error(transparent)]
    Unavailable(Unavailable),
    /// The node refused the request for another reason. Nothing was applied.
    #[error(transparent)]
    Refused(Refused),
    /// The command was sent and may have run.
    #[error(
        "outcome unknown ({why}): the command may have run or may yet run; \
         retry with the same request id {session}:{sequence}"
    )]
    Unknown {
        /// The session of the request.
        session: SessionId,
        /// The sequence of the request.
        sequence: u64,
        /// Why the outcome is unknown.
        why: String,
    },
    /// A command with an idempotency key may have run, in this call or in an earlier one.
    #[error(
        "outcome unknown ({0}): the command may have run or may yet run; retry with the same \
         idempotency key"
    )]
    KeyedOutcomeUnknown(String),
    /// A membership change was sent and may have been made.
    #[error("outcome unknown ({0}): the change may have been made, or may yet be")]
    ChangeOutcomeUnknown(String),
    /// No node answered.
    #[error("reached 0 of {total} nodes: {}", join(.reasons))]
    Unreachable {
        /// How many were tried.
        total: usize,
        /// The error of each node. The id 0 stands for listed peers with unknown ids.
        reasons: BTreeMap<NodeId, String>,
    },
    /// No node learned the necessary slots in time.
    #[error("no node knows every slot below {} yet: try again, or allow more time", next.0)]
    Behind {
        /// The first slot that is not necessary.
        next: Slot,
    },
    /// The node refused the certificate of the client, or the client that of the node.
    #[error(
        "certificate refused: {0}; does it belong to this cluster, with the same secret or \
         authority, and is it still valid?"
    )]
    Certificate(String),
    /// The cluster runs another service than the client expects.
    #[error(
        "this cluster runs the service {runs}, not {wanted}: use the program of {runs}, or the \
         cluster file of a {wanted} cluster"
    )]
    OtherService {
        /// The service that the cluster runs.
        runs: String,
        /// The service that the client expects.
        wanted: String,
    },
    /// The types of the client differ from those of the nodes in this way, so they would misread
    /// each other. The call was not sent.
    #[error(
        "the types of this client do not fit the cluster: {0}. The compact encoding stores \
         positions and no names, so build the client from the same source as the nodes"
    )]
    OtherTypes(String),
    /// The configuration of the client is invalid.
    #[error("{0}")]
    Configuration(String),
    /// The bytes of a reply or an answer are not what this client expects.
    #[error("the reply cannot be decoded ({0}): do client and nodes have the same version?")]
    Undecodable(String),
    /// The command ran, and its reply cannot be delivered. A repeat would run it again.
    #[error("the command ran, but {0}")]
    ReplyLost(String),
    /// The service has a fault that makes this query or event unusable, on every node.
    #[error("{0}")]
    ServiceFault(String),
    /// The service has refused the command or query, for this reason. Nothing has changed. Its
    /// request id or idempotency key is used up.
    #[error("{0}")]
    RefusedByService(String),
    /// The client was closed.
    #[error("the client was closed: create a new one")]
    Closed,
    /// The [rule](paxos_core::StateMachine::allows) of the service denies the command, query or
    /// watch. Nothing has changed. The request id or idempotency key is used up.
    #[error("{}", Refused::Denied)]
    Denied,
    /// Every replica has failed in the command, so the cluster has dropped it. Nothing has changed.
    /// The request id or idempotency key is used up. Do not send the command again before the
    /// service is corrected: it would interrupt the cluster again.
    #[error(
        "the command has failed on every replica, so the cluster has dropped it. It had no effect"
    )]
    Dropped,
    /// Two nodes have died while they had this query, so the client has sent it to no further one.
    /// The query may be the cause, for example by a stack overflow, and a repeat then ends two more
    /// nodes. Other queries at the same nodes get this error too, so it
    /// [may be temporary](ClientError::may_be_temporary). A command gets an unknown outcome with
    /// this text instead.
    #[error(
        "node {} and then node {} died with this call, so it is suspected of ending them, and no \
         further node got it: read their logs before you repeat it",
        .nodes[0].0,
        .nodes[1].0
    )]
    #[non_exhaustive]
    Suspected {
        /// The nodes, in the order of their deaths. One node can have died twice.
        nodes: [NodeId; 2],
    },
}

impl ClientError {
    /// Whether the command certainly had no effect, and never will. This concerns only the failed
    /// call: after an unknown outcome, only the stored reply shows what the earlier call has done.
    ///
    /// It is false if the idempotency key or the sequence number was used with other bytes. Those
    /// can stand for the same command, which has then run.
    pub fn certainly_not_applied(&self) -> bool {
        !matches!(
            self,
            ClientError::Unknown { .. }
                | ClientError::KeyedOutcomeUnknown(_)
                | ClientError::ReplyLost(_)
                | ClientError::Undecodable(_)
                | ClientError::ChangeOutcomeUnknown(_)
        ) && !self.differs_from_earlier_call()
    }

    /// The exit code of a program that stops with this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            ClientError::Rejected(rejection)
            | ClientError::Refused(Refused::Rejected(rejection)) => exit_of_rejection(rejection),
            // If enough nodes for a quorum were reachable, the call only timed out.
            ClientError::Unavailable(Unavailable { reached, total, needed })
            | ClientError::Refused(Refused::Unavailable(Unavailable { reached, total, needed }))
                if *total == 0 || reached < needed =>
            {
                69
            }
            ClientError::RefusedByService(_) | ClientError::Dropped => 1,
            ClientError::Refused(Refused::NoSpace) => 74,
            ClientError::Refused(Refused::Unsupported) => 78,
            ClientError::TooLarge { .. }
            | ClientError::Refused(
                Refused::NoState { .. } | Refused::NotLeader { .. } | Refused::TooManyTopics,
            ) => 64,
            ClientError::Refused(Refused::NotAllowed { .. })
            | ClientError::Denied
            | ClientError::Certificate(_) => 77,
            ClientError::Busy
            | ClientError::Behind { .. }
            | ClientError::Unavailable(_)
            | ClientError::Refused(_) => 75,
            ClientError::Unknown { .. }
            | ClientError::KeyedOutcomeUnknown(_)
            | ClientError::ChangeOutcomeUnknown(_)
            | ClientError::Unreachable { .. } => 69,
            ClientError::Configuration(_)
            | ClientError::OtherService { .. }
            | ClientError::OtherTypes(_) => 78,
            ClientError::Undecodable(_)
            | ClientError::ReplyLost(_)
            | ClientError::ServiceFault(_)
            | ClientError::Suspected { .. }
            | ClientError::Closed => 70,
        }
    }

    /// The status with which an HTTP server should answer after this error, as that of a node does.
    /// It is 504 if the outcome is unknown, so that only a request with an idempotency key is
    /// repeated. [`certainly_not_applied`](Self::certainly_not_applied) covers the other statuses.
    pub fn http_status(&self) -> u16 {
        match self {
            ClientError::Unknown { .. }
            | ClientError::KeyedOutcomeUnknown(_)
            | ClientError::ChangeOutcomeUnknown(_) => 504,
            // Status 400 or 409 would promise that the request had no effect.
            error if error.differs_from_earlier_call() => 422,
            ClientError::TooLarge { .. } => 413,
            // The node stops, and another one can take the request.
            ClientError::Closed => 503,
            // `Suspected` gets 500: after 503, callers and proxies would try the next node.
            error => match error.exit_code() {
                1 => 409,
                64 => 400,
                69 => 503,
                74 => 507,
                75 => 429,
                77 => 403,
                _ => 500,
            },
        }
    }

    /// The error as text. If only one node was asked, the text has only the reason of that node.
    pub fn reason(&self) -> String {
        match self {
            ClientError::Unreachable { reasons, .. } if reasons.len() == 1 => {
                reasons.values().cloned().collect()
            }
            error => error.to_string(),
        }
    }

    /// Whether the error may be temporary, so that a retry can succeed.
    pub fn may_be_temporary(&self) -> bool {
        !matches!(
            self,
            ClientError::Certificate(_)
                | ClientError::OtherService { .. }
                | ClientError::OtherTypes(_)
                | ClientError::Configuration(_)
                | ClientError::Undecodable(_)
                | ClientError::TooLarge { .. }
                | ClientError::ReplyLost(_)
                | ClientError::ServiceFault(_)
                | ClientError::RefusedByService(_)
                | ClientError::Dropped
                | ClientError::Denied
                | ClientError::Rejected(Rejection::Unreadable(_))
                | ClientError::Refused(Refused::Unsupported)
                | ClientError::Closed
        ) && !self.differs_from_earlier_call()
    }

    /// Whether another call has used the idempotency key or the sequence number of this one.
    fn differs_from_earlier_call(&self) -> bool {
        matches!(
            self,
            ClientError::Rejected(
                Rejection::KeyReused | Rejection::SequenceReused { .. } | Rejection::RepeatDiffers
            )
        )
    }
}

impl From<Refused> for ClientError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Busy => ClientError::Busy,
            Refused::Denied => ClientError::Denied,
            Refused::TooLarge { size, limit } => ClientError::TooLarge { size, limit },
            Refused::Unavailable(unavailable) => ClientError::Unavailable(unavailable),
            Refused::Rejected(rejection) => ClientError::Rejected(rejection),
            refused @ (Refused::NoSnapshot
            | Refused::TooManyTopics
            | Refused::Unsupported
            | Refused::NoSpace
            | Refused::PendingFull
            | Refused::NoState { .. }
            | Refused::NotLeader { .. }
            | Refused::NotAllowed { .. }
            | Refused::UnsafeChange { .. }
            | Refused::Rejoin { .. }
            | Refused::TransferFailed { .. }) => ClientError::Refused(refused),
        }
    }
}

/// Whether a call has timed out, although a quorum may be up. A stuck service causes that.
pub fn is_timeout(error: &ClientError) -> bool {
    match error {
        ClientError::Unavailable(Unavailable { reached, needed, .. }) => reached >= needed,
        ClientError::Busy | ClientError::Unknown { .. } | ClientError::KeyedOutcomeUnknown(_) => {
            true
        }
        _ => false,
    }
}

fn exit_of_rejection(rejection: &Rejection) -> u8 {
    match rejection {
        Rejection::SessionExpired { .. } | Rejection::RepeatDiffers => 1,
        Rejection::NotYourSession { .. } => 77,
        Rejection::BadSequence { .. }
        | Rejection::SequenceReused { .. }
        | Rejection::InvalidKey
        | Rejection::Unreadable(_)
        | Rejection::KeyReused => 64,
        Rejection::MembershipChange(ChangeError::InProgress { .. })
        | Rejection::TooNew { .. }
        | Rejection::TooManyKeys => 75,
        Rejection::MembershipChange(_) => 64,
        _ => 70,
    }
}

fn join(reasons: &BTreeMap<NodeId, String>) -> String {
    let describe = |(node, reason): (&NodeId, &String)| match node.0 {
        0 => reason.clone(),
        node => format!("node {node}: {reason}"),
    };
    let all: Vec<_> = reasons.iter().map(describe).collect();
    if all.is_empty() { "no node has answered yet".to_owned() } else { all.join("; ") }
}

/// Why a call got no response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoResponse {
    /// It was not sent.
    #[error("not sent: {0}")]
    NotSent(String),
    /// It does not fit into a frame.
    #[error("too large for a frame")]
    TooLarge,
    /// It was sent, and the node may have processed it.
    #[error("the connection was lost: {0}")]
    Lost(String),
}
