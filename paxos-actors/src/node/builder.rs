//! The settings of a node that is about to start.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "http")]
use paxos_core::internal::json_of_event;
use paxos_core::{Detector, Election, NodeId, Role, StateMachine};
#[cfg(feature = "http")]
use paxos_net::ClientOf;
use paxos_net::Variables;

use super::address_wait;
use super::config::NodeConfig;
use super::formation::PeerConfig;
use super::handle::NodeHandle;
use super::node_of::NodeOf;
use super::plan::{NodeOrigin, NodePlan, OwnProcess};
use super::supervisor;
use super::surroundings::Surroundings;
use crate::config::host_variables::HostVariables;
use crate::config::listen_address::HostAddresses;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::database::{DiskStateMachine, OnDisk, Opener};
#[cfg(feature = "http")]
use crate::http::{
    Authenticate, HttpCallerOf, HttpError, HttpLogin, LoginResult, Method, RouteClosure,
    RouteInput, RouteOutput, Routes, web,
};
use crate::runtime::environment::NodeStep;

/// The settings of a node that is about to start. Created by
/// [`Node::from_peers`](crate::Node::from_peers), by [`Node::builder`](crate::Node::builder), or
/// from a [`NodeConfig`].
#[must_use]
pub struct NodeBuilder<S> {
    plan: Result<NodePlan, StartError>,
    service: PhantomData<fn() -> S>,
}

impl<S: StateMachine> NodeBuilder<S> {
    pub(super) fn of_file(cluster_file: &Path, node: NodeId) -> Self {
        let config = NodeConfig::load(cluster_file, node, None);
        Self::new(config.map(|config| NodePlan::of_files::<S>(config, Some(cluster_file.into()))))
    }

    pub(super) fn of_peers(config: PeerConfig) -> Self {
        Self::new(NodePlan::of_peers::<S>(config))
    }

    /// Uses another folder with the certificate, key and data directory of the node.
    pub fn folder(self, folder: impl Into<PathBuf>) -> Self {
        self.with(|plan| plan.folder = folder.into())
    }

    /// Uses this data directory instead of `data` in the folder of the node. Move that directory
    /// there first: a node creates one only to [rejoin](Self::rejoin).
    pub fn data_dir(self, data: impl Into<PathBuf>) -> Self {
        self.with(|plan| plan.data = Some(data.into()))
    }

    /// If the data directory is missing, empty or damaged, the node asks its cluster to replace it
    /// under the same id, and starts without data. Damaged files move to a folder in the directory.
    ///
    /// The start then waits until the other nodes have a quorum. Drop its future to stop waiting.
    pub fn rejoin(self) -> Self {
        self.with(|plan| plan.settings.program.set_flag("rejoin", true))
    }

    /// Calls `report` with the reason after each attempt to [rejoin](Self::rejoin) that the node
    /// has to repeat, and while it waits for its [peers](crate::Node::from_peers). The node
    /// logs each new reason anyway.
    pub fn on_rejoin_wait(self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.with(|plan| plan.on_data_wait = Some(Arc::new(report)))
    }

    /// After a panic of the service in a slot, or an error of its database, the node restarts in
    /// this process instead of failing. The cluster can then drop a command at which every replica
    /// fails. The handle, its client, its watchers and its [`lead`](NodeOf::lead) continue.
    ///
    /// The pause before a restart doubles from 0.1 s to 5 s, until the node has completed that
    /// slot. A first start that fails in a slot is repeated too: drop its future to stop that. If a
    /// hook keeps failing, the node stays before its slot, and [reports](NodeHandle::readiness) it.
    ///
    /// An error of the disk still ends the node. So does a further panic that stems from an earlier
    /// one, as after a panic under a static lock. An abort, a stack overflow or a failed allocation
    /// ends the process, so all these need a supervisor too.
    pub fn restart_after_panics(self) -> Self {
        self.with(|plan| plan.settings.program.set_flag("restart_after_panics", true))
    }

