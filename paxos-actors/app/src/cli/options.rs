//! Options that select a cluster and a client certificate.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use paxos_actors::config::ClusterFile;
use paxos_core::internal::parse_duration;
use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::ClusterSearch;
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientConfig, ClientError, ClientOf, Credentials, VariableError};

use crate::cli::app::block_on;
use crate::cli::exit::{Exit, Fault, of_call};
use crate::cli::outage::with_stuck_service;
use crate::cli::{peers, variables};

#[doc(hidden)]
pub use paxos_actors::node::bootstrap::CLUSTER_FILE;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_app::options";

/// The folder of the client certificate, beside the cluster file.
pub const CLIENT_FOLDER: &str = "client";

/// The folder of the admin's certificate beside the cluster file.
const ADMIN_FOLDER: &str = "admin";

/// The service of this program.
static SERVICE: OnceLock<&str> = OnceLock::new();

/// Declares the service of this program; only the first call counts. Its clients then refuse nodes
/// of other services, even if the cluster file names no service.
pub fn declare_service<S: StateMachine>() {
    SERVICE.get_or_init(|| S::NAME);
}

/// Fails if the cluster runs another service than this program.
pub(crate) fn require_own_service(config: &ClientConfig) -> Result<(), ClientError> {
    match SERVICE.get() {
        Some(wanted) if !config.service.is_empty() && config.service != *wanted => {
            Err(ClientError::OtherService {
                runs: config.service.clone(),
                wanted: (*wanted).into(),
            })
        }
        _ => Ok(()),
    }
}

/// The option `--cluster`.
#[derive(Args, Clone, Debug, Default)]
pub struct ClusterOption {
    /// The cluster file, or `peers` for the cluster of PAXOS_PEERS [env: PAXOS_CLUSTER] [default:
    /// peers if that variable is set, else ./cluster.toml]
    #[arg(long, value_name = "FILE")]
    pub cluster: Option<PathBuf>,
}

impl ClusterOption {
    /// The path from `--cluster`, else from `PAXOS_CLUSTER`, else `cluster.toml`.
    pub fn path(&self) -> PathBuf {
        let named = self.cluster.clone().or_else(|| variables::path("PAXOS_CLUSTER"));
        named.unwrap_or_else(|| CLUSTER_FILE.into())
    }

    /// Whether `PAXOS_PEERS` names the cluster. Commands that start their own nodes need
    /// `--cluster peers`.
    pub(crate) fn uses_peers(&self) -> bool {
        self.cluster.as_ref().is_none_or(|path| path.as_os_str() == "peers") && peers::has_peers()
    }

    /// Fails if the variables name two clusters, and `--cluster` does not choose. Otherwise a
    /// command for a test cluster could reach production. `serve` needs no such check, because
    /// `--node` chooses.
    pub(crate) fn check_one_cluster(&self) -> Result<(), VariableError> {
        let file = variables::path("PAXOS_CLUSTER").filter(|file| !is_of_package(file));
        match file {
            Some(file) if self.cluster.is_none() && peers::has_peers() => {
                let reason = format!(
                    "PAXOS_PEERS is set too, and may lead to another cluster. Unset one of them, \
                     or choose with `--cluster peers` or `--cluster {}`",
                    file.display()
                );
                Err(VariableError::new("PAXOS_CLUSTER", reason))
            }
            _ => Ok(()),
        }
    }
}

/// Units and images set `/etc/paxos*/cluster.toml` for hosts without a list of peers.
fn is_of_package(file: &Path) -> bool {
    let Some(folder) = file.parent().filter(|_| file.ends_with(CLUSTER_FILE)) else { return false };
    folder.parent() == Some(Path::new("/etc"))
        && folder.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"paxos"))
}

/// The options of every command that connects to a cluster.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Cluster")]
pub struct Common {
    #[command(flatten)]
    at: ClusterOption,

    /// Connect only to this node: its address, or its number in the cluster file
    #[arg(long, value_name = "NODE")]
    pub via: Option<String>,

    /// The folder of the client certificate [default: client/ beside the cluster file. With
    /// PAXOS_PEERS: PAXOS_CREDENTIAL, else an admin's from PAXOS_SECRET]
    #[arg(long, value_name = "DIR")]
    pub identity: Option<PathBuf>,

    // Invariant: this field comes before `timeout`, which takes the option out of the matches.
    #[command(flatten)]
    timeout_source: TimeoutSource,

    /// Time limit in seconds or as a duration such as 250ms; applies to each call of a command. The
    /// default grows on a slow network
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout, default_value = "5s")]
    pub timeout: Duration,
}

/// Where the value of `--timeout` comes from. It adds no option.
#[derive(Clone, Debug)]
struct TimeoutSource(Option<ValueSource>);

