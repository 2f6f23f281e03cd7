//! Starts and stops a node of any service.

use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use paxos_core::internal::BLOCKED_AFTER;
use paxos_core::{ElectionPolicy, LocalMessage};
use paxos_net::internal::{EndpointSocket, HttpsCertificate};
use paxos_net::{Client, Credentials};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::external_detector::ExternalDetector;
use super::formation::start_duties;
use super::member::MemberPlan;
use super::plan::NodePlan;
use super::start_watch::StartWatch;
use super::surroundings::Surroundings;
use super::thread_reserve::{HTTP_THREADS, TASK_THREADS, ThreadReserve};
use super::wait_reporter::WaitReporter;
use super::{address_watch, disk_watch, renewal};
use crate::actors::state::database::folder::DatabaseFolder;
use crate::applier::results::OnChangedResults;
use crate::config::start_error::StartError;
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
    pub(super) member: MemberPlan,
    #[cfg(feature = "http")]
    http: Option<http::Server>,
}

impl RunningNode {
    /// Starts one run of a member.
    pub(super) fn start<'a>(
        plan: &'a NodePlan,
        member: MemberPlan,
        surroundings: &'a mut Surroundings,
        reporter: &'a WaitReporter,
        mut supervision: NodeSupervision,
    ) -> LocalBoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            let MemberPlan { config, data, settings, .. } = &member;
            let policy = config.cluster.election.policy;
            if plan.detector.is_some() && policy == ElectionPolicy::External {
                return Err(StartError::TwoDetectors);
            }
            settings.node.check_detector(policy, plan.detector.is_some(), &config.folder)?;
            let environment = plan.complete((surroundings.open)(&config.folder, data)?);
            supervision.expects_restarts |= settings.restarts_after_panics();
            if !surroundings.is_real {
                return Self::start_actors(plan, member, environment, supervision);
            }

            let credentials = environment.credentials.clone();
            let http_threads = if config.http.is_some() { HTTP_THREADS } else { 0 };
            // The thread of the watch ends with the reserve, and so counts towards it.
            let reserve = ThreadReserve::start(TASK_THREADS - 1)?;
            let blocked_after = settings.node.blocked_after.unwrap_or(BLOCKED_AFTER);
            let watch = StartWatch::begin(reporter, &supervision, blocked_after)?;
            let mut node = Self::start_actors(plan, member, environment, supervision)?;
            let has_room = ThreadReserve::start(http_threads).map(drop);
            drop(watch);
            drop(reserve);
            // This starts tokio's thread for blocking tasks, before a query can take its place.
            drop(tokio::task::spawn_blocking(|| ()));
            match has_room.and_then(|()| node.serve_http(plan, reporter, &credentials)) {
                Ok(https) => {
                    let endpoint = &node.graph.listener.endpoint;
                    let router = &node.graph.actors.router;
                    renewal::start(credentials, endpoint.certificate(), https, router);
                    let name = node.member.followed_name.clone();
                    address_watch::start(EndpointSocket::of(endpoint), name, router);
                    Ok(node)
                }
                Err(error) => {
                    node.transfer_leadership().await;
                    let client = node.graph.listener.client.clone();
                    node.release(Some(&client)).await;
                    Err(error)
                }
            }
        })
    }

    fn start_actors(
        plan: &NodePlan,
        member: MemberPlan,
        environment: Environment,
        supervision: NodeSupervision,
    ) -> Result<Self, StartError> {
        let MemberPlan { config, data, .. } = &member;
        let service = plan.service;
        let files = environment.lock.as_ref().map(|lock| lock.files.clone());
        let own = files.clone().unwrap_or_default();
        let folder =
            |opener| DatabaseFolder::new(data.clone(), config.cluster.cluster, opener, own);
        let accepts = plan.accepts_replays || member.settings.node.allow_differences;
        let on_changed_results =
            if accepts { OnChangedResults::Accept } else { OnChangedResults::Refuse };
        let for_graph = GraphConfig {
            on_changed_results,
            checks_names: !plan.accepts_replays,
            service,
            database: plan.opener.clone().or_else(service.opener).map(folder),
            address: config.address()?.to_owned(),
            cluster: config.cluster.clone().with_default_service(service.name),
            settings: member.settings.node.clone(),
            me: config.node,
            folder: config.folder.clone(),
            bind: config.bind,
            supervision,
        };
        let graph = Graph::start(environment, &for_graph)?;
        if let Some(files) = files {
            disk_watch::start(data.clone(), files, &graph.actors.router);
        }
        if let Some(host) = &member.host {
            start_duties(host.clone(), config.clone(), member.settings.clone(), &graph);
        }
        let client = graph.listener.client.clone();
        let endpoint = graph.listener.endpoint.local_node("");
        Ok(RunningNode {
            monitor: Arc::new(NodeMonitor::new(graph.actors.router.clone(), client, endpoint)),
            graph,
            service,
            member,
            #[cfg(feature = "http")]
            http: None,
        })
    }

    /// Whether the node starts again by itself after this failure.
    pub(super) fn restarts_after(&self, failure: &Failure) -> bool {
        let MemberPlan { settings, replaces_former_life, .. } = &self.member;
        failure.needs_restart()
            || (failure.is_of_service() && settings.restarts_after_panics())
            || (failure.is_former_life() && *replaces_former_life && settings.rejoins())
    }

    /// The address on which the node listens now.
    pub(super) fn present_address(&self) -> SocketAddr {
        let listener = &self.graph.listener;
        listener.endpoint.local_addr().unwrap_or(listener.address)
    }

    pub(super) fn external_detector(&self) -> ExternalDetector {
        ExternalDetector {
            router: Arc::new(Mutex::new(self.graph.actors.router.clone())),
            enabled: self.member.config.cluster.election.policy == ElectionPolicy::External,
        }
    }

    pub(super) async fn failed(&mut self) -> Failure {
        self.graph.failures.recv().await.unwrap_or(Failure::Actor("node"))
    }

    /// Transfers leadership if this node leads, so that its followers need not detect a failure.
    pub(super) async fn transfer_leadership(&self) {
        transfer_leadership(&self.graph.actors.router, &self.graph.leader).await;
    }

    /// Ends a run that must do no more work. Its HTTP requests would wait for the next run,
    /// so they lose their connections at once.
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
        let port_released = listener.endpoint.port_released();
        if actors.router.stop.is_aborted() {
            listener.endpoint.close_at_once().await;
        } else {
            listener.endpoint.close().await;
        }
        stop_actors(&actors.router).await;
        port_released.await;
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

    /// Completes the requests in progress, and returns the port, which stays open.
    pub(super) async fn pause_http(&mut self) -> Option<TcpListener> {
        let mut http = self.http.take()?;
        let socket = http.keep_socket();
        http.drain().await;
        http.stop().await;
        socket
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
        plan: &NodePlan,
        reporter: &WaitReporter,
        credentials: &Credentials,
    ) -> Result<Option<Arc<HttpsCertificate>>, StartError> {
        let Some(address) = self.member.config.http else { return Ok(None) };
        let settings = &self.member.settings.node;
        let Graph { actors, listener, description, .. } = &mut self.graph;
        reporter.free_port();
        let mut config = plan.server_config(address, settings, credentials);
        config.socket = reporter.socket.lock().take();
        let server = http::Server::start(
            config,
            actors.router.clone(),
            &listener.client,
            self.monitor.clone(),
        )?;
        let host = self.member.config.address()?.rsplit_once(':').map_or("", |(host, _)| host);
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

    pub(super) async fn pause_http(&mut self) -> Option<TcpListener> {
        None
    }

    async fn without_http(self) -> Self {
        self
    }

    fn serve_http(
        &mut self,
        _: &NodePlan,
        _: &WaitReporter,
        _: &Credentials,
    ) -> Result<Option<Arc<HttpsCertificate>>, StartError> {
        let reason = "this program lacks the feature `http` of paxos-actors: enable it, or remove \
                      the address from the cluster file or PAXOS_HTTP";
        let refused = |address| StartError::Http { address, reason: reason.to_owned() };
        self.member.config.http.map(refused).map_or(Ok(None), Err)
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