    /// Turns on [`NodeSettings::never_drop`], and keeps the other settings.
    pub fn never_drop(self) -> Self {
        self.with(|plan| plan.settings.program.set_flag("never_drop", true))
    }

    /// Turns on [`NodeSettings::allow_differences`], and keeps the other settings.
    pub fn allow_differences(self) -> Self {
        self.with(|plan| plan.settings.program.set_flag("allow_differences", true))
    }

    /// Turns on [`NodeSettings::allow_volatile_data`], for a test in a temporary folder.
    pub fn allow_volatile_data(self) -> Self {
        self.with(|plan| plan.settings.program.set_flag("allow_volatile_data", true))
    }

    /// Listens on this address instead of the one in the cluster file.
    pub fn bind(self, address: SocketAddr) -> Self {
        self.with(|plan| plan.ports.fix(address))
    }

    /// Serves HTTP on this address. See [`crate::http`].
    #[cfg(feature = "http")]
    pub fn http(self, address: SocketAddr) -> Self {
        self.with(|plan| plan.ports.http = Some(address))
    }

    /// Adds a path such as `/notes/{id}` to the HTTP server. The second argument of the handler is
    /// an extractor, a tuple of extractors, or `()`.
    #[cfg(feature = "http")]
    pub fn route<A: RouteInput, R: RouteOutput>(
        self,
        method: Method,
        path: &str,
        handler: impl AsyncFn(HttpCallerOf<S>, A) -> Result<R, HttpError> + Send + Sync + 'static,
    ) -> Self {
        let route = RouteClosure::of_handler(method, path, handler);
        self.with(|plan| plan.http.route_closures.push(route))
    }

    /// Adds any services of actix-web to the HTTP server. Each of its threads calls `add`.
    #[cfg(feature = "http")]
    pub fn routes_with(
        self,
        add: impl Fn(&mut web::ServiceConfig) + Send + Sync + 'static,
    ) -> Self {
        self.with(|plan| plan.http.route_closures.push(RouteClosure::new(add)))
    }

    /// Adds paths to the HTTP server, and to its page.
    #[cfg(feature = "http")]
    pub fn routes(self, routes: Routes) -> Self {
        self.with(|plan| plan.http.routes.push(routes))
    }

