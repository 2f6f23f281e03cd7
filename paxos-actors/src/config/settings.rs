//! The settings of one node that its cluster file does not have.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use paxos_core::parse_duration;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::config::start_error::StartError;

/// The maximum size of the file in bytes.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The settings of one node: the optional file `settings.toml` in its folder, or the argument of
/// [`NodeBuilder::settings`](crate::NodeBuilder::settings).
///
/// Every new setting is a field of this type. The cluster file cannot grow: programs of earlier
/// releases share it, and they refuse unknown keys.
///
/// ```
/// let mut settings = paxos_actors::NodeSettings::default();
/// settings.hold_upgrade = true;
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The node does not agree to a higher version of the framework. So all nodes can run a new
    /// release and still go back. Default: false.
    pub hold_upgrade: bool,
    /// Whether the node leads if its role allows it. Default: it does, unless it had
    /// `leads = false` in the cluster file of release 24bdc03 when its data was migrated.
    pub leads: Option<bool>,
    /// If one slot or query keeps the state machine busy for this long, the node transfers its
    /// leadership, raises an alarm and fails its probes. At least 100 ms. Default: 5 s.
    #[serde(deserialize_with = "blocked_after")]
    pub blocked_after: Option<Duration>,
}

impl NodeSettings {
    /// The name of the file in the folder of a node.
    pub const FILE: &'static str = "settings.toml";

    /// Reads the file in the folder of a node. Without the file, all settings have their defaults.
    ///
    /// # Errors
    /// [`StartError::Settings`].
    pub fn load(folder: &Path) -> Result<Self, StartError> {
        let path = folder.join(Self::FILE);
        let settings = match read(&path) {
            Ok(text) => toml::from_str(&text).map_err(|error| error.to_string()),
            // A broken link is an error: without its target, an upgrade would not be held.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                Ok(Self::default())
            }
            Err(error) => Err(error.to_string()),
        };
        settings.map_err(|reason| StartError::Settings { path, reason })
    }
}

fn blocked_after<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let duration = parse_duration(&String::deserialize(from)?).map_err(D::Error::custom)?;
    if duration < Duration::from_millis(100) {
        return Err(D::Error::custom("blocked_after must be at least 100ms"));
    }
    Ok(Some(duration))
}

fn read(path: &Path) -> io::Result<String> {
    let text = io::read_to_string(File::open(path)?.take(FILE_BYTES_MAX + 1))?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(text)
}
