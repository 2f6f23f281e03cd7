//! What a builder collects. It never changes once the loop of the node has begun.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::{Election, NodeId, Role, StateMachine};
use paxos_net::Network;

use super::formation::{Founder, PeerConfig, prepare_directory};
use super::restarts::ProcessRestart;
use crate::config::cluster_file::ClusterFile;
use crate::config::folders::DATA;
use crate::config::host_variables::HostVariables;
use crate::config::merged_settings::{MergedSettings, SettingsSources};
use crate::config::settings::NodeSettings;
use crate::config::settings_layer::SharedSettings;
use crate::config::start_error::StartError;
use crate::database::Opener;
#[cfg(feature = "http")]
use crate::http::{self, ServiceCalls};
use crate::node::bootstrap::Preset;
use crate::node::config::NodeConfig;
use crate::runtime::environment::{Environment, Observer};
use crate::runtime::service::AnyService;

/// Everything that is needed to start a node, as often as necessary.
pub(super) struct NodePlan {
    pub(super) service: AnyService,
    pub(super) origin: NodeOrigin,
    pub(super) folder: PathBuf,
    /// `None`: the data directory in the folder.
    pub(super) data: Option<PathBuf>,
    pub(super) ports: Ports,
    pub(super) network: Network,
    pub(super) settings: SettingsSources,
    /// `None`: the default configuration, if the service has a database.
    pub(super) opener: Option<Opener>,
    pub(super) detector: Option<ElectionChange<Election>>,
    pub(super) policy: Option<ElectionChange<Box<dyn Role>>>,
    pub(super) observer: Option<Observer>,
    #[cfg(feature = "http")]
    pub(super) http: HttpPlan,
    /// Gets the reason whenever the node waits for its data or its peers.
    pub(super) on_data_wait: Option<ReasonReport>,
    /// `None` if the node shares its process with an application.
    pub(super) process: Option<OwnProcess>,
    /// Whether the node belongs to `dev`, which runs a service while it is edited.
    pub(super) accepts_replays: bool,
}

/// Where a node learns its cluster, its id and its address.
pub(super) enum NodeOrigin {
    /// From its data, or else from its peers.
    Peers {
        config: Arc<PeerConfig>,
        prepare: Founder,
        /// How long the host may lack its address; `None`: for ever.
        address_limit: Option<Duration>,
    },
    /// From the files of `init --nodes`.
    Files {
        cluster: Box<ClusterFile>,
        node: NodeId,
        /// `None` if the program has read the cluster file itself.
        path: Option<PathBuf>,
    },
}

/// The addresses on which a node listens.
#[derive(Clone, Copy, Default)]
pub(super) struct Ports {
    /// `None` until the operator or the node has chosen one.
    pub(super) bind: Option<SocketAddr>,
    /// Whether the operator has chosen it. Otherwise the node follows its name to a new address.
    pub(super) is_fixed: bool,
    pub(super) http: Option<SocketAddr>,
}

/// What a program adds to the HTTP server.
#[cfg(feature = "http")]
pub(super) struct HttpPlan {
    pub(super) calls: ServiceCalls,
    pub(super) routes: Vec<http::Routes>,
    pub(super) route_closures: Vec<http::RouteClosure>,
    pub(super) authenticate: Option<http::Authenticate>,
}

/// A process that exists only to run one node, and that a supervisor starts again after a failure.
pub struct OwnProcess {
    /// Gets each reason for which the service keeps the node from starting.
    pub on_service_wait: ReasonReport,
    /// How the process restarts itself after a failure of the service.
    pub restart: ProcessRestart,
}

type ReasonReport = Arc<dyn Fn(&str) + Send + Sync>;
type ElectionChange<R> = Arc<dyn Fn(Election) -> R + Send + Sync>;

