//! The interface through which an endpoint delivers what it receives.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use paxos_core::internal::{RESULT_MAX, RunAncestry, ServiceTypes};
use paxos_core::{FrameworkVersion, Message, NodeId};
use tokio::sync::oneshot;

use crate::wire::protocol::{ClientRequest, ClientResponse, Hello, PeerRefusal, Relay};

/// A node, as seen by its endpoint. Every method must return immediately, because the tasks that
/// read from the network call it.
pub trait Service: Send + Sync + 'static {
    /// Decides whether to accept a peer that has connected from this address. Its certificate,
    /// cluster, genesis and version are already checked. Everything that the decision depends on
    /// later must be durable before the answer is sent. If the sender is dropped, the peer is asked
    /// to try again.
    fn check_peer(
        &self,
        hello: Hello,
        from: SocketAddr,
    ) -> oneshot::Receiver<Result<(), PeerRefusal>>;

    /// Messages of a peer. Messages of the same lane arrive in order.
    fn messages(&self, from: NodeId, messages: Vec<Message>);

    /// A message from the gateway of a peer.
    fn relayed(&self, from: NodeId, relay: Relay);

    /// Requests of a client. Each must be answered exactly once through [`Caller::replies`].
    fn requests(&self, caller: Caller, requests: Vec<ClientRequest>);

    /// The current leader, as far as known. New clients receive it in the welcome message.
    fn leader(&self) -> Option<NodeId>;

    /// The link to a peer came up or went down.
    fn link_changed(&self, peer: NodeId, up: bool);

    /// The host of a peer reports that the peer's port is closed. That is no proof: a firewall may
    /// reject packets of this node. The report is repeated while the peer is silent.
    fn port_closed(&self, peer: NodeId);

    /// A peer refused this node. After [`PeerRefusal::OlderIncarnation`],
    /// [`PeerRefusal::IdentityTaken`], [`PeerRefusal::OlderData`], [`PeerRefusal::OldProgram`],
    /// [`PeerRefusal::FormerLife`] or [`PeerRefusal::Removed`], this node must stop.
    fn refused(&self, by: NodeId, refusal: PeerRefusal);

    /// A task that the endpoint needs has panicked, so this node must stop. `task` names it.
    /// Default: does nothing.
    fn task_failed(&self, task: &'static str) {
        let _ = task;
    }

    /// The types of its service, which each client gets after the welcome. Default: none.
    fn types(&self) -> Option<&ServiceTypes> {
        None
    }

    /// The runs of this node, which it sends with its hello. Default: none.
    fn ancestry(&self) -> Option<&RunAncestry> {
        None
    }

    /// Checks the runs that a peer has sent with its hello, before [`Service::check_peer`].
    /// Default: accepts them.
    ///
    /// # Errors
    /// If the peer has lost data of an earlier run.
    fn check_ancestry(&self, peer: NodeId, ancestry: &RunAncestry) -> Result<(), PeerRefusal> {
        let _ = (peer, ancestry);
        Ok(())
    }
}

/// The sender of requests.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The identity in the certificate, such as `client/ada`. Sessions are bound to it.
    pub identity: Arc<str>,
    /// The number of the connection, unique for a run of the node.
    pub connection: u64,
    /// Whether the sender is a node rather than a client.
    pub peer: bool,
    /// The highest version that both the sender and the node support.
    pub framework: FrameworkVersion,
    /// Sends responses to the sender.
    pub replies: Replies,
}

/// Sends responses to a caller. It never blocks. If the caller has disconnected, responses are
/// dropped.
#[derive(Clone)]
pub struct Replies {
    take: Arc<dyn Fn(Vec<ClientResponse>) + Send + Sync>,
    closed: Arc<AtomicBool>,
}

impl Replies {
    /// Passes responses to a function, which must return immediately.
    pub fn to(take: impl Fn(Vec<ClientResponse>) + Send + Sync + 'static) -> Self {
        Replies { take: Arc::new(take), closed: Arc::default() }
    }

    /// Sends responses. A reply or answer of more than [`RESULT_MAX`] bytes becomes an error.
    pub fn send(&self, mut responses: Vec<ClientResponse>) {
        if !self.is_closed() {
            for response in &mut responses {
                response.restrict_to_size(RESULT_MAX);
            }
            (self.take)(responses);
        }
    }

    /// Records that the caller has disconnected. Its waiting requests are then dropped.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }

    /// Whether the caller has disconnected.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replies")
    }
}
