//! Starts and stops a node of any service.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix_rt::System;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use paxos_core::internal::BLOCKED_AFTER;
use paxos_core::{ElectionPolicy, LocalMessage};
use paxos_net::https::HttpsCertificate;
use paxos_net::internal::{EndpointSocket, close_at_once};
use paxos_net::{Client, Credentials};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::config::NodeConfig;
use super::external_detector::ExternalDetector;
use super::formation::start_duties;
use super::launch::Launch;
use super::start_watch::StartWatch;
use super::thread_reserve::{HTTP_THREADS, TASK_THREADS, ThreadReserve};
use super::{address_watch, disk_watch, renewal};
use crate::actors::state::database::folder::DatabaseFolder;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::graph::{Graph, GraphConfig};
#[cfg(feature = "http")]
use crate::http;
use crate::monitor::NodeMonitor;
use crate::runtime::environment::Environment;
use crate::runtime::failure::Failure;
use crate::runtime::peers::Peers;
use crate::runtime::router::{Router, SharedRouter};
use crate::runtime::service::AnyService;
use crate::runtime::stuck_call::StuckCall;
use crate::runtime::supervision::NodeSupervision;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

/// Maximum time for the transfer of leadership when a node stops. If it fails, the other nodes
/// elect a leader after this node has stopped. This time and [`DRAIN_TIMEOUT`] grow in a slow
/// cluster.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// It asks again after this time, because it refuses while no successor could be elected.
const TRANSFER_RETRY: Duration = Duration::from_millis(250);

/// Maximum time for the new leader to answer the requests that wait at a node that stops. Clients
/// of the remaining requests have to ask another node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The actors of a node, and its HTTP server. The futures of its methods are boxed: the body of an
/// `async fn` is compiled again in each crate that awaits it.
pub(super) struct RunningNode {
    pub(super) graph: Graph,
    pub(super) monitor: Arc<NodeMonitor>,
    pub(super) service: AnyService,
    pub(super) config: NodeConfig,
    #[cfg(feature = "http")]
    http: Option<http::Server>,
}

