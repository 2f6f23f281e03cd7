//! What a node reports in [JSON frames](crate::wire::call_frames). These types can gain a field with
//! `#[serde(default)]` at any time.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use paxos_core::internal::CommandPlace;
use paxos_core::{
    ElectionOptions, FrameworkVersion, KeyUsage, Life, Measurements, NodeId, Slot, Time,
};
use serde::{Deserialize, Serialize};

use crate::pki::validity::Validity;
use crate::wire::backup::BackupCondition;
use crate::wire::discovery::PeerDetails;
use crate::wire::drops::DroppedCommands;
use crate::wire::finding::HealthFinding;
use crate::wire::protocol::reports::NodeReport;

/// Heartbeats that a node has received from its peers. A node records them only while a client asks
/// for them at least every 10 s, and keeps the last 4,096.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HeartbeatPage {
    /// When this recording began, by the clock of the node. The numbers start again with each one.
    pub since: Time,
    /// The number of the first heartbeat. It exceeds the requested one if some were dropped.
    pub first: u64,
    /// The heartbeats, in the order of their arrival.
    pub heartbeats: Vec<ReceivedHeartbeat>,
}

/// The arrival of a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReceivedHeartbeat {
    /// The sender.
    pub from: NodeId,
    /// The run of the sender.
    pub incarnation: u64,
    /// The number of the heartbeat in that run.
    pub sequence: u64,
    /// When it was sent, by the clock of the sender.
    pub sent: Time,
    /// When it arrived, by the clock of the receiver.
    pub received: Time,
    /// The shortest recent round trip to the sender.
    pub distance: Duration,
    /// The [timeout](paxos_core::LinkMeasurement::timeout) of the link to the sender.
    pub timeout: Duration,
}

/// What a node reports in addition to its [`NodeReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeDetails {
    /// Its versions.
    pub versions: Versions,
    /// Whether its settings keep the cluster from switching to the version of its program.
    pub holds_upgrade: bool,
    /// The peers that refused its last attempt to connect, with their reasons.
    pub refused_by: BTreeMap<NodeId, String>,
    /// The alarms about its replica, as text.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// Its view of the network; `None` if its program does not measure it.
    #[serde(default)]
    pub network: Option<Box<NetworkDetails>>,
    /// Its idempotency keys, up to a second ago; `None` on a witness. The limits in it reflect the
    /// slots below [`NetworkDetails::lease_next`].
    #[serde(default)]
    pub keys: Option<Box<KeyUsage>>,
    /// Its commands of the last second; `None` on a witness.
    #[serde(default)]
    pub commands: Option<CommandRate>,
    /// For how long it still gives no vote in an election, because it has just started and the
    /// cluster has a long lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elects_after: Option<Duration>,
    /// The findings that no other field shows. [`HealthFinding::of_node`] returns all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<HealthFinding>,
    /// The peers whose last attempt to connect it has refused, with its reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refuses: BTreeMap<NodeId, String>,
    /// Its own life; `None` before release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<Life>,
    /// The lives of the members that have rejoined, in the newest membership that it knows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lives: BTreeMap<NodeId, Life>,
    /// The time in which it expects a slot to be chosen, and then reported in a heartbeat; `None`
    /// before release 0.4.0. Use it for time limits, never for safety.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pace: Option<Duration>,
    /// The continuous backups that it knows, by their numbers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backups: BTreeMap<u64, BackupCondition>,
    /// The dropped commands in its applied slots.
    #[serde(default, skip_serializing_if = "DroppedCommands::is_empty")]
    pub drops: DroppedCommands,
    /// The command in which it has failed, while it waits for the verdict.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_command: Option<CommandPlace>,
    /// The time since it has last waited for a verdict; `None` if it has not done so in this run.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_hold: Option<Duration>,
    /// The time since its start; `None` before release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uptime: Option<Duration>,
    /// The validity of its certificate, followed by those of its authorities; empty before release
    /// 0.5.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub validities: Vec<Validity>,
    /// `None` if it has started from a cluster file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub formation: Option<PeerDetails>,
}

/// How many commands a node applies, and how long they take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CommandRate {
    /// Applied commands per second.
    pub per_second: u64,
    /// The mean time from the proposal of a batch until it was applied; `None` without proposals.
    pub latency: Option<Duration>,
}

/// The links of a node, and the settings that decide how it uses them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NetworkDetails {
    /// The newest measurements.
    pub links: Measurements,
    /// The section `[election]` of its cluster file.
    pub election: ElectionOptions,
    /// Whether its timers ignore the measurements.
    pub has_fixed_timers: bool,
    /// Nodes with a higher number are preferred as leaders.
    pub priority: u8,
    /// The length of leases; `None` on a witness.
    pub lease: Option<Duration>,
    /// Whether an operator has chosen that length.
    pub has_fixed_lease: bool,
    /// Both reflect at least the slots below this one.
    pub lease_next: Slot,
    /// Further settings that should be equal on all nodes: each key with its value as in TOML. The
    /// value is empty if a setting without a default is absent.
    pub settings: BTreeMap<String, String>,
}

impl NodeDetails {
    /// The details of a node that holds no upgrade, and that no peer refuses.
    pub fn new(versions: Versions) -> Self {
        NodeDetails {
            versions,
            holds_upgrade: false,
            refused_by: BTreeMap::new(),
            alarms: Vec::new(),
            network: None,
            keys: None,
            commands: None,
            elects_after: None,
            findings: Vec::new(),
            refuses: BTreeMap::new(),
            life: None,
            lives: BTreeMap::new(),
            pace: None,
            backups: BTreeMap::new(),
            drops: DroppedCommands::default(),
            held_command: None,
            since_hold: None,
            uptime: None,
            validities: Vec::new(),
            formation: None,
        }
    }

    /// Says when the certificate of the node or one of its authorities expires, if it is
    /// [near its end](Validity::warns_from_s). A node of an older release reports no lifetime, so
    /// its warnings begin 60 days before the end.
    pub fn certificate_warning(&self, report: &NodeReport, now: SystemTime) -> Option<String> {
        if self.validities.is_empty() {
            return report.certificate.warning(now);
        }
        Validity::most_urgent(&self.validities, now).map(|(_, text)| text)
    }
}

/// The versions of a program, or of a node that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Versions {
    /// The release of the framework's crates in the program.
    pub program: String,
    /// The highest network protocol that the program supports.
    pub protocol: u32,
    /// The format of the node's data directory.
    pub data_format: u32,
    /// The highest version of the service that the program supports.
    pub service: u32,
    /// The highest version of the framework that the program supports.
    pub framework: FrameworkVersion,
    /// The version of the framework that the cluster requires, as far as the node knows.
    pub cluster_framework: FrameworkVersion,
}

impl Versions {
    /// The versions of this program in a new cluster, with this version of its service.
    pub fn of_this_program(service: u32) -> Self {
        let framework = FrameworkVersion::LATEST;
        Versions {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: framework.protocol(),
            data_format: framework.data_format(),
            service,
            framework,
            cluster_framework: framework,
        }
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Versions { program, protocol, data_format, service, .. } = self;
        write!(
            f,
            "program {}, protocol {protocol}, data format {data_format}, service version {service}",
            program.escape_debug()
        )
    }
}