    /// Names the user of each HTTP request: `Some("ada")` gives it the identity `user/ada`. After
    /// `None`, the request needs a certificate or the token of the node, also on a loopback
    /// address, and keeps that identity. Users reach the service only through the routes of the
    /// program, and cannot read the page, the status or the metrics.
    ///
    /// The function must return at once. A stream calls it again every second, and ends if the
    /// result changes.
    #[cfg(feature = "http")]
    pub fn authenticate(
        self,
        user_of: impl Fn(&HttpLogin<'_>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.with(|plan| plan.http.authenticate = Some(Authenticate::immediate(user_of)))
    }

    /// Replaces [`authenticate`](Self::authenticate) by a function that may wait, and query the
    /// service under the identity `app`. So tokens can be part of the replicated state.
    ///
    /// After an error or 10 s, the request gets status 503, and the node logs the reason.
    #[cfg(feature = "http")]
    pub fn authenticate_with(
        self,
        user_of: impl AsyncFn(&HttpLogin<'_>, ClientOf<S>) -> LoginResult + Send + Sync + 'static,
    ) -> Self {
        self.with(|plan| plan.http.authenticate = Some(Authenticate::waiting(user_of)))
    }

    /// Declares the type of the events with topics that begin with `prefix`, so that `/v1/events`
    /// sends them as JSON. The longest prefix applies. With
    /// [`Encoding::SelfDescribing`](crate::Encoding::SelfDescribing), most events need no type.
    #[cfg(feature = "http")]
    pub fn event_type<E>(self, prefix: &str) -> Self
    where
        E: serde::Serialize + serde::de::DeserializeOwned,
    {
        self.with(|plan| plan.http.calls.event_types.add(prefix, json_of_event::<E>))
    }

    /// Describes the command, the reply, the query and the answer in `/v1/openapi.json`. Each type
    /// must have the JSON form of that of the service, but can be another one: utoipa has no schema
    /// for a `Result` or a tuple.
    #[cfg(feature = "http")]
    pub fn schemas<Command, Reply, Query, Answer>(self) -> Self
    where
        Command: utoipa::ToSchema,
        Reply: utoipa::ToSchema,
        Query: utoipa::ToSchema,
        Answer: utoipa::ToSchema,
    {
        let schemas = crate::http::ServiceSchemas::of::<Command, Reply, Query, Answer>();
        self.with(|plan| plan.http.calls.schemas = Some(schemas))
    }

    /// Lets the users of [`authenticate`](Self::authenticate) call `/v1/command`, `/v1/query`,
    /// the paths below them, and `/v1/events`. Only the access rules then limit what they can do.
    #[cfg(feature = "http")]
    pub fn generic_routes_for_users(self) -> Self {
        self.with(|plan| plan.http.calls.generic_routes = crate::http::GenericRoutes::ForAll)
    }

    /// Removes `/v1/command`, `/v1/query`, the paths below them, and `/v1/events`, so that HTTP
    /// reaches the service only through its own routes. Clients with a certificate can still send
    /// every command and query over QUIC.
    #[cfg(feature = "http")]
    pub fn without_generic_routes(self) -> Self {
        self.with(|plan| plan.http.calls.generic_routes = crate::http::GenericRoutes::Absent)
    }

    /// Sets each field of `settings` that differs from its default. It then takes precedence over
    /// `settings.toml` and the variables.
    pub fn settings(self, settings: NodeSettings) -> Self {
        self.with(|plan| plan.settings.program.set(&settings))
    }

    /// Uses this failure detector. Each start of the node gets a clone. The policy in the cluster
    /// file still determines the order of campaigns, and must not be `external`.
    ///
    /// The node suspects no peer for a silence that the measured link explains, unless its
    /// [timers](NodeSettings::timers) are fixed or its [detector](NodeSettings::detector) is
    /// `own`. It also suspects a leader with a closed port.
    ///
    /// A detector affects only which node leads, never the consistency of the log.
    pub fn detector<D>(self, detector: D) -> Self
    where
        D: Detector + Clone + Debug + Send + Sync + 'static,
    {
        let add = move |election: Election| election.with_detector(detector.clone());
        self.with(|plan| plan.detector = Some(Arc::new(add)))
    }

    /// Uses an election policy of your own. At each start, `policy` gets the election role that the
    /// cluster file configures, and returns the role that the node runs: see
    /// [`Environment::election`](crate::driver::Environment::election).
    ///
    /// A policy affects only which node leads, never the consistency of the log.
    pub fn election_policy<R: Role + 'static>(
        self,
        policy: impl Fn(Election) -> R + Send + Sync + 'static,
    ) -> Self {
        let boxed = move |election| Box::new(policy(election)) as Box<dyn Role>;
        self.with(|plan| plan.policy = Some(Arc::new(boxed)))
    }

    /// Calls `observer` with each step of the node, on several threads. It must return at once.
    pub fn observer(self, observer: impl Fn(&NodeStep<'_>) + Send + Sync + 'static) -> Self {
        self.with(|plan| plan.observer = Some(Arc::new(observer)))
    }

    /// Waits until the name of the node resolves, and this host has the addresses to listen on. At
    /// boot they may come late. Call it last before the start, and drop the future to stop waiting.
    /// Each new reason for waiting is logged, and passed to `on_wait`. A node with a list of peers
    /// waits in its start instead: for `limit` after this call, and otherwise for ever.
    ///
    /// # Errors
    /// The last reason after `limit`, with the exit code 75. An error in the cluster file at once.
    pub async fn wait_for_addresses(
        self,
        limit: Duration,
        on_wait: impl FnMut(&StartError),
    ) -> Result<Self, StartError> {
        let mut plan = self.plan?;
        match &mut plan.origin {
            NodeOrigin::Peers { address_limit, .. } => *address_limit = Some(limit),
            NodeOrigin::Files { cluster, node, .. } => {
                let addresses = HostAddresses::in_file(cluster, *node)?;
                let ports = plan.ports;
                let found =
                    address_wait::wait(&addresses, ports.bind, ports.http, Some(limit), on_wait);
                plan.ports.bind = Some(found.await?);
            }
        }
        Ok(Self::new(Ok(plan)))
    }

    /// Starts the node on threads of its own, from any tokio or actix runtime. The tasks of the
    /// application then delay no heartbeat. The node restarts by itself after a promotion.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn spawn(self) -> Result<NodeHandle, StartError> {
        supervisor::spawn(self.plan?).await
    }

    /// Like [`spawn`](Self::spawn), but the handle has the types of the service.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn spawn_typed(self) -> Result<NodeOf<S>, StartError> {
        Ok(self.spawn().await?.typed().expect("a node starts only in a cluster of its service"))
    }

