//! Checks the files of the nodes on this host.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use paxos_actors::NodeConfig;
use paxos_actors::config::{ClusterFile, StartError};
use paxos_actors::internal::{DATA, LockError, OpenError, Snapshots};
use paxos_core::{Membership, NodeId};
use paxos_net::{Credentials, HealthFinding, Symptom, VariableError};

use crate::cli::output::Output;
use crate::cli::variables;

/// Where `serve` finds its files. `--identity` names the client here, so the folder of the node has
/// another option.
#[derive(Args, Debug)]
pub(super) struct LocalFiles {
    /// The node of this host [env: PAXOS_NODE] [default: all nodes with a folder beside the
    /// cluster file]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,

    /// That node's folder, as in `serve --identity` [env: PAXOS_NODE_FOLDER] [default: node-N/
    /// beside the cluster file]
    #[arg(long, value_name = "DIR")]
    node_folder: Option<PathBuf>,

    /// That node's data directory [env: PAXOS_DATA_DIR] [default: data/ in PAXOS_DIR, else in the
    /// node's folder]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl LocalFiles {
    /// These options, with the variables in the place of missing ones.
    pub(super) fn with_variables(&self) -> Result<Self, VariableError> {
        Ok(LocalFiles {
            node: if self.node.is_some() { self.node } else { variables::node()? },
            node_folder: self.node_folder.clone().or_else(|| variables::path("PAXOS_NODE_FOLDER")),
            data_dir: self.data_dir.clone().or_else(variables::data_dir),
        })
    }

    /// The nodes whose files may be on this host.
    pub(super) fn nodes(&self, cluster: &ClusterFile, output: &Output) -> Vec<NodeId> {
        match self.node {
            Some(node) => vec![NodeId(node)],
            None if self.node_folder.is_some() || self.data_dir.is_some() => {
                output.message("warning: no files are checked: name their node with --node");
                Vec::new()
            }
            None => cluster.nodes.keys().copied().collect(),
        }
    }

    /// The members if no node answers; `None` if they may have changed since the creation.
    pub(super) fn membership(
        &self,
        cluster_file: &Path,
        cluster: &ClusterFile,
        lost: &BTreeSet<NodeId>,
    ) -> Option<Membership> {
        if lost.iter().eq(cluster.nodes.keys()) {
            // Their roles no longer matter.
            return Membership::of_voters(cluster.nodes.clone()).ok();
        }
        let genesis = cluster.nodes.keys().find_map(|node| {
            let config = NodeConfig::load(cluster_file, *node, self.node_folder.clone()).ok()?;
            let data = self.data_dir.clone().unwrap_or_else(|| config.folder.join(DATA));
            Some(config.inspect_in(&data).ok()?.identity().genesis.clone())
        })?;
        genesis.members.keys().eq(cluster.nodes.keys()).then_some(genesis)
    }

    /// Reads the newest snapshot of a running or stopped node. Its next start needs that one.
    pub(super) fn damaged_snapshot(
        &self,
        cluster_file: &Path,
        node: NodeId,
    ) -> Option<HealthFinding> {
        let config = NodeConfig::load(cluster_file, node, self.node_folder.clone()).ok()?;
        let data = self.data_dir.clone().unwrap_or_else(|| config.folder.join(DATA));
        let newest = config.snapshots_in(&data, true).ok()?.pop()?;
        let why = newest.trouble.filter(|why| Snapshots::is_damage(why))?;
        let text = format!(
            "{} is damaged: {why}. Check the disk. If the node runs, `backup --node {}` makes it \
             save a new one",
            newest.path.display(),
            node.0
        );
        Some(HealthFinding::new(Symptom::FilesUnusable, Some(node), text))
    }

    /// Checks the data directory and the certificate of one of these nodes.
    pub(super) fn problems(
        &self,
        cluster_file: &Path,
        node: NodeId,
        output: &Output,
    ) -> Vec<HealthFinding> {
        let mut problems = Vec::new();
        let config = match NodeConfig::load(cluster_file, node, self.node_folder.clone()) {
            Ok(config) => config,
            Err(error) => {
                return vec![HealthFinding::new(Symptom::FilesUnusable, Some(node), error)];
            }
        };
        if self.node.is_none() && matches!(config.folder.try_exists(), Ok(false)) {
            let node = node.0;
            let folder = config.folder.display();
            output.message(format_args!(
                "the files of node {node} are not checked, because there is no folder {folder}: \
                 run `doctor --node {node}` on its host"
            ));
            return problems;
        }
        let data = self.data_dir.clone().unwrap_or_else(|| config.folder.join(DATA));
        let read = config.inspect_in(&data).map(|log| log.without_recovered_values()).and_then(
            |mut log| {
                while log.next_segment()?.is_some() {}
                Ok(())
            },
        );
        match read {
            Ok(()) | Err(StartError::Lock(LockError::Held { .. })) => {}
            Err(StartError::Open(error @ OpenError::MissingData { .. }))
                if self.data_dir.is_none() =>
            {
                let text = format!("{error}. If `serve` has --data-dir, give it to `doctor` too");
                problems.push(HealthFinding::new(Symptom::DataLost, Some(node), text));
            }
            Err(error) => problems.push(HealthFinding::new(symptom_of(&error), Some(node), error)),
        }
        if let Err(error) = Credentials::load(&config.folder) {
            problems.push(HealthFinding::new(Symptom::CertificateUnusable, Some(node), error));
        }
        problems
    }
}

fn symptom_of(error: &StartError) -> Symptom {
    // A missing directory starts no rejoin by itself, but its remedies are those of lost data.
    if error.is_lost_data() || matches!(error, StartError::Lock(LockError::NoDirectory { .. })) {
        Symptom::DataLost
    } else {
        Symptom::FilesUnusable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_an_error_decides_whether_data_is_lost() {
        let path = PathBuf::new;
        let missing = StartError::Lock(LockError::NoDirectory { path: path() });
        let damaged = StartError::Open(OpenError::MissingSegment { path: path() });
        assert_eq!([&missing, &damaged].map(symptom_of), [Symptom::DataLost; 2]);
        let same_words = StartError::Types(damaged.to_string());
        assert_eq!(symptom_of(&same_words), Symptom::FilesUnusable);
    }
}
