//! The variables that describe the node of a host, with a cluster file or with a list of peers.

use std::net::SocketAddr;
use std::path::PathBuf;

use paxos_net::{VariableError, Variables};

use crate::config::settings_layer::SettingsLayer;

/// The variables with a single setting, and their keys.
const FLAGS: [(&str, &str); 3] = [
    ("PAXOS_REJOIN", "rejoin"),
    ("PAXOS_NEVER_DROP", "never_drop"),
    ("PAXOS_RESTART_AFTER_PANICS", "restart_after_panics"),
];

/// What `serve` and an embedded node both obey. Flags and methods of the builder take precedence.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostVariables {
    pub(crate) data: Option<PathBuf>,
    pub(crate) bind: Option<SocketAddr>,
    pub(crate) http: Option<SocketAddr>,
    flags: Vec<(&'static str, bool)>,
}

impl HostVariables {
    pub(crate) fn read(variables: Variables<'_>) -> Result<Self, VariableError> {
        let address = |name| {
            let parsed = variables.text(name).map(|text| parse_local_address(&text));
            parsed.transpose().map_err(|why| VariableError::new(name, why))
        };
        let mut flags = Vec::new();
        for (name, key) in FLAGS {
            flags.extend(variables.flag(name)?.map(|value| (key, value)));
        }
        Ok(HostVariables {
            data: variables.text("PAXOS_DATA_DIR").map(PathBuf::from),
            bind: address("PAXOS_BIND")?,
            http: address("PAXOS_HTTP")?,
            flags,
        })
    }

    /// The settings in this text of `PAXOS_SETTINGS`, and over them those of single variables.
    pub(crate) fn settings_over(&self, text: &str) -> Result<SettingsLayer, VariableError> {
        let layer = SettingsLayer::parse(text);
        let mut layer = layer.map_err(|why| VariableError::new("PAXOS_SETTINGS", why))?;
        for (key, value) in &self.flags {
            layer.set_flag(key, *value);
        }
        Ok(layer)
    }
}

/// Parses an address to listen on. `localhost` is 127.0.0.1, which every client of this host tries.
///
/// # Errors
/// A description of valid addresses.
pub fn parse_local_address(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim().to_ascii_lowercase();
    let numeric = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    let address = numeric.unwrap_or(text).parse();
    address.map_err(|_| "write IP:PORT or localhost:PORT, such as 0.0.0.0:8401".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_the_only_name_of_a_local_address() {
        assert_eq!(parse_local_address("LocalHost:8401"), Ok(([127, 0, 0, 1], 8401).into()));
        assert!(parse_local_address("[::]:1").is_ok() && parse_local_address("db1:1").is_err());
    }
}
