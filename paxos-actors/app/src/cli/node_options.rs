//! Options that select the folder of a node on this machine.

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use paxos_actors::config::StartError;
use paxos_actors::internal::DATA;
use paxos_actors::{NodeBuilder, NodeConfig};
use paxos_core::{NodeId, StateMachine};

use crate::cli::options::{CLUSTER_FILE, ClusterOption};
use crate::cli::{peers, variables};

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
        let unreadable = |error| {
            let text = format!("cannot read the number of the node from PAXOS_DIR: {error}\n");
            clap::Error::raw(ErrorKind::InvalidValue, text)
        };
        let known = if named.is_some() { named } else { peers::own_node().map_err(unreadable)? };
        let node = known.ok_or_else(|| {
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
