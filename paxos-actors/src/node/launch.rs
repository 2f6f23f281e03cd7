//! What a node starts with, and what it reports while it cannot start yet.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "http")]
use parking_lot::Mutex;
use paxos_core::{Election, ElectionPolicy, Role, StateMachine};
#[cfg(feature = "http")]
use paxos_net::Credentials;

use super::config::NodeConfig;
use super::formation::FormationPlan;
use crate::config::folders::DATA;
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::database::Opener;
#[cfg(feature = "http")]
use crate::http::{self, ServiceCalls};
use crate::runtime::environment::{Environment, Observer};
use crate::runtime::service::AnyService;
use crate::runtime::supervision::NodeSupervision;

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
    /// Whether the node restarts after a failure of its service, whatever its settings say.
    pub(super) restart_after_panics: bool,
    pub(super) supervision: NodeSupervision,
    /// `None` if the program has read the cluster file itself.
    pub(super) cluster_file: Option<PathBuf>,
    /// `None` unless the node has a list of peers. Until the formation ends, `config` then has no
    /// cluster.
    pub(super) formation: Option<FormationPlan>,
    pub(super) on_rejoin_wait: Option<WaitReport>,
    /// Gets the reason whenever the service keeps the node from starting.
    pub(super) on_service_wait: Option<WaitReport>,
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
            restart_after_panics: false,
            supervision: NodeSupervision::default(),
            cluster_file: None,
            formation: None,
            on_rejoin_wait: None,
            on_service_wait: None,
            #[cfg(feature = "http")]
            waiting_server: Arc::default(),
        }
    }

    /// Fixes the address for the next start. A node that has followed its name still does so.
    pub(super) fn start_at(&mut self, address: SocketAddr) {
        self.has_own_bind |= self.config.bind.is_none();
        self.config.bind = Some(address);
    }

    /// The `host:port` that the node follows to a new address; `None` if its address is fixed.
    pub(super) fn followed_name(&self) -> Option<String> {
        let name = self.config.address().ok()?;
        let is_fixed = self.config.bind.is_some() && !self.has_own_bind;
        (!is_fixed && name.parse::<SocketAddr>().is_err()).then(|| name.to_owned())
    }

    pub(super) fn data_directory(&self) -> PathBuf {
        self.data.clone().unwrap_or_else(|| self.config.folder.join(DATA))
    }

    /// A file of settings that has become invalid ends the node at its next start.
    pub(super) fn restarts_after_panics(&self) -> bool {
        self.load_settings()
            .map_or(self.restart_after_panics, |settings| settings.restart_after_panics)
    }

    /// Passes on why the service keeps the node from starting.
    pub(super) fn report_service_wait(&self, why: &str) {
        if let Some(report) = &self.on_service_wait {
            report(why);
        }
    }

    pub(super) fn may_rejoin(&self) -> Result<bool, StartError> {
        Ok(self.load_settings()?.rejoin || self.rejoin)
    }

    /// Passes on why the node still waits for a data directory, also to callers over HTTP.
    pub(super) fn report_wait(&self, what: &str, why: &str) -> Result<(), StartError> {
        self.serve_wait(format!("{what}: {why}"))?;
        self.announce_wait(why);
        Ok(())
    }

    /// Passes that reason only to the program.
    pub(super) fn announce_wait(&self, why: &str) {
        if let Some(report) = &self.on_rejoin_wait {
            report(why);
        }
    }

    pub(super) fn load_settings(&self) -> Result<NodeSettings, StartError> {
        let mut settings = match (&self.settings, &self.formation) {
            (Some(settings), None) => settings.clone(),
            // These two are off in every new value of the type, so a program would forget them.
            (Some(settings), Some(_)) => {
                NodeSettings { rejoin: true, restart_after_panics: true, ..settings.clone() }
            }
            (None, Some(plan)) => plan.node_settings(&self.config.folder)?,
            (None, None) => NodeSettings::load(&self.config.folder)?,
        };
        settings.never_drop |= self.never_drop;
        settings.restart_after_panics |= self.restart_after_panics;
        Ok(settings)
    }

    pub(super) fn environment(&self) -> Result<Environment, StartError> {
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
    pub(super) fn serve_wait(&self, reason: String) -> Result<(), StartError> {
        let settings = self.load_settings()?;
        let credentials = Credentials::load(&self.config.folder)?;
        let Some(config) = self.server_config(&settings, &credentials) else { return Ok(()) };
        match &mut *self.waiting_server.lock() {
            Some(server) => server.update(&credentials, reason),
            none => *none = Some(http::WaitingServer::start(&config, reason)?),
        }
        Ok(())
    }

    /// `/livez` fails after this time, unless the node reports further progress.
    pub(super) fn expect_progress_within(&self, time: Duration) {
        if let Some(server) = &*self.waiting_server.lock() {
            server.expect_progress_within(time);
        }
    }

    /// Frees the HTTP port for the server of the node.
    pub(super) fn end_wait(&self) {
        drop(self.waiting_server.lock().take());
    }

    pub(super) fn server_config<'a>(
        &'a self,
        settings: &'a NodeSettings,
        credentials: &'a Credentials,
    ) -> Option<http::ServerConfig<'a>> {
        let NodeConfig { routes, folder, .. } = &self.config;
        Some(http::ServerConfig {
            address: self.config.http?,
            service: self.calls.clone(),
            routes,
            route_closures: &self.route_closures,
            authenticate: self.authenticate.as_ref(),
            folder,
            settings,
            credentials,
        })
    }
}

#[cfg(not(feature = "http"))]
impl Launch {
    pub(super) fn serve_wait(&self, _: String) -> Result<(), StartError> {
        Ok(())
    }

    pub(super) fn expect_progress_within(&self, _: Duration) {}
}
