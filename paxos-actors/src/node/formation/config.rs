//! What a host needs to take part in the cluster of a list of peers.

use std::path::PathBuf;

use paxos_core::internal::ClusterId;
use paxos_net::internal::{FURTHER_NAMES_MAX, HostName};
use paxos_net::{ClusterSecret, PeerList, VariableError, Variables};

use crate::config::host_variables::HostVariables;
use crate::node::bootstrap::Preset;

/// The configuration of a node that joins or continues the cluster of its peers: see
/// [`Node::from_peers`](crate::Node::from_peers). All hosts can have the same one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeerConfig {
    /// The addresses of the voters. Variable: `PAXOS_PEERS`.
    pub peers: PeerList,
    /// Variable: `PAXOS_SECRET`, or `PAXOS_SECRET_FILE`.
    pub secret: ClusterSecret,
    /// The folder for the data and the generated files of this node. The node waits until it
    /// exists, so that a missing volume does not look like a lost disk. Variable: `PAXOS_DIR`.
    pub folder: PathBuf,
    /// The address of this node. Default: the one entry of the list that names this host. A
    /// member that was added later needs no entry. Variable: `PAXOS_ADDRESS`.
    pub address: Option<String>,
    /// The node takes part only in this cluster, and in no founding. Variable: `PAXOS_CLUSTER_ID`.
    pub cluster: Option<ClusterId>,
    /// The backup that the operator wants. An empty host then refuses `init`, and names the command
    /// that restores it. Variable: `PAXOS_RESTORE`.
    pub restore: Option<PathBuf>,
    /// The last slot or the date for that command. Variable: `PAXOS_RESTORE_UNTIL`.
    pub restore_until: Option<String>,
    /// Up to 100 further names by which HTTPS clients call this node. Variable: `PAXOS_NAMES`.
    pub names: Vec<HostName>,
    /// Settings in TOML: the tables of a cluster file, the keys of
    /// `NodeSettings`, and for a founding `lease`, `phase1` and `phase2`. Variable:
    /// `PAXOS_SETTINGS`.
    pub settings: String,
    /// The defaults of the service. `settings` take precedence.
    pub preset: Preset,
    pub(crate) host: HostVariables,
}

impl PeerConfig {
    /// A node with these peers, and defaults for everything else.
    pub fn new(peers: PeerList, secret: ClusterSecret, folder: impl Into<PathBuf>) -> Self {
        PeerConfig {
            peers,
            secret,
            folder: folder.into(),
            address: None,
            cluster: None,
            restore: None,
            restore_until: None,
            names: Vec::new(),
            settings: String::new(),
            preset: Preset::default(),
            host: HostVariables::default(),
        }
    }

    /// Reads the variables of this process, as `serve` does. So the node also obeys
    /// `PAXOS_DATA_DIR`, `PAXOS_BIND`, `PAXOS_HTTP` and the variables with a single setting.
    ///
    /// # Errors
    /// If a variable is unknown or invalid, or if the peers, the secret or the folder are missing.
    pub fn from_env() -> Result<Self, VariableError> {
        Self::from_variables(Variables::ENVIRONMENT)
    }

    /// Like [`PeerConfig::from_env`], with another source of the variables.
    ///
    /// # Errors
    /// See [`PeerConfig::from_env`].
    pub fn from_variables(variables: Variables<'_>) -> Result<Self, VariableError> {
        variables.check()?;
        // `serve` would start that node of a cluster file instead. Units always set PAXOS_CLUSTER
        // and PAXOS_NODE_FOLDER, which apply only with this variable.
        if variables.text("PAXOS_NODE").is_some() {
            let why = "it names a node of a cluster file: remove it to use PAXOS_PEERS";
            return Err(VariableError::new("PAXOS_NODE", why));
        }
        let missing = |name, advice| VariableError::new(name, format!("it is not set: {advice}"));
        let peers = PeerList::from_variables(variables)?;
        let secret = ClusterSecret::from_variables(variables)?.ok_or_else(|| {
            missing(
                "PAXOS_SECRET",
                "create one with `openssl rand -hex 32`, and give it to every host",
            )
        })?;
        let folder = variables.text("PAXOS_DIR");
        let folder =
            folder.ok_or_else(|| missing("PAXOS_DIR", "name a folder for this node's data"))?;
        let names: Vec<HostName> = variables.list("PAXOS_NAMES")?;
        if names.len() > FURTHER_NAMES_MAX {
            let count = names.len();
            let why = format!("it has {count} names: list at most {FURTHER_NAMES_MAX}");
            return Err(VariableError::new("PAXOS_NAMES", why));
        }
        Ok(PeerConfig {
            address: variables.text("PAXOS_ADDRESS"),
            cluster: variables.parse("PAXOS_CLUSTER_ID")?,
            restore: variables.text("PAXOS_RESTORE").map(PathBuf::from),
            restore_until: variables.text("PAXOS_RESTORE_UNTIL"),
            names,
            settings: variables.text("PAXOS_SETTINGS").unwrap_or_default(),
            host: HostVariables::read(variables)?,
            ..Self::new(peers, secret, folder)
        })
    }

    /// The command that does what `restore` and `restore_until` ask for, if one of them is set.
    pub(super) fn restore_command(&self) -> Option<String> {
        let backup = self.restore.as_ref().map(|path| path.display().to_string());
        match (backup, &self.restore_until) {
            (None, None) => None,
            (Some(backup), None) => Some(format!("restore {backup}")),
            (backup, Some(until)) => {
                Some(format!("restore {} --until {until}", backup.as_deref().unwrap_or("BACKUP")))
            }
        }
    }
}
