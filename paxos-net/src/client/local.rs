//! A connection to a node in the same process, without the network.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use paxos_core::{NodeId, Slot};

use super::Client;
use super::error::NoResponse;
use crate::endpoint::Endpoint;
use crate::endpoint::state::Shared;
use crate::endpoint::state::counts::EndpointReport;
use crate::endpoint::state::service::{Caller, Replies};
use crate::transport::dial::DialError;
use crate::wire::extension::{ExtendedCall, ExtendedResponse};
use crate::wire::protocol::{ClientRequest, ClientResponse, ClientWelcome, VERSION};

/// Maximum number of requests in progress at a node in this process, for one identity. Further ones
/// wait.
const REQUESTS_MAX: u64 = 8192;

/// Maximum number of commands in flight that have no idempotency key, for one identity.
const SESSIONS_MAX: usize = 1024;

/// A node in this process, as a client with a given identity sees it.
#[derive(Clone)]
pub struct LocalNode {
    node: NodeId,
    endpoint: Weak<Shared>,
    identity: Arc<str>,
}

impl Endpoint {
    /// The node of this endpoint, for clients in the same process. The process vouches for the
    /// identity, so no certificate is needed.
    pub fn local_node(&self, identity: &str) -> LocalNode {
        let node = self.shared.hello.node;
        let endpoint = Arc::downgrade(&self.shared);
        LocalNode { node, endpoint, identity: identity.into() }
    }
}

impl Client {
    /// A client of the same node with another identity, if the node is in this process. It has
    /// sessions of its own, and is closed together with this client.
    pub fn with_identity(&self, identity: &str) -> Client {
        match &self.inner.nodes.dialer().local {
            Some(local) => {
                let local = LocalNode { identity: identity.into(), ..local.clone() };
                self.as_local(local, SESSIONS_MAX)
            }
            None => self.clone(),
        }
    }
}

impl LocalNode {
    /// What the endpoint of the node has refused or dropped so far.
    pub fn report(&self) -> EndpointReport {
        self.endpoint().map(|endpoint| endpoint.counts.report()).unwrap_or_default()
    }

    /// The addresses of all nodes, and the slot from which their membership governs.
    pub(super) fn addresses(&self) -> Option<(Slot, BTreeMap<NodeId, String>)> {
        Some(self.endpoint()?.clients.addresses())
    }

    /// The node.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    fn endpoint(&self) -> Option<Arc<Shared>> {
        self.endpoint.upgrade().filter(|endpoint| !endpoint.is_closing())
    }

    /// The first message of the node.
    pub(super) fn welcome(&self) -> Result<ClientWelcome, DialError> {
        let endpoint = self.endpoint().ok_or_else(|| DialError::Failed(STOPPED.to_owned()))?;
        Ok(ClientWelcome { requests: REQUESTS_MAX, ..endpoint.welcome(VERSION) })
    }

    /// Connects to the node. It passes its responses to `deliver`.
    pub(super) fn connect(
        &self,
        deliver: impl Fn(Vec<ClientResponse>) + Send + Sync + 'static,
    ) -> LocalConnection {
        let counts = self.endpoint().map(|endpoint| endpoint.counts.clone()).unwrap_or_default();
        let replies = Replies::to(move |responses| {
            counts.add_busy(&responses);
            deliver(responses);
        });
        let connection = self.endpoint().map_or(0, |endpoint| endpoint.clients.next_connection());
        let identity = self.identity.clone();
        let caller = Caller { identity, connection, peer: false, replies };
        LocalConnection { node: self.clone(), caller }
    }
}

const STOPPED: &str = "the node has stopped";

impl fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} as {}", self.node, self.identity)
    }
}

/// A connection to a node in this process.
pub(super) struct LocalConnection {
    node: LocalNode,
    caller: Caller,
}

impl LocalConnection {
    /// Whether the node still works.
    pub(super) fn is_open(&self) -> bool {
        self.node.endpoint().is_some()
    }

    /// Passes a request to the node.
    pub(super) fn send(&self, request: ClientRequest) -> Result<(), NoResponse> {
        self.endpoint()?.service.requests(self.caller.clone(), vec![request]);
        Ok(())
    }

    /// Has the node answer an extended call.
    pub(super) fn call_extended(&self, call: ExtendedCall) -> Result<ExtendedResponse, NoResponse> {
        Ok(self.endpoint()?.service.extended_call(&self.caller, call))
    }

    fn endpoint(&self) -> Result<Arc<Shared>, NoResponse> {
        self.node.endpoint().ok_or_else(|| NoResponse::NotSent(STOPPED.to_owned()))
    }
}

impl Drop for LocalConnection {
    fn drop(&mut self) {
        self.caller.replies.close();
    }
}
