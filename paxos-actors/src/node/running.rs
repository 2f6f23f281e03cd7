//! Starts and stops a node of any service.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use paxos_core::{ElectionPolicy, LocalMessage};
use paxos_net::Credentials;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::config::NodeConfig;
use super::renewal;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::graph::{Graph, GraphConfig};
use crate::http::{self, ServiceCalls};
use crate::runtime::environment::Environment;
use crate::runtime::peers::Peers;
use crate::runtime::router::SharedRouter;
use crate::runtime::service::AnyService;

/// Maximum time for the transfer of leadership when a node stops. If it fails, the other nodes
/// elect a leader after this node has stopped.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time for the new leader to answer the requests that wait at a node that stops. Clients
/// of the remaining requests have to ask another node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The actors of a node, and its HTTP server. The futures of its methods are boxed: the body of an
/// `async fn` is compiled again in each crate that awaits it.
pub(super) struct RunningNode {
    pub(super) graph: Graph,
    pub(super) policy: ElectionPolicy,
    pub(super) http: Option<http::Server>,
}

impl RunningNode {
    /// Starts a node in its folder.
    pub(super) fn start(
        service: AnyService,
        calls: ServiceCalls,
        config: NodeConfig,
        settings: Option<NodeSettings>,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            config.address()?;
            let mut environment = Environment::of_folder(&config.folder)?;
            environment.network = config.network.clone();
            let credentials = environment.credentials.clone();
            let settings = settings.map_or_else(|| NodeSettings::load(&config.folder), Ok)?;
            let mut node = Self::start_on(service, environment, config.clone(), settings)?;
            if let Err(error) = node.serve_http(calls, &config, &credentials) {
                node.stop().await;
                return Err(error);
            }
            let https = node.http.as_ref().and_then(http::Server::certificate);
            renewal::start(credentials, node.graph.listener.endpoint.certificate(), https);
            Ok(node)
        })
    }

    /// Starts only the actors.
    pub(super) fn start_on(
        service: AnyService,
        environment: Environment,
        config: NodeConfig,
        settings: NodeSettings,
    ) -> Result<Self, StartError> {
        let config = GraphConfig {
            service,
            address: config.address()?.to_owned(),
            cluster: config.cluster.with_default_service(service.name),
            settings,
            me: config.node,
            folder: config.folder,
            bind: config.bind,
        };
        let graph = Graph::start(environment, &config)?;
        Ok(RunningNode { graph, policy: config.cluster.election.policy, http: None })
    }

    pub(super) fn stop(self) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let Graph { mut actors, listener, leader, .. } = self.graph;
            let router = actors.router.clone();
            transfer_leadership(&router, &leader).await;
            if let Some(http) = self.http {
                http.stop().await;
            }
            router.load.stopping.store(true, Ordering::Relaxed);
            listener.client.close().await;
            listener.endpoint.close().await;
            router.stop_actors().await;
            if let Some(thread) = actors.thread.take() {
                thread.stop();
                // Joining would block this thread, on which other nodes may run. A panic of the
                // state machine's thread has already been reported.
                spawn_blocking(move || thread.join()).await.ok();
            }
        })
    }

    fn serve_http(
        &mut self,
        service: ServiceCalls,
        config: &NodeConfig,
        credentials: &Credentials,
    ) -> Result<(), StartError> {
        let Some(address) = config.http else { return Ok(()) };
        let Graph { actors, listener, description, .. } = &mut self.graph;
        let routes = config.routes.clone();
        let server = http::Server::start(
            http::ServerConfig { address, service, routes, folder: &config.folder, credentials },
            actors.router.clone(),
            &listener.client,
            listener.endpoint.local_node(""),
        )?;
        let host = config.address()?.rsplit_once(':').map_or("", |(host, _)| host);
        let url = server.url(host);
        writeln!(description, "  {:<12}{url}", "http").ok();
        // Pages move to this URL, perhaps from another host.
        if !server.is_local() || http::names_this_host(host) {
            actors.router.http.set(url).ok();
        }
        self.http = Some(server);
        Ok(())
    }
}

/// Transfers leadership if this node leads, so that its followers do not have to detect a failure.
async fn transfer_leadership(router: &SharedRouter, leader: &AtomicU64) {
    let leader = || leader.load(Ordering::Relaxed);
    if leader() != router.me.0 || !router.peers.get().is_some_and(Peers::has_successor) {
        return;
    }
    router.send_local(LocalMessage::Transfer { to: None });
    let timeout = router.network.slowest_link().timeout();
    wait_until(TRANSFER_TIMEOUT.max(8 * timeout), || leader() != router.me.0 && leader() != 0)
        .await;
    wait_until(DRAIN_TIMEOUT.max(4 * timeout), || router.load.waiting.load(Ordering::Relaxed) == 0)
        .await;
}

async fn wait_until(timeout: Duration, condition: impl Fn() -> bool) {
    let until = Instant::now() + timeout;
    while !condition() && Instant::now() < until {
        sleep(POLL_INTERVAL).await;
    }
}
