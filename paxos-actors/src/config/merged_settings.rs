//! Merges all sources of settings into those with which a node runs.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::config::cluster_file::ClusterFile;
use crate::config::settings::NodeSettings;
use crate::config::settings_layer::{SettingsLayer, SharedSettings, fields_of};
use crate::config::start_error::StartError;

/// Every key that may differ between nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct MergedSettings {
    pub(crate) shared: SharedSettings,
    pub(crate) node: NodeSettings,
}

/// The sources of the settings of a node, from the lowest precedence to the highest.
/// `settings.toml` lies between `base` and `variables`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingsSources {
    /// The preset of a node with a list of peers, or the cluster file, which `init` has written
    /// from that preset.
    pub(crate) base: MergedSettings,
    /// `PAXOS_SETTINGS`, and then the variables with a single setting.
    pub(crate) variables: SettingsLayer,
    /// Flags and methods of the builder.
    pub(crate) program: SettingsLayer,
}

impl SettingsSources {
    /// The settings of a node with this folder. Each call reads `settings.toml` again.
    pub(crate) fn merge(&self, folder: &Path) -> Result<MergedSettings, StartError> {
        let mut changes = SettingsLayer::default();
        changes.set(&self.base.node);
        for layer in [&SettingsLayer::of_folder(folder)?, &self.variables, &self.program] {
            overlay(&mut changes.shared, &layer.shared);
            overlay(&mut changes.node, &layer.node);
        }
        let base = self.base.shared.clone();
        let changed = |key| changes.shared.get(key);
        let shared = SharedSettings {
            election: section(base.election, changed("election"))?,
            log: section(base.log, changed("log"))?,
            snapshots: section(base.snapshots, changed("snapshots"))?,
            gateway: section(base.gateway, changed("gateway"))?,
            limits: section(base.limits, changed("limits"))?,
            codec: changed("codec").cloned().map_or(Ok(base.codec), decode)?,
            founding: decode(changes.shared.clone().into())?,
        };
        if changed("election").is_some() {
            shared.election.check().map_err(conflict)?;
        }
        Ok(MergedSettings { shared, node: decode(changes.node.into())? })
    }
}

impl MergedSettings {
    /// The settings in a cluster file, and the defaults of all others.
    pub(crate) fn of_cluster_file(file: &ClusterFile) -> Self {
        let ClusterFile { codec, election, log, snapshots, gateway, limits, .. } = file.clone();
        let unset = SharedSettings::default();
        let shared = SharedSettings { codec, election, log, snapshots, gateway, limits, ..unset };
        MergedSettings { shared, node: NodeSettings::default() }
    }

    /// The same cluster and nodes, with these settings.
    pub(crate) fn applied_to(&self, file: ClusterFile) -> ClusterFile {
        let SharedSettings { codec, election, log, snapshots, gateway, limits, .. } =
            self.shared.clone();
        ClusterFile { codec, election, log, snapshots, gateway, limits, ..file }
    }

    pub(crate) fn rejoins(&self) -> bool {
        self.node.rejoin == Some(true)
    }

    pub(crate) fn restarts_after_panics(&self) -> bool {
        self.node.restart_after_panics == Some(true)
    }
}

fn overlay(base: &mut Map<String, Value>, changes: &Map<String, Value>) {
    for (key, change) in changes {
        match (base.get_mut(key), change) {
            (Some(Value::Object(inner)), Value::Object(changes)) => overlay(inner, changes),
            _ => drop(base.insert(key.clone(), change.clone())),
        }
    }
}

/// A section with these changes. Without any, it also keeps its options that have no key, which
/// only a program can set.
fn section<T: Serialize + DeserializeOwned>(
    base: T,
    changes: Option<&Value>,
) -> Result<T, StartError> {
    let Some(Value::Object(changes)) = changes else { return Ok(base) };
    let mut fields = fields_of(&base);
    overlay(&mut fields, changes);
    decode(fields.into())
}

fn decode<T: DeserializeOwned>(value: Value) -> Result<T, StartError> {
    serde_json::from_value(value).map_err(conflict)
}

fn conflict(why: impl ToString) -> StartError {
    StartError::MergedSettings(why.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use paxos_core::ElectionPolicy;

    use super::*;

    #[test]
    fn each_layer_overrides_the_lower_ones_and_keeps_their_other_keys() {
        let folder = tempfile::tempdir().unwrap();
        let mut sources = SettingsSources::default();
        let seen = |sources: &SettingsSources| {
            let merged = sources.merge(folder.path()).unwrap();
            (merged.rejoins(), merged.shared.snapshots.keep, merged.node.priority)
        };
        sources.base.node.rejoin = Some(true);
        sources.base.shared.snapshots.keep = 4;
        sources.base.shared.snapshots.every_bytes = 77;
        sources.base.shared.gateway.requests_max = 5;
        assert_eq!(seen(&sources), (true, 4, 0));

        let text = "\u{feff}rejoin = false\r\npriority = 1\r\n[snapshots]\r\nkeep = 5";
        fs::write(folder.path().join(NodeSettings::FILE), text).unwrap();
        assert_eq!(seen(&sources), (false, 5, 1));

        sources.variables = SettingsLayer::parse("{ rejoin = true, snapshots.keep = 6 }").unwrap();
        assert_eq!(seen(&sources), (true, 6, 1));

        sources.program.set(&NodeSettings { rejoin: Some(false), ..NodeSettings::default() });
        assert_eq!(seen(&sources), (false, 6, 1));
        let shared = sources.merge(folder.path()).unwrap().shared;
        assert_eq!((shared.snapshots.every_bytes, shared.gateway.requests_max), (77, 5));
    }

    #[test]
    fn every_setting_of_a_program_arrives() {
        let text = "hold_upgrade = true\nleads = false\nblocked_after = '1500ms'\n\
                    timers = 'fixed'\ndetector = 'chen'\ncampaigns = 'ranked'\n\
                    congestion_control = 'bbr'\nsocket_buffer_bytes = 65536\n\
                    http_public_url = 'https://example.org/store'\n\
                    http_allowed_origins = ['https://example.org:8']";
        let settings: NodeSettings = toml::from_str(text).unwrap();
        let mut sources = SettingsSources::default();
        sources.program.set(&settings);
        assert_eq!(sources.merge(tempfile::tempdir().unwrap().path()).unwrap().node, settings);
    }

    #[test]
    fn the_election_is_checked_after_the_merge() {
        let folder = tempfile::tempdir().unwrap();
        let variables = SettingsLayer::parse("lease = 'none'\nelection.phi.window = 5").unwrap();
        let mut sources = SettingsSources { variables, ..SettingsSources::default() };
        assert!(sources.merge(folder.path()).unwrap_err().to_string().contains("need policy"));
        sources.base.shared.election.policy = ElectionPolicy::Phi;
        let shared = sources.merge(folder.path()).unwrap().shared;
        assert_eq!((shared.election.phi.window, shared.founding.lease), (5, Some(Duration::ZERO)));
    }
}
