//! What a node reports about itself. These types travel as JSON, so they can gain a field with
//! `#[serde(default)]` at any time.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use paxos_core::internal::{CommandPlace, Life, Measurements};
use paxos_core::{
    ElectionOptions, FrameworkVersion, KeyUsage, MemberRole, NodeId, RoleKind, Slot, Status, Time,
};
use serde::{Deserialize, Serialize};

use crate::pki::credentials::CertificateReport;
use crate::pki::validity::Validity;
use crate::wire::backup::BackupCondition;
use crate::wire::discovery::PeerDetails;
use crate::wire::drops::DroppedCommands;
use crate::wire::finding::HealthFinding;
use crate::wire::pending::PendingStatus;
use crate::wire::protocol::reports::LinkReport;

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
    /// The timeout of the link to the sender.
    pub timeout: Duration,
}

/// What a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node.
    #[serde(skip)]
    pub node: NodeId,
    /// Its address in the membership.
    #[serde(skip)]
    pub address: String,
    /// Its role in the newest membership that it knows; `None`: not a member.
    #[serde(skip)]
    pub role: Option<MemberRole>,
    /// The roles that its process hosts.
    #[serde(skip)]
    pub hosts: Vec<RoleKind>,
    /// The status that its roles report.
    #[serde(skip)]
    pub status: Status,
    /// The first slot that its state machine has not applied.
    #[serde(skip)]
    pub next: Slot,
    /// Its links to the other nodes.
    #[serde(skip)]
    pub links: BTreeMap<NodeId, LinkReport>,
    /// Its certificate.
    #[serde(skip)]
    pub certificate: CertificateReport,
    /// The highest version of the service that its program supports.
    #[serde(skip)]
    pub service_version: u32,
    /// The time of its clock, in milliseconds since 1970.
    #[serde(skip)]
    pub clock_ms: u64,
    /// The average time of the writes to its log within the last minute, in microseconds.
    #[serde(skip)]
    pub write_us: u64,
    /// Whether it is creating a snapshot.
    #[serde(skip)]
    pub creating_snapshot: bool,
    /// The URL of its HTTP server, if it has one.
    #[serde(skip)]
    pub http: Option<String>,
    /// Its versions.
    pub versions: Versions,
    /// The fields that the status of the cluster shows unchanged.
    #[serde(flatten)]
    pub facts: NodeFacts,
    /// The peers that refused its last attempt to connect, with their reasons.
    pub refused_by: BTreeMap<NodeId, String>,
    /// The alarms about its replica, as text.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// The replicas that provably differ from others, as far as it knows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differing: Vec<NodeId>,
    /// Whether another state has prevailed over its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outvoted: bool,
    /// Its view of the network.
    #[serde(default, with = "null_if_default")]
    pub network: NetworkDetails,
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
    /// The peers that it refused at their last attempt to connect, with its reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refuses: BTreeMap<NodeId, String>,
    /// Its own life.
    #[serde(default)]
    pub life: Life,
    /// The lives of the members that have rejoined, in the newest membership that it knows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lives: BTreeMap<NodeId, Life>,
    /// The time in which it expects a slot to be chosen, and then reported in a heartbeat. Use it
    /// for time limits, never for safety.
    #[serde(default)]
    pub pace: Duration,
    /// The continuous backups that it knows, by their numbers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backups: BTreeMap<u64, BackupCondition>,
    /// The dropped commands in its applied slots.
    #[serde(default, skip_serializing_if = "DroppedCommands::is_empty")]
    pub drops: DroppedCommands,
    /// The command in which it has failed, while it waits for the verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_command: Option<CommandPlace>,
    /// The time since it has last waited for a verdict; `None` if it has not done so in this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_hold: Option<Duration>,
    /// The time since its start.
    #[serde(default)]
    pub uptime: Duration,
    /// The validity of its certificate, followed by those of its authorities.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub validities: Vec<Validity>,
    /// `None` if it has started from a cluster file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub formation: Option<PeerDetails>,
}

/// What `status -o json` and `GET /v1/status` show as the node has reported it. A node that does
/// not answer gets the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeFacts {
    /// Whether its settings keep the cluster from switching to the version of its program.
    pub holds_upgrade: bool,
    /// The version of its program, as its author numbers it.
    pub program_version: Option<String>,
    /// The scheduled messages and the effects in its replica; `None` on a witness.
    pub pending: Option<PendingStatus>,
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

impl NodeStatus {
    /// Says when the certificate of the node or one of its authorities expires, if it is near its
    /// end.
    pub fn certificate_warning(&self, now: SystemTime) -> Option<String> {
        Validity::most_urgent(&self.validities, now).map(|(_, text)| text)
    }
}

/// The protocol has `null` for a network that is not measured.
mod null_if_default {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::NetworkDetails;

    pub(super) fn serialize<S: Serializer>(
        network: &NetworkDetails,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        (*network != NetworkDetails::default()).then_some(network).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<NetworkDetails, D::Error> {
        Option::deserialize(from).map(Option::unwrap_or_default)
    }
}

/// The versions of a program, or of a node that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = NodeVersions))]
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
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
    pub framework: FrameworkVersion,
    /// The version of the framework that the cluster requires, as far as the node knows.
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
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

impl Default for Versions {
    fn default() -> Self {
        Self::of_this_program(1)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Versions { program, protocol, data_format, service, .. } = self;
        write!(
            f,
            "framework {}, protocol {protocol}, data format {data_format}, \
             service version {service}",
            program.escape_debug()
        )
    }
}
