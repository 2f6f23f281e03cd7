//! The settings of one node that its cluster file does not have.

use std::path::Path;
use std::time::Duration;

use paxos_core::internal::{format_duration, parse_duration};
use paxos_core::{CampaignOrder, DetectorChoice, ElectionPolicy};
use paxos_net::CongestionControl;
use paxos_net::internal::TransportOptions;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::config::public_url::{PublicUrl, WebOrigin};
use crate::config::start_error::StartError;

/// The settings of one node. They come from the optional file `settings.toml` in its folder, from
/// `PAXOS_SETTINGS`, and from [`NodeBuilder::settings`](crate::NodeBuilder::settings).
///
/// Every new setting is a field of this type. The cluster file cannot grow: programs of earlier
/// releases share it, and they refuse unknown keys.
///
/// ```
/// let mut settings = paxos_actors::config::NodeSettings::default();
/// settings.hold_upgrade = true;
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The node does not agree to a higher version of the framework or the service. So all nodes
    /// can run a new release and still go back. Default: false.
    pub hold_upgrade: bool,
    /// See [`NodeBuilder::rejoin`](crate::NodeBuilder::rejoin). Default: false, but true for a node
    /// with a list of peers.
    pub rejoin: Option<bool>,
    /// Whether the node leads if its role allows it. Default: it does, unless it had
    /// `leads = false` in the cluster file of release 24bdc03 when its data was migrated.
    pub leads: Option<bool>,
    /// If one slot or query keeps the state machine busy for this long, the node transfers its
    /// leadership, raises an alarm and fails its probes. At least 100 ms. Default: 5 s.
    #[serde(deserialize_with = "blocked_after", serialize_with = "print_duration")]
    pub blocked_after: Option<Duration>,
    /// The node agrees to no drop. A command at which every replica fails then stops the cluster
    /// until the program is corrected. Default: false.
    pub never_drop: bool,
    /// The node starts although its program reaches other results for the commands in its log than
    /// they first had. Acknowledged results can change then. It also serves although its state
    /// differs from those of other replicas. Default: false.
    pub allow_differences: bool,
    /// See [`NodeBuilder::restart_after_panics`](crate::NodeBuilder::restart_after_panics).
    /// Default: false, but true for a node with a list of peers.
    pub restart_after_panics: Option<bool>,
    /// The node starts although its data directory is on tmpfs or ramfs, which a reboot empties.
    /// For tests. Default: false.
    pub allow_volatile_data: bool,
    /// Among the nodes that work, one with the highest number leads. Default: 0.
    #[serde(deserialize_with = "priority")]
    pub priority: u8,
    /// Whether the timers follow the measured round trips. Default: they do.
    pub timers: TimerMode,
    /// The failure detector. Default: that of the policy in the cluster file, or of the program.
    pub detector: Option<DetectorChoice>,
    /// The order of campaigns. Default: that of the policy in the cluster file.
    pub campaigns: Option<CampaignOrder>,
    /// How the connections of the node find their rate. Default: `tolerant-cubic`.
    pub congestion_control: CongestionControl,
    /// The size of each buffer of the node's socket, from 64 KiB to 1 GiB. The system may allow
    /// less. Default: 2 MiB.
    #[serde(deserialize_with = "socket_buffer_bytes")]
    pub socket_buffer_bytes: Option<usize>,
    /// The URL at which a proxy offers the HTTP server of this node. It can have a path.
    pub http_public_url: Option<PublicUrl>,
    /// Pages of these origins may call the HTTP server (CORS). Default: none.
    pub http_allowed_origins: Vec<WebOrigin>,
    /// Whether all callers on a loopback address need the token, or none. By default, the user that
    /// runs the node needs none, unless the node has a token or `http_public_url`.
    pub http_requires_token: Option<bool>,
    /// A database commits after this many bytes of values. Default: 1 MiB.
    pub commit_bytes: Option<u64>,
    /// The node keeps this many bytes of trimmed log on disk for peers that catch up, if the disk
    /// has room. Default: half the size of the state, and all that a running transfer needs.
    pub catch_up_bytes: Option<u64>,
    /// About this many bytes of the newest votes and values stay in memory. The node reads older
    /// ones from its log. Default: 32 MiB.
    pub log_memory_bytes: Option<usize>,
}

/// How a node determines the timers that wait for the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TimerMode {
    /// The configured values are floors, and slow links raise them.
    #[default]
    Adaptive,
    /// The configured values apply on every network. As leader, the node keeps the lease as it is.
    Fixed,
}

impl NodeSettings {
    /// The name of the file in the folder of a node.
    pub const FILE: &'static str = "settings.toml";

    /// Checks that only one detector is named. `has_own`: the program brings one.
    pub(crate) fn check_detector(
        &self,
        policy: ElectionPolicy,
        has_own: bool,
        folder: &Path,
    ) -> Result<(), StartError> {
        let Some(detector) = self.detector else { return Ok(()) };
        let conflict = match detector {
            _ if policy == ElectionPolicy::External => "the cluster file has policy = \"external\"",
            DetectorChoice::Own if !has_own => "this program brings no detector",
            DetectorChoice::Own => return Ok(()),
            _ if has_own => "this program brings its own detector",
            _ => return Ok(()),
        };
        let reason = format!("it has detector = \"{detector}\", but {conflict}: remove that line");
        Err(StartError::Settings { path: folder.join(Self::FILE), reason })
    }

    pub(crate) fn transport(&self) -> TransportOptions {
        let mut options = TransportOptions::default();
        options.congestion_control = self.congestion_control;
        if let Some(bytes) = self.socket_buffer_bytes {
            options.socket_buffer_bytes = bytes;
        }
        options
    }
}

fn blocked_after<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let duration = parse_duration(&String::deserialize(from)?).map_err(D::Error::custom)?;
    if duration < Duration::from_millis(100) {
        return Err(D::Error::custom("blocked_after must be at least 100ms"));
    }
    Ok(Some(duration))
}

fn priority<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
    u8::deserialize(from).map_err(|_| D::Error::custom("priority must be a number from 0 to 255"))
}

fn socket_buffer_bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<usize>, D::Error> {
    match usize::deserialize(from) {
        Ok(bytes) if (64 << 10..=1 << 30).contains(&bytes) => Ok(Some(bytes)),
        _ => Err(D::Error::custom("socket_buffer_bytes must be a number from 65536 to 1073741824")),
    }
}

fn print_duration<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    duration.map(format_duration).serialize(to)
}
