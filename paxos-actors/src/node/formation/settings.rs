//! Divides the text of `PAXOS_SETTINGS` between the parsers of the cluster file and of the node.

use std::path::Path;
use std::time::Duration;

use paxos_core::parse_duration;
use toml::{Table, Value};

use crate::config::cluster_file::{ClusterFile, ClusterFileError};
use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;

/// The keys that go to the cluster file.
const OF_CLUSTER_FILE: [&str; 6] = ["codec", "election", "log", "snapshots", "gateway", "limits"];

/// The maximum size of the text in bytes.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The parsed text.
#[derive(Clone, Debug, Default)]
pub struct PeerSettings {
    of_cluster_file: Table,
    of_node: Table,
    /// These three apply only to a new cluster.
    pub(super) lease: Option<Duration>,
    pub(super) phase1: Option<u64>,
    pub(super) phase2: Option<u64>,
}

impl PeerSettings {
    /// The text is a TOML document. Where a variable has only one line, it can be an inline table.
    ///
    /// # Errors
    /// What is wrong with it. Some values are checked only when they are applied.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("it has more than {TEXT_BYTES_MAX} bytes"));
        }
        let table = if text.starts_with('{') {
            text.parse::<Value>().and_then(Value::try_into)
        } else {
            text.parse::<Table>()
        };
        let mut table: Table = table.map_err(|error| {
            format!(
                "{}. Write TOML, such as {{ priority = 1, snapshots.keep = 3 }}",
                describe(error)
            )
        })?;
        let lease = match table.remove("lease") {
            Some(Value::String(text)) if text == "none" => Some(Duration::ZERO),
            Some(Value::String(text)) => {
                Some(parse_duration(&text).map_err(|error| format!("lease: {error}"))?)
            }
            Some(_) => return Err("lease must be a text, such as \"500ms\" or \"none\"".to_owned()),
            None => None,
        };
        let mut votes = |key| {
            let votes = table.remove(key).map(Value::try_into::<u64>).transpose();
            votes.map_err(|_| format!("{key} must be a number of votes"))
        };
        let phase1 = votes("phase1")?;
        let phase2 = votes("phase2")?;
        let (of_cluster_file, of_node): (Table, Table) =
            table.into_iter().partition(|(key, _)| OF_CLUSTER_FILE.contains(&key.as_str()));
        for (key, value) in &of_node {
            let alone = Table::from_iter([(key.clone(), value.clone())]);
            alone.try_into::<NodeSettings>().map_err(|error| match describe(error) {
                why if why.starts_with("unknown field") => {
                    format!("{why}, or {}, lease, phase1, phase2", OF_CLUSTER_FILE.join(", "))
                }
                why => format!("{key}: {why}"),
            })?;
        }
        Ok(PeerSettings { of_cluster_file, of_node, lease, phase1, phase2 })
    }

    /// A cluster file with these settings in the place of its own.
    pub(super) fn apply_to(&self, file: &ClusterFile) -> Result<ClusterFile, String> {
        let mut table: Table = file.to_toml().parse().map_err(describe)?;
        merge(&mut table, &self.of_cluster_file);
        ClusterFile::parse(&table.to_string(), "").map_err(|error| match error {
            // The line would be that of the merged text.
            ClusterFileError::Invalid { what, .. } => what,
            error => error.to_string(),
        })
    }

    /// The settings of a node with this folder. The text takes precedence over `settings.toml`, and
    /// that over the defaults: such a node rejoins, and restarts after panics.
    pub(super) fn of_node(&self, folder: &Path) -> Result<NodeSettings, StartError> {
        let defaults = ["rejoin", "restart_after_panics"].map(|key| (key.to_owned(), true.into()));
        let mut table = Table::from_iter(defaults);
        // Only this parser names the line of an error.
        NodeSettings::load(folder)?;
        merge(&mut table, &NodeSettings::load_as(folder)?);
        merge(&mut table, &self.of_node);
        let path = folder.join(NodeSettings::FILE);
        table.try_into().map_err(|error| StartError::Settings { path, reason: describe(error) })
    }
}

fn merge(base: &mut Table, changes: &Table) {
    for (key, change) in changes {
        match (base.get_mut(key), change) {
            (Some(Value::Table(inner)), Value::Table(changes)) => merge(inner, changes),
            _ => drop(base.insert(key.clone(), change.clone())),
        }
    }
}

fn describe(error: toml::de::Error) -> String {
    error.message().trim().replace('\n', ", ")
}

#[cfg(test)]
mod tests {
    use paxos_core::{ClusterId, ElectionPolicy, NodeId};

    use super::*;

    fn applied(text: &str) -> Result<ClusterFile, String> {
        let file = ClusterFile::new(ClusterId(1), "sum", [(NodeId(1), "h1:1".to_owned())].into());
        PeerSettings::parse(text)?.apply_to(&file)
    }

    #[test]
    fn each_key_reaches_its_parser_from_a_document_or_one_line() {
        let folder = tempfile::tempdir().unwrap();
        let file = "priority = 1\nnever_drop = true\nrestart_after_panics = false";
        std::fs::write(folder.path().join(NodeSettings::FILE), file).unwrap();
        for text in [
            "priority = 2\r\nlease = 'none'\r\n[election]\r\npolicy = 'phi'",
            "{ priority = 2, lease = 'none', election.policy = 'phi' }",
        ] {
            let settings = PeerSettings::parse(text).unwrap();
            assert_eq!(settings.lease, Some(Duration::ZERO));
            assert_eq!(applied(text).unwrap().election.policy, ElectionPolicy::Phi);
            let node = settings.of_node(folder.path()).unwrap();
            assert_eq!(node.priority, 2);
            assert!(node.never_drop && node.rejoin && !node.restart_after_panics);
        }
    }

    #[test]
    fn unknown_keys_and_wrong_values_are_named() {
        for (text, part) in [
            ("priorty = 1", "priorty"),
            ("cluster = '00'", "cluster"),
            ("snapshots.kep = 1", "kep"),
            ("snapshots.keep = 0", "keep"),
            ("snapshot.keep = 1", "snapshots"),
            ("priority = 'high'", "priority"),
            ("priority=1,rejoin=false", "such as"),
            ("lease = 5", "lease"),
            ("phase2 = -1", "phase2"),
        ] {
            assert!(applied(text).unwrap_err().contains(part), "{text}");
        }
    }
}