impl RunningNode {
    /// Starts a node in its folder.
    pub(super) fn start(launch: Launch) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            if System::try_current().is_none() {
                let advice = "in a plain tokio runtime, call `NodeBuilder::spawn` instead";
                return Err(StartError::lacks("actix `System`")(advice));
            }
            let environment = launch.environment()?;
            let credentials = environment.credentials.clone();
            let Launch { service, opener, config, .. } = launch.clone();
            let settings = launch.load_settings()?;
            let policy = config.cluster.election.policy;
            settings.check_detector(policy, launch.detector.is_some(), &config.folder)?;
            let http_threads = if config.http.is_some() { HTTP_THREADS } else { 0 };
            // The thread of the watch ends with the reserve, and so counts towards it.
            let reserve = ThreadReserve::start(TASK_THREADS - 1)?;
            let watch =
                StartWatch::begin(&launch, settings.blocked_after.unwrap_or(BLOCKED_AFTER))?;
            let mut supervision = launch.supervision.clone();
            supervision.expects_restarts |= settings.restart_after_panics;
            let mut node = Self::start_on(
                service,
                opener,
                environment,
                config,
                settings.clone(),
                supervision,
            )?;
            if let Some(plan) = launch.formation.clone() {
                start_duties(plan, launch.config.clone(), launch.data_directory(), &node.graph);
            }
            let has_room = ThreadReserve::start(http_threads).map(drop);
            drop(watch);
            drop(reserve);
            // This starts tokio's thread for blocking tasks, before a query can take its place.
            drop(tokio::task::spawn_blocking(|| ()));
            match has_room.and_then(|()| node.serve_http(&launch, &settings, &credentials)) {
                Ok(https) => {
                    let endpoint = &node.graph.listener.endpoint;
                    let router = &node.graph.actors.router;
                    renewal::start(credentials, endpoint.certificate(), https, router);
                    address_watch::start(
                        EndpointSocket::of(endpoint),
                        launch.followed_name(),
                        router,
                    );
                    Ok(node)
                }
                Err(error) => {
                    node.stop().await;
                    Err(error)
                }
            }
        })
    }

    /// Starts only the actors.
    pub(super) fn start_on(
        service: AnyService,
        opener: Option<Opener>,
        environment: Environment,
        config: NodeConfig,
        settings: NodeSettings,
        supervision: NodeSupervision,
    ) -> Result<Self, StartError> {
        // A disk without a lock is no real directory.
        let data = match environment.lock {
            Some(_) => environment.disk.path().to_owned(),
            None => config.folder.clone(),
        };
        let files = environment.lock.as_ref().map(|lock| lock.files.clone());
        let own = files.clone().unwrap_or_default();
        let folder =
            |opener| DatabaseFolder::new(data.clone(), config.cluster.cluster, opener, own);
        let for_graph = GraphConfig {
            service,
            database: opener.or_else(service.opener).map(folder),
            address: config.address()?.to_owned(),
            cluster: config.cluster.clone().with_default_service(service.name),
            settings,
            me: config.node,
            folder: config.folder.clone(),
            bind: config.bind,
            supervision,
        };
        let graph = Graph::start(environment, &for_graph)?;
        if let Some(files) = files {
            disk_watch::start(data, files, &graph.actors.router);
        }
        let client = graph.listener.client.clone();
        let endpoint = graph.listener.endpoint.local_node("");
        Ok(RunningNode {
            monitor: Arc::new(NodeMonitor::new(graph.actors.router.clone(), client, endpoint)),
            graph,
            service,
            config,
            #[cfg(feature = "http")]
            http: None,
        })
    }

    /// The next start uses the ports that the system has chosen for this run.
    pub(super) fn pass_addresses_to(&self, launch: &mut Launch) {
        let listener = &self.graph.listener;
        launch.start_at(listener.endpoint.local_addr().unwrap_or(listener.address));
        launch.config.http = self.http_address();
    }

    pub(super) fn external_detector(&self) -> ExternalDetector {
        ExternalDetector {
            router: Arc::new(Mutex::new(self.graph.actors.router.clone())),
            enabled: self.config.cluster.election.policy == ElectionPolicy::External,
        }
    }

    pub(super) async fn failed(&mut self) -> Failure {
        self.graph.failures.recv().await.unwrap_or(Failure::Actor("node"))
    }

    /// Transfers leadership, closes the client of the node, and releases everything.
    pub(super) fn stop(self) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            self.transfer_leadership().await;
            let client = self.graph.listener.client.clone();
            self.release(Some(&client)).await;
        })
    }

    /// Transfers leadership if this node leads, so that its followers need not detect a failure.
    pub(super) async fn transfer_leadership(&self) {
        transfer_leadership(&self.graph.actors.router, &self.graph.leader).await;
    }

    /// Ends a run after a failure of its service. Its HTTP requests would wait for the
    /// next run, so they lose their connections at once.
    pub(super) async fn release_at_once(self) {
        self.graph.actors.router.abort_actors();
        self.without_http().await.release(None).await;
    }

    /// Closes the ports and stops the actors. `client` is closed while the node can still end its
    /// sessions.
    pub(super) async fn release(self, client: Option<&Client>) {
        let Graph { mut actors, listener, .. } = self.graph;
        #[cfg(feature = "http")]
        if let Some(http) = self.http {
            // Without its client, the node can serve no further request.
            if client.is_some() {
                http.drain().await;
            }
            http.stop().await;
        }
        actors.router.stop.begin();
        if let Some(client) = client {
            client.close().await;
        }
        if actors.router.stop.is_aborted() {
            close_at_once(listener.endpoint).await;
        } else {
            listener.endpoint.close().await;
        }
        stop_actors(&actors.router).await;
        if let Some(thread) = actors.thread.take() {
            thread.stop();
            // Joining would block this thread, on which other nodes may run. A panic of the state
            // machine's thread has already been reported.
            spawn_blocking(move || thread.join()).await.ok();
        }
    }
}

