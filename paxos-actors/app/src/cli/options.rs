//! Options that select a cluster, a client certificate and a read guarantee.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use paxos_actors::config::{ClusterFile, StartError};
use paxos_actors::internal::DATA;
use paxos_actors::{NodeBuilder, NodeConfig};
use paxos_core::internal::parse_duration;
use paxos_core::{NodeId, ReadLevel, Slot, StateMachine};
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

/// The options of every command that reads the folder of a node on this machine.
#[derive(Debug)]
pub struct NodeOptions {
    /// The number of the node, as in the cluster file.
    pub node: u64,
    files: NodeFiles,
}

/// [`NodeOptions`] as they are typed.
#[derive(Args)]
struct NodeArguments {
    /// The number of the node, as in the cluster file [env: PAXOS_NODE] [default with PAXOS_PEERS:
    /// the node in PAXOS_DIR]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,

    #[command(flatten)]
    files: NodeFiles,
}

impl FromArgMatches for NodeOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let NodeArguments { node, files } = NodeArguments::from_arg_matches(matches)?;
        let invalid = |error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error}\n"));
        let named = if node.is_some() { node } else { variables::node().map_err(invalid)? };
        let node = named.or_else(peers::own_node).ok_or_else(|| {
            let text = "name the node with --node <N>, or with PAXOS_NODE\n";
            clap::Error::raw(ErrorKind::MissingRequiredArgument, text)
        })?;
        Ok(NodeOptions { node, files })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for NodeOptions {
    fn augment_args(command: Command) -> Command {
        NodeArguments::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        NodeArguments::augment_args_for_update(command)
    }
}

/// Where a node has its files.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeFiles {
    #[command(flatten)]
    at: ClusterOption,

    /// The node's folder [env: PAXOS_NODE_FOLDER] [default: node-N/ beside the cluster file]
    #[arg(long, value_name = "DIR")]
    identity: Option<PathBuf>,

    /// The node's data directory; move it there first [env: PAXOS_DATA_DIR] [default: data/ in
    /// PAXOS_DIR, else in the node's folder]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl NodeFiles {
    /// The options of the node with this number in the cluster file, even with `PAXOS_PEERS`.
    pub(crate) fn of_node(&self, node: u64) -> NodeOptions {
        let at = ClusterOption { cluster: Some(self.cluster_path()) };
        NodeOptions { node, files: NodeFiles { at, ..self.clone() } }
    }

    /// Gives a node the data directory of these options, if they name one.
    pub(crate) fn with_data_dir<S: StateMachine>(&self, node: NodeBuilder<S>) -> NodeBuilder<S> {
        self.data_dir().into_iter().fold(node, NodeBuilder::data_dir)
    }

    /// The data directory that the option or a variable names.
    pub(crate) fn data_dir(&self) -> Option<PathBuf> {
        self.data_dir.clone().or_else(variables::data_dir)
    }

    /// The folder that the option or its variable names.
    fn folder(&self) -> Option<PathBuf> {
        self.identity.clone().or_else(|| variables::path("PAXOS_NODE_FOLDER"))
    }

    /// The path of the cluster file.
    pub(crate) fn cluster_path(&self) -> PathBuf {
        self.at.path()
    }

    pub(crate) fn uses_peers(&self) -> bool {
        self.at.uses_peers()
    }
}

impl NodeOptions {
    /// Reads the configuration of the node from the cluster file.
    ///
    /// # Errors
    /// If the cluster file is missing or invalid, or does not contain the node.
    pub fn config(&self) -> Result<NodeConfig, StartError> {
        let folder = self.files.folder().or_else(|| self.folder_of_peer());
        NodeConfig::load(&self.cluster_path(), NodeId(self.node), folder)
    }

    /// The data directory of the node with this configuration.
    pub fn data_dir(&self, config: &NodeConfig) -> PathBuf {
        self.files.data_dir().unwrap_or_else(|| config.folder.join(DATA))
    }

    /// The path of the cluster file.
    pub(crate) fn cluster_path(&self) -> PathBuf {
        let generated = self.folder_of_peer().map(|folder| folder.join(CLUSTER_FILE));
        generated.unwrap_or_else(|| self.files.cluster_path())
    }

    /// The folder in which a node with a list of peers has generated its files.
    fn folder_of_peer(&self) -> Option<PathBuf> {
        peers::own_folder().filter(|_| self.files.uses_peers())
    }