impl FromArgMatches for TimeoutSource {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(TimeoutSource(matches.value_source("timeout")))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for TimeoutSource {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Parses a duration with a unit, or a number of seconds.
///
/// # Errors
/// A description of valid durations.
pub fn parse_seconds(text: &str) -> Result<Duration, String> {
    let has_no_unit = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let text = if has_no_unit { format!("{text}s") } else { text.to_owned() };
    parse_duration(&text).map_err(|error| error.to_string())
}

/// Parses a timeout, which must not be zero.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    match parse_seconds(text) {
        Ok(Duration::ZERO) => Err("the timeout must not be zero: use 5s, for example".to_owned()),
        Ok(timeout) => Ok(timeout),
        Err(error) => Err(error),
    }
}

impl Common {
    /// Whether `--cluster` is given.
    pub fn names_cluster(&self) -> bool {
        self.at.cluster.is_some()
    }

    /// Rejects `--via` and `--identity` without `--cluster`. For commands that start their own
    /// nodes unless `--cluster` is given.
    ///
    /// # Errors
    /// If one of these options is given without `--cluster`.
    pub fn require_cluster_option(&self) -> Result<(), Fault> {
        if self.names_cluster() || (self.via.is_none() && self.identity.is_none()) {
            Ok(())
        } else {
            Err(Fault::usage("--via and --identity require --cluster"))
        }
    }

    /// The path of the cluster file.
    pub fn cluster_path(&self) -> PathBuf {
        self.at.path()
    }

    /// Reads the configuration of a client from the cluster file and the certificate folder. With
    /// `PAXOS_PEERS`, the first call in a process asks those peers instead.
    ///
    /// # Errors
    /// If one of the files or variables is missing or invalid, or if no member answers in time.
    pub fn client_config(&self) -> anyhow::Result<ClientConfig> {
        self.at.check_one_cluster()?;
        let mut config = if self.uses_peers() {
            peers::client_config(self.identity.as_deref(), self.timeout)?
        } else {
            let service = SERVICE.get().copied().unwrap_or_default();
            let cluster = self.cluster_file()?.with_default_service(service);
            cluster.client(Credentials::load(&self.identity_folder())?)
        };
        config.via = self.via.as_deref().map(|via| address_of(via, &config)).transpose()?;
        config.timeout = self.timeout;
        Ok(config)
    }

    /// Whether `PAXOS_PEERS` names the cluster, so that there is no cluster file.
    pub(crate) fn uses_peers(&self) -> bool {
        self.at.uses_peers()
    }

    /// Waits for the answers of all listed peers; `None` with a cluster file.
    pub(crate) fn search_all_peers(&self) -> anyhow::Result<Option<ClusterSearch>> {
        self.at.check_one_cluster()?;
        let search = || peers::search_all(self.identity.as_deref(), self.timeout);
        self.uses_peers().then(search).transpose()
    }

    /// The cluster file. With `PAXOS_PEERS`, it has the present members and default settings.
    pub(crate) fn cluster_file(&self) -> anyhow::Result<ClusterFile> {
        if !self.uses_peers() {
            return Ok(ClusterFile::load(&self.cluster_path())?);
        }
        let ClientConfig { cluster, service, nodes, .. } = self.client_config()?;
        Ok(ClusterFile::new(cluster, &service, nodes))
    }

    /// The folder of the client certificate.
    fn identity_folder(&self) -> PathBuf {
        let default = || self.cluster_path().with_file_name(CLIENT_FOLDER);
        self.identity.clone().unwrap_or_else(default)
    }

    /// Creates a client, which connects on its first call. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The errors of [`Common::client_config`], or an invalid client configuration.
    pub fn client(&self) -> anyhow::Result<Client> {
        Ok(self.client_of(self.checked_config()?)?)
    }