#[cfg(feature = "http")]
impl RunningNode {
    pub(super) fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(http::Server::address)
    }

    async fn without_http(mut self) -> Self {
        if let Some(http) = self.http.take() {
            http.abort().await;
        }
        self
    }

    /// Returns the certificate of the server, if it uses TLS.
    fn serve_http(
        &mut self,
        launch: &Launch,
        settings: &NodeSettings,
        credentials: &Credentials,
    ) -> Result<Option<Arc<HttpsCertificate>>, StartError> {
        let Some(server) = launch.server_config(settings, credentials) else { return Ok(None) };
        let Graph { actors, listener, description, .. } = &mut self.graph;
        launch.end_wait();
        let server = http::Server::start(
            server,
            actors.router.clone(),
            &listener.client,
            self.monitor.clone(),
        )?;
        let host = launch.config.address()?.rsplit_once(':').map_or("", |(host, _)| host);
        let url = server.url(host);
        description.push_str(&format!("  {:<12}{url}\n", "http"));
        // Pages move to this URL, perhaps from another host.
        if let Some(public) = &settings.http_public_url {
            actors.router.gauges.set_http_url(public.to_string());
        } else if !server.is_local() || http::names_this_host(host) {
            actors.router.gauges.set_http_url(url);
        }
        Ok(self.http.insert(server).certificate())
    }
}

#[cfg(not(feature = "http"))]
impl RunningNode {
    pub(super) fn http_address(&self) -> Option<SocketAddr> {
        None
    }

    async fn without_http(self) -> Self {
        self
    }

    fn serve_http(
        &mut self,
        launch: &Launch,
        _: &NodeSettings,
        _: &Credentials,
    ) -> Result<Option<Arc<HttpsCertificate>>, StartError> {
        let reason = "this program lacks the feature `http` of paxos-actors: enable it, or remove \
                      the address from the cluster file";
        let refused = |address| StartError::Http { address, reason: reason.to_owned() };
        launch.config.http.map(refused).map_or(Ok(None), Err)
    }
}

/// The apply actor stops only after its present call, which may never return.
async fn stop_actors(router: &Router) {
    let mut stopped = pin!(router.stop_actors());
    while timeout(BLOCKED_AFTER, &mut stopped).await.is_err() {
        if router.upkeep.step().is_some() {
            let place = StuckCall::blocked(router.upkeep.call().place()).place();
            tracing::warn!(
                target: LOG_TARGET,
                "the node cannot stop until {place} returns. Ending the process loses nothing"
            );
        }
    }
}

async fn transfer_leadership(router: &SharedRouter, leader: &AtomicU64) {
    let leader = || leader.load(Ordering::Relaxed);
    if leader() != router.me.0 || !router.peers.get().is_some_and(Peers::has_successor) {
        return;
    }
    // A successor may need the vote of a promoted node, which it gives only after its restart.
    let is_promoted = router.peers.get().is_some_and(Peers::is_promoted);
    let timeout = if is_promoted { Duration::ZERO } else { router.slot_time() };
    let has_moved = || leader() != router.me.0 && leader() != 0;
    let until = Instant::now() + TRANSFER_TIMEOUT.max(8 * timeout);
    while !has_moved() && Instant::now() < until {
        router.send_local(LocalMessage::Transfer { to: None });
        wait_until(TRANSFER_RETRY, has_moved).await;
    }
    wait_until(DRAIN_TIMEOUT.max(4 * timeout), || router.gauges.waiting_requests() == 0).await;
}

async fn wait_until(limit: Duration, condition: impl Fn() -> bool) {
    let until = Instant::now() + limit;
    while !condition() && Instant::now() < until {
        sleep(POLL_INTERVAL).await;
    }
}
