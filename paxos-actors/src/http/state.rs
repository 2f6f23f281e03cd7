//! What all requests to the HTTP server of a node share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix_web::{HttpMessage, HttpRequest};
use futures_util::future::join_all;
use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use paxos_net::internal::measured_timeout;
use paxos_net::{Client, Severity};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::access::{CertifiedClient, HttpAccess};
use super::login::HttpUser;
use super::result_memory::ResultMemory;
use super::stream_quota::StreamQuota;
use super::{HttpError, ServerEvent};
use crate::monitor::{HEALTH_TIMEOUT, NodeMonitor};
use crate::runtime::router::SharedRouter;

/// The interval between two rounds of [`run_upkeep`].
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The node counts as cut off after this many consecutive rounds in which it is not ready.
const CUT_OFF_ROUNDS: u64 = 3;

/// With such writes to the log, the time limit of requests follows the pace of the node.
const SLOW_WRITE: Duration = Duration::from_millis(250);

/// Maximum number of identities that keep their sessions between requests.
const IDENTITIES_MAX: usize = 1024;

/// The state of a server.
pub(super) struct ServerState {
    pub(super) node: NodeId,
    pub(super) cluster: ClusterId,
    /// The client of all callers without a name.
    pub(super) client: Client,
    /// The clients of the other callers, by identity.
    pub(super) named_clients: Mutex<BTreeMap<String, Client>>,
    /// The client with which the program authenticates callers.
    pub(super) login_client: Client,
    pub(super) router: SharedRouter,
    pub(super) access: HttpAccess,
    pub(super) monitor: Arc<NodeMonitor>,
    pub(super) live: LiveStatus,
    /// The same with the names of callers.
    pub(super) live_for_admins: LiveStatus,
    pub(super) streams: Arc<StreamQuota>,
    /// One permit for each byte of large request bodies.
    pub(super) body_memory: Semaphore,
    pub(super) results: Arc<ResultMemory>,
    /// Becomes true when the server stops. Event streams then end.
    pub(super) stopping: watch::Sender<bool>,
    /// Why the node is cut off, if it is.
    pub(super) cut_off: watch::Sender<Option<HttpError>>,
    /// Whether a request has ended with status 429 or 504 since the last round of the upkeep.
    pub(super) has_timed_out: AtomicBool,
}

/// The state of the cluster, for all readers of its stream together.
#[derive(Default)]
pub(super) struct LiveStatus {
    pub(super) latest: watch::Sender<Option<ServerEvent>>,
    /// Whether a task observes the cluster. It ends when the last reader has gone.
    pub(super) is_observed: Mutex<bool>,
}

impl ServerState {
    /// The identity of the sender of a request if it has a name, and its client.
    pub(super) fn sender_of(&self, request: &HttpRequest) -> (Option<String>, Client) {
        let user = request.extensions().get::<HttpUser>().map(|user| user.identity.clone());
        let certified = request.conn_data::<CertifiedClient>();
        let identity = user.or_else(|| Some(certified?.borrow().identity().name()));
        let client = match &identity {
            Some(identity) => self.client_of(identity),
            None => self.client.clone(),
        };
        (identity, client)
    }

    /// The client of an identity. Its requests share it, or each would open a new session.
    fn client_of(&self, identity: &str) -> Client {
        let mut clients = self.named_clients.lock();
        if let Some(client) = clients.get(identity) {
            return client.clone();
        }
        if clients.len() >= IDENTITIES_MAX
            && let Some((_, evicted)) = clients.pop_first()
        {
            actix_rt::spawn(async move { evicted.close_sessions().await });
        }
        clients.entry(identity.to_owned()).or_insert(self.client.with_identity(identity)).clone()
    }

    /// Closes the idle sessions of all clients.
    pub(super) async fn close_sessions(&self) {
        let named = std::mem::take(&mut *self.named_clients.lock());
        let clients = named.values().chain([&self.client, &self.login_client]);
        join_all(clients.map(Client::close_sessions)).await;
    }

    /// Fails if the node does not answer, or has a finding of at least this severity.
    pub(super) async fn probe(&self, severity: Severity) -> Result<(), HttpError> {
        self.monitor.probe(severity).await.map_err(|finding| HttpError::unavailable(finding.text))
    }
}

/// Maintains the token, the time limit and [`ServerState::cut_off`] until the server is dropped.
pub(super) async fn run_upkeep(server: Weak<ServerState>) {
    let mut failed_rounds = 0;
    loop {
        sleep(UPKEEP_INTERVAL).await;
        let Some(server) = server.upgrade() else { return };
        let shared = server.clone();
        spawn_blocking(move || shared.access.token.reload()).await.ok();
        // The clients otherwise learn only from commands that succeed within their present limit.
        // The log of a read replica, or of a node with a fast disk, does not show a slow quorum.
        if server.has_timed_out.swap(false, Ordering::Relaxed)
            || server.router.gauges.steady_write_time() >= SLOW_WRITE
        {
            timeout(HEALTH_TIMEOUT, measured_timeout(&server.client)).await.ok();
        }
        let error = server.probe(Severity::Unready).await.err();
        failed_rounds = if error.is_some() { failed_rounds + 1 } else { 0 };
        let cut_off = if failed_rounds >= CUT_OFF_ROUNDS { error } else { None };
        // Each notification wakes all streams.
        if *server.cut_off.borrow() != cut_off {
            server.cut_off.send_replace(cut_off);
        }
    }
}