    fn new(plan: Result<NodePlan, StartError>) -> Self {
        NodeBuilder { plan, service: PhantomData }
    }

    fn with(mut self, change: impl FnOnce(&mut NodePlan)) -> Self {
        if let Ok(plan) = &mut self.plan {
            change(plan);
        }
        self
    }
}

/// The node of `serve` with this cluster file. It obeys the variables that also apply to a node
/// with a list of peers.
///
/// # Errors
/// If a variable is invalid.
pub fn node_of_host<S: StateMachine>(
    config: NodeConfig,
    cluster_file: PathBuf,
    variables: Variables<'_>,
) -> Result<NodeBuilder<S>, StartError> {
    let mut plan = NodePlan::of_files::<S>(config, Some(cluster_file));
    let settings = variables.text("PAXOS_SETTINGS").unwrap_or_default();
    plan.obey(&HostVariables::read(variables)?, &settings)?;
    Ok(NodeBuilder::new(Ok(plan)))
}

/// A node that has its process to itself. It waits before a hook that keeps failing, and restarts
/// as a new process after a failure of its service.
pub fn in_own_process<S: StateMachine>(
    node: NodeBuilder<S>,
    process: OwnProcess,
) -> NodeBuilder<S> {
    node.with(|plan| plan.process = Some(process))
}

/// A node that reports this version of its program.
pub fn with_program_version<S: StateMachine>(
    node: NodeBuilder<S>,
    version: &'static str,
) -> NodeBuilder<S> {
    node.with(|plan| plan.service.program_version = Some(version))
}

/// A node of `dev`. If an edit of the service changes earlier results, it only logs a warning. It
/// also starts after the renaming of a method that its log does not contain.
pub fn accepting_replays<S: StateMachine>(node: NodeBuilder<S>) -> NodeBuilder<S> {
    node.with(|plan| plan.accepts_replays = true)
}

/// Like [`NodeBuilder::spawn`], on the current actix `System` and in other surroundings, such as
/// virtual time. If the node has its data, the first poll completes the start.
///
/// # Errors
/// See [`StartError`].
pub async fn spawn_in<S: StateMachine>(
    node: NodeBuilder<S>,
    surroundings: Surroundings,
) -> Result<NodeHandle, StartError> {
    supervisor::spawn_local(node.plan?, surroundings).await
}

impl<D: DiskStateMachine> NodeBuilder<OnDisk<D>> {
    /// Opens the database with this configuration instead of the default one.
    pub fn database(self, config: D::Config) -> Self {
        self.with(|plan| plan.opener = Some(Opener::new::<D>(config)))
    }
}

impl<S: StateMachine> From<NodeConfig> for NodeBuilder<S> {
    fn from(config: NodeConfig) -> Self {
        Self::new(Ok(NodePlan::of_files::<S>(config, None)))
    }
}
