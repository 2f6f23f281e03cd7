//! Starts and stops a node of any service.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
#[cfg(feature = "http")]
use std::{cell::Cell, rc::Rc};

use actix_rt::System;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
#[cfg(feature = "http")]
use paxos_core::internal::BLOCKED_AFTER;
use paxos_core::{Election, ElectionPolicy, LocalMessage, Role, StateMachine};
use paxos_net::https::HttpsCertificate;
use paxos_net::internal::EndpointSocket;
use paxos_net::{Client, Credentials};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::config::NodeConfig;
use super::external_detector::ExternalDetector;
use super::thread_reserve::{HTTP_THREADS, TASK_THREADS, ThreadReserve};
use super::{address_watch, disk_watch, renewal};
use crate::actors::state::database::folder::DatabaseFolder;
use crate::config::folders::DATA;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::graph::{Graph, GraphConfig};
#[cfg(feature = "http")]
use crate::http::{self, ServiceCalls};
use crate::runtime::environment::{Environment, Observer};
use crate::runtime::failure::Failure;
use crate::runtime::peers::Peers;
use crate::runtime::router::SharedRouter;
use crate::runtime::service::AnyService;
#[cfg(feature = "http")]
use crate::{database::progress::ProgressScope, runtime::system::coarse_time};

/// Maximum time for the transfer of leadership when a node stops. If it fails, the other nodes
/// elect a leader after this node has stopped. This time and [`DRAIN_TIMEOUT`] grow in a slow
/// cluster.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// It asks again after this time, because it refuses while no successor could be elected.
const TRANSFER_RETRY: Duration = Duration::from_millis(250);

/// Maximum time for the new leader to answer the requests that wait at a node that stops. Clients
/// of the remaining requests have to ask another node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A node with a database answers probes once its start has taken this long.
#[cfg(feature = "http")]
const LONG_START: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Everything that is needed to start a node in its folder, as often as necessary.
#[derive(Clone)]
pub(super) struct Launch {
    pub(super) service: AnyService,
    #[cfg(feature = "http")]
    pub(super) calls: ServiceCalls,
    #[cfg(feature = "http")]
    pub(super) authenticate: Option<http::Authenticate>,
    pub(super) config: NodeConfig,
    /// Whether the node has chosen `config.bind` itself, from its address in the cluster file.
    pub(super) has_own_bind: bool,
    #[cfg(feature = "http")]
    pub(super) route_closures: Vec<http::RouteClosure>,
    /// `None`: the data directory in the folder.
    pub(super) data: Option<PathBuf>,
    /// `None`: the default configuration, if the service has a database.
    pub(super) opener: Option<Opener>,
    /// `None`: those in the folder.
    pub(super) settings: Option<NodeSettings>,
    pub(super) detector: Option<ElectionChange<Election>>,
    pub(super) policy: Option<ElectionChange<Box<dyn Role>>>,
    pub(super) observer: Option<Observer>,
    /// Whether the node may rejoin, whatever its settings say.
    pub(super) rejoin: bool,
    /// Whether the node agrees to no drop, whatever its settings say.
    pub(super) never_drop: bool,
    pub(super) on_rejoin_wait: Option<WaitReport>,
    /// It has the HTTP port until the node starts.
    #[cfg(feature = "http")]
    waiting_server: Arc<Mutex<Option<http::WaitingServer>>>,
}

type WaitReport = Arc<dyn Fn(&str) + Send + Sync>;
type ElectionChange<R> = Arc<dyn Fn(Election) -> R + Send + Sync>;

impl Launch {
    pub(super) fn of<S: StateMachine>(config: NodeConfig) -> Self {
        Launch {
            service: AnyService::newest_of::<S>(),
            #[cfg(feature = "http")]
            calls: ServiceCalls::of::<S>(),
            #[cfg(feature = "http")]
            authenticate: None,
            config,
            has_own_bind: false,
            #[cfg(feature = "http")]
            route_closures: Vec::new(),
            data: None,
            opener: None,
            settings: None,
            detector: None,
            policy: None,
            observer: None,
            rejoin: false,
            never_drop: false,
            on_rejoin_wait: None,
            #[cfg(feature = "http")]
            waiting_server: Arc::default(),
        }
    }

    /// The same, with the ports that the system has chosen for a node.
    pub(super) fn at_addresses_of(mut self, node: &RunningNode) -> Self {
        let listener = &node.graph.listener;
        self.start_at(listener.endpoint.local_addr().unwrap_or(listener.address));
        self.config.http = node.http_address();
        self
    }

    /// Fixes the address for the next start. A node that has followed its name still does so.
    pub(super) fn start_at(&mut self, address: SocketAddr) {
        self.has_own_bind |= self.config.bind.is_none();
        self.config.bind = Some(address);
    }

    /// The `host:port` that the node follows to a new address; `None` if its address is fixed.
    fn followed_name(&self) -> Option<String> {
        let name = self.config.address().ok()?;
        let is_fixed = self.config.bind.is_some() && !self.has_own_bind;
        (!is_fixed && name.parse::<SocketAddr>().is_err()).then(|| name.to_owned())
    }

    pub(super) fn data_directory(&self) -> PathBuf {
        self.data.clone().unwrap_or_else(|| self.config.folder.join(DATA))
    }

    pub(super) fn may_rejoin(&self) -> Result<bool, StartError> {
        Ok(self.load_settings()?.rejoin || self.rejoin)
    }

    /// Passes on why the node still waits to rejoin.
    pub(super) fn report_rejoin_wait(&self, why: &str) -> Result<(), StartError> {
        #[cfg(feature = "http")]
        self.serve_wait(format!("waiting to rejoin: {why}"))?;
        if let Some(report) = &self.on_rejoin_wait {
            report(why);
        }
        Ok(())
    }