impl NodePlan {
    pub(super) fn of_files<S: StateMachine>(config: NodeConfig, path: Option<PathBuf>) -> Self {
        let base = MergedSettings::of_cluster_file(&config.cluster);
        let origin =
            NodeOrigin::Files { cluster: Box::new(config.cluster), node: config.node, path };
        let mut plan = Self::new::<S>(origin, config.folder, base);
        plan.ports =
            Ports { bind: config.bind, is_fixed: config.bind.is_some(), http: config.http };
        plan.network = config.network;
        #[cfg(feature = "http")]
        plan.http.routes.extend(config.routes);
        plan
    }

    pub(super) fn of_peers<S: StateMachine>(config: PeerConfig) -> Result<Self, StartError> {
        let Preset { election, log, snapshots, gateway, .. } = config.preset.clone();
        let shared = SharedSettings { election, log, snapshots, gateway, ..Default::default() };
        let node = NodeSettings {
            rejoin: Some(true),
            restart_after_panics: Some(true),
            ..NodeSettings::default()
        };
        let config = Arc::new(config);
        let origin = NodeOrigin::Peers {
            config: config.clone(),
            prepare: prepare_directory::<S>,
            address_limit: None,
        };
        let mut plan =
            Self::new::<S>(origin, config.folder.clone(), MergedSettings { shared, node });
        plan.obey(&config.host, &config.settings)?;
        Ok(plan)
    }

    /// Applies the variables of the host, and this text of `PAXOS_SETTINGS`.
    pub(super) fn obey(&mut self, host: &HostVariables, settings: &str) -> Result<(), StartError> {
        self.settings.variables = host.settings_over(settings)?;
        self.data = host.data.clone().or(self.data.take());
        self.ports.http = host.http.or(self.ports.http);
        if let Some(address) = host.bind {
            self.ports.fix(address);
        }
        Ok(())
    }

    pub(super) fn data_directory(&self) -> PathBuf {
        self.data.clone().unwrap_or_else(|| self.folder.join(DATA))
    }

    pub(super) fn merged_settings(&self) -> Result<MergedSettings, StartError> {
        self.settings.merge(&self.folder)
    }

    /// Adds the detector, the election policy and the observer of the program to an environment.
    pub(super) fn complete(&self, environment: Environment) -> Environment {
        let detector = self.detector.clone();
        let policy = self.policy.clone();
        let otherwise = environment.election;
        let election = Box::new(move |mut election| -> Box<dyn Role> {
            if let Some(add_detector) = detector {
                election = add_detector(election);
            }
            match policy {
                Some(policy) => policy(election),
                None => otherwise(election),
            }
        });
        let observer = self.observer.clone().or(environment.observer);
        Environment { observer, election, ..environment }
    }

    /// The HTTP server at this address.
    #[cfg(feature = "http")]
    pub(super) fn server_config<'a>(
        &'a self,
        address: SocketAddr,
        settings: &'a NodeSettings,
        credentials: &'a paxos_net::Credentials,
    ) -> http::ServerConfig<'a> {
        http::ServerConfig {
            address,
            socket: None,
            service: self.http.calls.clone(),
            routes: &self.http.routes,
            route_closures: &self.http.route_closures,
            authenticate: self.http.authenticate.as_ref(),
            folder: &self.folder,
            settings,
            credentials,
        }
    }

    fn new<S: StateMachine>(origin: NodeOrigin, folder: PathBuf, base: MergedSettings) -> Self {
        NodePlan {
            service: AnyService::of::<S>(),
            origin,
            folder,
            data: None,
            ports: Ports::default(),
            network: Network::default(),
            settings: SettingsSources { base, ..SettingsSources::default() },
            opener: None,
            detector: None,
            policy: None,
            observer: None,
            #[cfg(feature = "http")]
            http: HttpPlan {
                calls: ServiceCalls::of::<S>(),
                routes: Vec::new(),
                route_closures: Vec::new(),
                authenticate: None,
            },
            on_data_wait: None,
            process: None,
            accepts_replays: false,
        }
    }
}

impl Ports {
    /// Listens on this address, wherever the name of the node leads.
    pub(super) fn fix(&mut self, address: SocketAddr) {
        self.bind = Some(address);
        self.is_fixed = true;
    }
}