    /// These options as a part of a command line.
    pub(crate) fn words(&self) -> String {
        let files = &self.files;
        let mut words = format!("--cluster {} --node {}", files.at.path().display(), self.node);
        words.extend(files.folder().map(|path| format!(" --identity {}", path.display())));
        words.extend(files.data_dir().map(|path| format!(" --data-dir {}", path.display())));
        words
    }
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

/// The guarantee that a read asks for.
#[derive(Args, Clone, Copy, Debug, Default)]
#[command(next_help_heading = "Reading")]
pub struct ReadOption {
    /// The guarantee of the read
    #[arg(long = "read", value_name = "LEVEL", value_parser = read_level())]
    #[arg(default_value = "linearizable")]
    level: ReadLevel,

    /// With --read stale: the answer must include this slot, which an earlier answer reported
    #[arg(long, value_name = "SLOT", default_value_t = 0, hide_default_value = true)]
    at_least: u64,
}

/// A parser that accepts the names of these values: value, name, and text for `--help` or "".
pub fn one_of<T: Copy + Send + Sync + 'static>(
    values: Vec<(T, &'static str, &'static str)>,
) -> impl TypedValueParser<Value = T> {
    let possible = values.iter().map(|(_, name, help)| {
        if help.is_empty() {
            PossibleValue::new(*name)
        } else {
            PossibleValue::new(*name).help(*help)
        }
    });
    PossibleValuesParser::new(possible.collect::<Vec<_>>()).map(move |chosen| {
        let named = values.iter().find(|(_, name, _)| *name == chosen);
        named.expect("clap accepts only these names").0
    })
}

/// Parses a read level.
pub fn read_level() -> impl TypedValueParser<Value = ReadLevel> {
    let help = |level| match level {
        ReadLevel::Linearizable => {
            "Returns every command acknowledged before the read; a quorum confirms the leader"
        }
        ReadLevel::Lease => {
            "The same without a quorum round, while the leader holds a lease; not safe if clocks \
             drift by more than 5 %, or if virtual machines are paused together with their clock"
        }
        ReadLevel::Stale => {
            "Any replica answers immediately, even without a leader; may be old and reports its age"
        }
    };
    one_of(ReadLevel::ALL.map(|level| (level, level.name(), help(level))).into())
}

impl ReadOption {
    /// The level to request from a client, which then returns no state older than `--at-least`.
    ///
    /// # Errors
    /// If `--at-least` is given without `--read stale`.
    pub fn apply_to(self, client: &Client) -> Result<ReadLevel, Fault> {
        if self.at_least > 0 && self.level != ReadLevel::Stale {
            return Err(Fault::usage("--at-least requires --read stale"));
        }
        client.read_from(self.first_unneeded());
        Ok(self.level)
    }

    /// The first slot that `--at-least` does not ask for.
    pub fn first_unneeded(self) -> Slot {
        Slot(self.at_least).next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::exit::Exit;
    use clap::Parser;
    use paxos_net::ReadSource;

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

    #[derive(Parser)]
    struct ReadLine {
        #[command(flatten)]
        read: ReadOption,
    }

    #[test]
    fn reads_are_linearizable_by_default() {
        let read = |line: &[&str]| {
            let line = ["x"].iter().chain(line);
            ReadLine::try_parse_from(line).map(|line| (line.read.level, line.read.at_least))
        };
        assert_eq!(read(&[]).unwrap(), (ReadLevel::Linearizable, 0));
        assert_eq!(read(&["--read", "lease"]).unwrap(), (ReadLevel::Lease, 0));
        let stale = ["--read", "stale", "--at-least", "7"];
        assert_eq!(read(&stale).unwrap(), (ReadLevel::Stale, 7));
        assert!(read(&["--read", "fresh"]).is_err());
    }

    #[test]
    fn the_source_of_a_read_has_the_documented_fields() {
        let json = |level, behind_ms| {
            crate::cli::output::json(&ReadSource { level, next: Slot(10), behind_ms }).unwrap()
        };
        assert_eq!(json(ReadLevel::Lease, None), r#"{"v":1,"read":"lease","slot":9}"#);
        let stale = json(ReadLevel::Stale, Some(30));
        assert_eq!(stale, r#"{"v":1,"read":"stale","slot":9,"behind_ms":30}"#);
    }

    #[test]
    fn a_missing_cluster_file_is_a_configuration_error() {
        let common = Line::try_parse_from(["x", "--cluster", "/nowhere/c.toml"]).unwrap().common;
        let error = common.client_config().unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Configuration);
        assert!(error.to_string().contains("/nowhere/c.toml"), "{error}");
    }
}