    fn load_settings(&self) -> Result<NodeSettings, StartError> {
        let mut settings =
            self.settings.clone().map_or_else(|| NodeSettings::load(&self.config.folder), Ok)?;
        settings.never_drop |= self.never_drop;
        Ok(settings)
    }

    fn environment(&self) -> Result<Environment, StartError> {
        let Launch { config, detector, policy, observer, .. } = self.clone();
        config.address()?;
        if detector.is_some() && config.cluster.election.policy == ElectionPolicy::External {
            return Err(StartError::TwoDetectors);
        }
        let election = Box::new(move |mut election| -> Box<dyn Role> {
            if let Some(add_detector) = detector {
                election = add_detector(election);
            }
            match policy {
                Some(policy) => policy(election),
                None => Box::new(election),
            }
        });
        let environment = Environment::of_folders(&config.folder, &self.data_directory())?;
        Ok(Environment { network: config.network, observer, election, ..environment })
    }
}

#[cfg(feature = "http")]
impl Launch {
    /// Answers HTTP requests with this reason until the node starts.
    fn serve_wait(&self, reason: String) -> Result<(), StartError> {
        let settings = self.load_settings()?;
        let credentials = Credentials::load(&self.config.folder)?;
        let Some(config) = self.server_config(&settings, &credentials) else { return Ok(()) };
        match &mut *self.waiting_server.lock() {
            Some(server) => server.update(&credentials, reason),
            none => *none = Some(http::WaitingServer::start(&config, reason)?),
        }
        Ok(())
    }

    /// Answers probes while a database reports progress with its import or its replay.
    fn serve_long_start(&self, settings: &NodeSettings) -> ProgressScope {
        let launch = self.clone();
        let blocked_after = settings.blocked_after.unwrap_or(BLOCKED_AFTER);
        let serve_at = Cell::new(coarse_time() + LONG_START);
        ProgressScope::enter(Rc::new(move || {
            if coarse_time() >= serve_at.get() {
                serve_at.set(Duration::MAX);
                // The server of the node reports the same error later.
                launch.serve_wait("starting: it imports its data or replays its log".into()).ok();
            }
            if let Some(server) = &*launch.waiting_server.lock() {
                server.expect_progress_within(blocked_after);
            }
        }))
    }

    fn server_config<'a>(
        &'a self,
        settings: &'a NodeSettings,
        credentials: &'a Credentials,
    ) -> Option<http::ServerConfig<'a>> {
        let NodeConfig { routes, folder, .. } = &self.config;
        Some(http::ServerConfig {
            address: self.config.http?,
            service: self.calls,
            routes,
            route_closures: &self.route_closures,
            authenticate: self.authenticate.as_ref(),
            folder,
            settings,
            credentials,
        })
    }
}

/// The actors of a node, and its HTTP server. The futures of its methods are boxed: the body of an
/// `async fn` is compiled again in each crate that awaits it.
pub(super) struct RunningNode {
    pub(super) graph: Graph,
    policy: ElectionPolicy,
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
            let reserve = ThreadReserve::start(TASK_THREADS)?;
            let mut node = {
                #[cfg(feature = "http")]
                let _progress = launch.serve_long_start(&settings);
                Self::start_on(service, opener, environment, config, settings.clone())?
            };
            let has_room = ThreadReserve::start(http_threads).map(drop);
            drop(reserve);
            // This starts tokio's thread for blocking tasks, before a query can take its place.
            drop(tokio::task::spawn_blocking(|| ()));
            match has_room.and_then(|()| node.serve_http(&launch, &settings, &credentials)) {
                Ok(https) => {
                    let endpoint = &node.graph.listener.endpoint;
                    renewal::start(credentials, endpoint.certificate(), https);
                    address_watch::start(EndpointSocket::of(endpoint), launch.followed_name());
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
        let config = GraphConfig {
            service,
            database: opener.or_else(service.opener).map(folder),
            address: config.address()?.to_owned(),
            cluster: config.cluster.with_default_service(service.name),
            settings,
            me: config.node,
            folder: config.folder,
            bind: config.bind,
        };
        let graph = Graph::start(environment, &config)?;
        if let Some(files) = files {
            disk_watch::start(data, files, &graph.actors.router);
        }
        Ok(RunningNode {
            graph,
            policy: config.cluster.election.policy,
            #[cfg(feature = "http")]
            http: None,
        })
    }

    pub(super) fn external_detector(&self) -> ExternalDetector {
        ExternalDetector {
            router: Arc::new(Mutex::new(self.graph.actors.router.clone())),
            enabled: self.policy == ElectionPolicy::External,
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
        listener.endpoint.close().await;
        actors.router.stop_actors().await;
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

    /// Returns the certificate of the server, if it uses TLS.
    fn serve_http(
        &mut self,
        launch: &Launch,
        settings: &NodeSettings,
        credentials: &Credentials,
    ) -> Result<Option<Arc<HttpsCertificate>>, StartError> {
        let Some(server) = launch.server_config(settings, credentials) else { return Ok(None) };
        let Graph { actors, listener, description, .. } = &mut self.graph;
        drop(launch.waiting_server.lock().take());
        let server = http::Server::start(
            server,
            actors.router.clone(),
            &listener.client,
            listener.endpoint.local_node(""),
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

async fn wait_until(timeout: Duration, condition: impl Fn() -> bool) {
    let until = Instant::now() + timeout;
    while !condition() && Instant::now() < until {
        sleep(POLL_INTERVAL).await;
    }
}
