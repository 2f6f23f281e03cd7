//! A connection to a node in the same process, without the network.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use paxos_core::{FrameworkVersion, NodeId, Slot};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Client;
use super::error::NoResponse;
use super::type_check::Greeting;
use crate::endpoint::Endpoint;
use crate::endpoint::state::counts::EndpointReport;
use crate::endpoint::state::service::{Caller, Replies};
use crate::endpoint::state::{Shared, StopCallback};
use crate::transport::dial::DialError;
use crate::wire::protocol::{ClientRequest, ClientResponse, ClientWelcome, VERSION};

/// Maximum number of requests in progress at a node in this process, for one identity. Further ones
/// wait.
const REQUESTS_MAX: u64 = 8192;

/// A node in this process, as a client with a given identity sees it.
#[derive(Clone)]
pub struct LocalNode {
    node: NodeId,
    /// `None` while the node restarts.
    endpoint: watch::Sender<Option<Weak<Shared>>>,
    identity: Arc<str>,
}

impl Endpoint {
    /// The node of this endpoint, for clients in the same process. The process vouches for the
    /// identity, so no certificate is needed.
    pub fn local_node(&self, identity: &str) -> LocalNode {
        let node = self.shared.hello.node;
        let endpoint = watch::Sender::new(Some(Arc::downgrade(&self.shared)));
        LocalNode { node, endpoint, identity: identity.into() }
    }
}

impl Client {
    /// A client of the same node with another identity, if the node is in this process. It has
    /// sessions of its own, and is closed together with this client.
    ///
    /// **A client over the network keeps the identity of its certificate.**
    /// [`ClientOf::with_identity`](crate::ClientOf::with_identity) returns an error instead.
    pub fn with_identity(&self, identity: &str) -> Client {
        match &self.inner.nodes.dialer().local {
            Some(local) => {
                let local = LocalNode { identity: identity.into(), ..local.clone() };
                self.as_local(local)
            }
            None => self.clone(),
        }
    }

    /// The node in this process is about to restart. Calls wait until [`Client::attach`], or until
    /// their deadline. This has no effect on other clients.
    pub fn detach(&self) {
        if let Some(local) = &self.inner.nodes.dialer().local {
            local.endpoint.send_replace(None);
        }
    }

    /// The node in this process has restarted with this endpoint.
    #[doc(hidden)]
    pub fn attach(&self, endpoint: &Endpoint) {
        if let Some(local) = &self.inner.nodes.dialer().local {
            local.endpoint.send_replace(Some(Arc::downgrade(&endpoint.shared)));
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

    /// Ends the calls that wait for a restart.
    pub(super) fn cancel_restart(&self) {
        self.endpoint.send_modify(|endpoint| {
            endpoint.get_or_insert_default();
        });
    }

    fn endpoint(&self) -> Option<Arc<Shared>> {
        if_running(self.endpoint.borrow().as_ref()?)
    }

    /// Connects to the node, and returns its first message. The node passes its responses to
    /// `deliver`. When it stops, it calls `close` with the reason.
    pub(super) async fn connect(
        &self,
        deadline: Instant,
        deliver: impl Fn(Vec<ClientResponse>) + Send + Sync + 'static,
        close: impl Fn(String) + Send + Sync + 'static,
    ) -> Result<(LocalConnection, Greeting), DialError> {
        timeout_at(deadline, self.endpoint.subscribe().wait_for(Option::is_some)).await.ok();
        let endpoint = self.endpoint().ok_or_else(|| DialError::Failed(STOPPED.to_owned()))?;
        let welcome = ClientWelcome { requests: REQUESTS_MAX, ..endpoint.welcome(VERSION) };
        let greeting = Greeting { welcome, types: endpoint.service.types().cloned() };
        let counts = endpoint.counts.clone();
        let replies = Replies::to(move |responses| {
            counts.add_busy(&responses);
            deliver(responses);
        });
        let connection = endpoint.clients.next_connection();
        let identity = self.identity.clone();
        let framework = FrameworkVersion::LATEST;
        let caller = Caller { identity, connection, peer: false, framework, replies };
        let on_stop: Arc<StopCallback> = Arc::new(move || close(STOPPED.to_owned()));
        endpoint.on_stop(&on_stop);
        let endpoint = Arc::downgrade(&endpoint);
        Ok((LocalConnection { endpoint, caller, _on_stop: on_stop }, greeting))
    }
}

fn if_running(endpoint: &Weak<Shared>) -> Option<Arc<Shared>> {
    endpoint.upgrade().filter(|endpoint| !endpoint.is_closing())
}

const STOPPED: &str = "the node has stopped";

impl fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} as {}", self.node, self.identity)
    }
}

/// A connection to one run of a node in this process.
pub(super) struct LocalConnection {
    endpoint: Weak<Shared>,
    caller: Caller,
    _on_stop: Arc<StopCallback>,
}

impl LocalConnection {
    /// Whether the node still works.
    pub(super) fn is_open(&self) -> bool {
        if_running(&self.endpoint).is_some()
    }

    /// Passes a request to the node.
    pub(super) fn send(&self, request: ClientRequest) -> Result<(), NoResponse> {
        self.endpoint()?.service.requests(self.caller.clone(), vec![request]);
        Ok(())
    }

    fn endpoint(&self) -> Result<Arc<Shared>, NoResponse> {
        if_running(&self.endpoint).ok_or_else(|| NoResponse::NotSent(STOPPED.to_owned()))
    }
}

impl Drop for LocalConnection {
    fn drop(&mut self) {
        self.caller.replies.close();
    }
}
