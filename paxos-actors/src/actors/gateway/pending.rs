//! Requests that wait at a gateway.

use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::{Origin, Reconfigure};
use paxos_core::{NodeId, ReadLevel, Time};
use paxos_net::internal::{
    Call, Caller, ClientRequest, Forwarded, Response, Unavailable, is_admin,
};
use paxos_net::protocol::Refused;

/// Commands from this size in bytes on are large.
const LARGE: usize = 64 << 10;

/// Maximum waiting time of a request in ms.
const TIMEOUT_MAX_MS: u64 = 60_000;

/// Maximum waiting time of a membership change or a transfer in ms. They last several commands.
const PROCEDURE_TIMEOUT_MAX_MS: u64 = 3_600_000;

/// The sender of a request, which receives the response.
#[derive(Clone, Debug)]
pub enum Source {
    /// A client of this node.
    Client(Arc<Caller>),
    /// The gateway of another node.
    Peer(NodeId),
}

/// A connection of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Connection {
    /// A connection to this node.
    Direct(u64),
    /// A connection to another node, which relays the commands.
    Relayed(NodeId, u64),
}

/// On which terms a request waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AdmissionKind {
    /// Within the share of its identity.
    Ordinary,
    /// A large command beyond that share.
    Overflow,
    /// A request for a session that had to wait for a turn.
    Paced,
}

/// A request that waits for its response.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) source: Source,
    pub(super) connection: Connection,
    pub(super) id: u64,
    pub(super) identity: Arc<str>,
    pub(super) call: Call,
    pub(super) deadline: Time,
    pub(super) admission: AdmissionKind,
    /// The request may have been logged, although its outcome is not known here.
    pub(super) may_be_logged: bool,
    /// The leader has refused to answer this read in the place of this node.
    pub(super) stays_local: bool,
    /// The service has decoded its command, and accepts it.
    pub(super) is_checked: bool,
}

impl Pending {
    /// A request that arrives now.
    pub(super) fn new(
        now: Time,
        source: Source,
        connection: Connection,
        identity: Arc<str>,
        request: ClientRequest,
    ) -> Self {
        let ClientRequest { id, timeout_ms, call } = request;
        let timeout_max_ms = match call {
            Call::Reconfigure { .. } | Call::Transfer { .. } => PROCEDURE_TIMEOUT_MAX_MS,
            _ => TIMEOUT_MAX_MS,
        };
        Pending {
            source,
            connection,
            id,
            identity: rejoin_identity(&identity, &call).unwrap_or(identity),
            call,
            deadline: now.after(Duration::from_millis(timeout_ms.min(timeout_max_ms))),
            admission: AdmissionKind::Ordinary,
            may_be_logged: false,
            stays_local: false,
            is_checked: false,
        }
    }

    /// Identifies the request among those that wait.
    pub(super) fn key(&self) -> (Connection, u64) {
        (self.connection, self.id)
    }

    /// Whether it is a membership change that is not forced.
    pub(super) fn needs_guard(&self) -> bool {
        matches!(&self.call, Call::Reconfigure(request) if !request.is_forced)
    }

    /// The membership change that it asks for, as it is proposed.
    pub(super) fn change(&self, origin: Origin) -> Option<Reconfigure> {
        let Call::Reconfigure(request) = &self.call else { return None };
        let membership = request.membership.clone();
        Some(Reconfigure { base: request.base, membership, origin, by: self.identity.to_string() })
    }

    /// Whether the request needs a leader, not only the state of this node.
    pub(super) fn needs_leader(&self) -> bool {
        !matches!(self.call, Call::Query { level: ReadLevel::Stale, .. })
    }

    /// Whether an admin has sent the request to this node. Nodes do not relay such requests, so one
    /// that a peer relays is forged.
    pub(super) fn is_from_admin(&self) -> bool {
        matches!(self.source, Source::Client(_)) && is_admin(&self.identity)
    }

    /// The node that asks for its rejoin. Like the request of an admin, this is never relayed.
    pub(super) fn rejoining_node(&self) -> Option<NodeId> {
        let node = Reconfigure::rejoining_node(&self.identity)?;
        (self.needs_guard() && !self.is_from_peer()).then_some(node)
    }

    /// Whether the gateway of another node has relayed the request.
    pub(super) fn is_from_peer(&self) -> bool {
        matches!(self.source, Source::Peer(_))
    }

    /// The size that counts towards the share of its identity. Each gateway relays only few large
    /// commands at a time. If the leader refused them, they would have been sent for nothing.
    pub(super) fn share_size(&self) -> usize {
        let is_limited_by_peer = self.is_from_peer() && self.is_large_command();
        if is_limited_by_peer || self.admission == AdmissionKind::Overflow {
            0
        } else {
            self.call.size()
        }
    }

    /// Whether it is a command that could delay small ones.
    pub(super) fn is_large_command(&self) -> bool {
        self.call.is_logged() && is_large(self.call.size())
    }

    /// Whether the leader lets it wait for the requests of other clients.
    pub(super) fn has_low_priority(&self) -> bool {
        self.is_large_command() || self.admission == AdmissionKind::Paced
    }

    /// Whether the client of this node that sent the request has disconnected.
    pub(super) fn is_disconnected(&self) -> bool {
        matches!(&self.source, Source::Client(caller) if caller.replies.is_closed())
    }

    /// The same request, after an attempt to log it with an unknown outcome.
    pub(super) fn possibly_logged(self) -> Self {
        Pending { may_be_logged: true, ..self }
    }

    /// Converts the request for a relay. The timeout is the time that remains.
    pub(super) fn forward(&self, id: u64, now: Time) -> Forwarded {
        let timeout_ms = self.deadline.since(now).as_millis() as u64;
        let request = ClientRequest { id, timeout_ms, call: self.call.clone() };
        let (Connection::Direct(connection) | Connection::Relayed(_, connection)) = self.connection;
        Forwarded { identity: self.identity.to_string(), connection, request }
    }

    /// Replaces a refusal by `Unknown` if the request may have been logged. This includes the
    /// rejection by an expired session, which may have executed the request before it expired.
    pub(super) fn certain_response(&self, response: Response, why: Unavailable) -> Response {
        let uncertain = matches!(
            &response,
            Response::Refused(
                Refused::Busy
                    | Refused::NoSpace
                    | Refused::PendingFull
                    | Refused::NotLeader { .. }
                    | Refused::Unavailable(_)
                    | Refused::UnsafeChange { .. }
                    | Refused::Rejoin { .. }
            )
        ) || matches!(&response, Response::Refused(Refused::Rejected(why)) if why.may_have_run());
        if uncertain && self.may_be_logged && self.call.is_logged() {
            return Response::Unknown { why };
        }
        response
    }
}

/// Whether a command of this size in bytes is large.
pub(super) fn is_large(size: usize) -> bool {
    size >= LARGE
}

/// If a node asks for its own rejoin, the request gets the identity that marks one in the log.
fn rejoin_identity(identity: &str, call: &Call) -> Option<Arc<str>> {
    let Call::Reconfigure(request) = call else { return None };
    let node = identity.strip_prefix("peer/")?.parse().ok()?;
    let is_rejoin = request.is_rejoin && !request.is_forced;
    is_rejoin.then(|| Reconfigure::by_rejoin_of(NodeId(node)).into())
}