    /// Like [`Common::client`], with another configuration. Its timeout follows the network unless
    /// `--timeout` is given.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn client_of(&self, config: ClientConfig) -> Result<Client, ClientError> {
        Ok(Client::new(config)?.with_adaptive_timeout(self.timeout_round_trips()))
    }

    /// 0 if the user has chosen the timeout.
    pub(crate) fn timeout_round_trips(&self) -> u32 {
        let is_default = self.timeout_source.0 == Some(ValueSource::DefaultValue)
            && self.timeout == ClientConfig::TIMEOUT;
        if is_default { ClientConfig::TIMEOUT_ROUND_TRIPS } else { 0 }
    }

    /// Runs a command with a client on the current thread, and then closes the client.
    ///
    /// # Errors
    /// The errors of [`Common::client`] and of the command.
    pub fn with_client<T>(
        &self,
        command: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let config = self.checked_config()?;
        let command = async |client: &Client| {
            let client = client.clone().with_adaptive_timeout(self.timeout_round_trips());
            match command(&client).await {
                Err(error) => Err(with_stuck_service(&client, of_call(error)).await),
                done => done,
            }
        };
        with_client(config, command).map_err(|error| self.with_advice(error))
    }

    /// Like [`Common::with_client`], with the types of the service.
    ///
    /// # Errors
    /// Those of [`Common::with_client`], and a cluster of another service.
    pub fn with_typed_client<S: StateMachine, T>(
        &self,
        command: impl AsyncFnOnce(&ClientOf<S>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.with_client(async |client| command(&client.typed()?).await)
    }

    /// Adds the folder of the admin's certificate to an error if the command needs it.
    fn with_advice(&self, error: anyhow::Error) -> anyhow::Error {
        match error.downcast_ref() {
            Some(ClientError::Refused(Refused::NotAllowed { .. })) if self.uses_peers() => {
                let message = format!(
                    "{error}: use the credential of an admin, or PAXOS_SECRET without \
                     PAXOS_CREDENTIAL and PAXOS_CREDENTIAL_FILE"
                );
                Fault::new(Exit::Certificate, message).into()
            }
            Some(ClientError::Refused(Refused::NotAllowed { .. })) => {
                let folder = self.cluster_path().with_file_name(ADMIN_FOLDER);
                let message = format!("{error}: use --identity {}", folder.display());
                Fault::new(Exit::Certificate, message).into()
            }
            _ => error,
        }
    }

    /// The configuration of a client. Warns if the certificate expires soon.
    fn checked_config(&self) -> anyhow::Result<ClientConfig> {
        let config = self.client_config()?;
        if let Some(warning) = config.credentials.expiry_warning(SystemTime::now()) {
            let folder = self.identity_folder().display().to_string();
            let is_in_variable = self.uses_peers() && self.identity.is_none();
            let folder = if is_in_variable { "PAXOS_CREDENTIAL" } else { &folder };
            let warning = warning.with_advice("renew it");
            tracing::warn!(target: LOG_TARGET, "the certificate in {folder} {warning}");
        }
        Ok(config)
    }
}

/// Runs a command with a client on the current thread, and then closes the client.
///
/// # Errors
/// An invalid configuration, and the errors of the command.
pub fn with_client<T>(
    config: ClientConfig,
    command: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    block_on(async {
        let client = Client::new(config)?;
        let done = command(&client).await;
        client.close().await;
        done
    })
}

/// The address of a node that is given by its address or its number.
fn address_of(via: &str, config: &ClientConfig) -> Result<String, Fault> {
    let Ok(number) = via.parse() else { return Ok(via.to_owned()) };
    config.nodes.get(&NodeId(number)).cloned().ok_or_else(|| {
        let file = "the cluster file contains no node";
        Fault::new(Exit::Configuration, format!("{file} {number}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::exit::Exit;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        common: Common,
    }

    #[test]
    fn options_are_parsed_and_checked() {
        let line = ["x", "--cluster", "d/c.toml", "--via", "h1:7400", "--timeout", "250ms"];
        let common = Line::try_parse_from(line).unwrap().common;
        assert_eq!(common.cluster_path(), PathBuf::from("d/c.toml"));
        assert_eq!(common.via.as_deref(), Some("h1:7400"));
        assert_eq!(common.timeout, Duration::from_millis(250));
        assert!(common.names_cluster() && common.require_cluster_option().is_ok());
        let bare = Line::try_parse_from(["x"]).unwrap().common;
        assert_eq!(bare.timeout, Duration::from_secs(5));
        assert!(!bare.names_cluster() && bare.require_cluster_option().is_ok());
        let stray = Line::try_parse_from(["x", "--via", "h1:7400"]).unwrap().common;
        assert!(stray.require_cluster_option().is_err());
        for wrong in ["0", "0ms", "soon"] {
            assert!(Line::try_parse_from(["x", "--timeout", wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_the_default_timeout_follows_the_network() {
        let common = |line: &[&str]| Line::try_parse_from(line).unwrap().common;
        assert_eq!(common(&["x"]).timeout_round_trips(), ClientConfig::TIMEOUT_ROUND_TRIPS);
        assert_eq!(common(&["x", "--timeout", "5s"]).timeout_round_trips(), 0);
    }

    #[test]
    fn only_the_cluster_file_of_a_package_may_stand_beside_peers() {
        for file in ["/etc/paxos/cluster.toml", "/etc/paxos-lock/cluster.toml"] {
            assert!(is_of_package(Path::new(file)), "{file}");
        }
        for file in ["/etc/paxos/dev/cluster.toml", "/etc/paxos/dev.toml", "etc/paxos/cluster.toml"]
        {
            assert!(!is_of_package(Path::new(file)), "{file}");
        }
    }

    #[test]
    fn numbers_without_a_unit_are_seconds() {
        assert_eq!(parse_seconds("30"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_seconds("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_seconds("250ms"), Ok(Duration::from_millis(250)));
        for text in ["", "-1", "soon"] {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_missing_cluster_file_is_a_configuration_error() {
        let common = Line::try_parse_from(["x", "--cluster", "/nowhere/c.toml"]).unwrap().common;
        let error = common.client_config().unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Configuration);
        assert!(error.to_string().contains("/nowhere/c.toml"), "{error}");
    }
}
