//! What can be wrong with a node or a cluster. `status`, `doctor`, the probes, the displays and the
//! metrics all read these findings, and differ only in the [`Severity`] at which they fail.

use std::cmp::Reverse;
use std::fmt;

use paxos_core::NodeId;
use paxos_core::internal::printable;
use serde::{Deserialize, Serialize};

/// A problem, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Finding))]
pub struct HealthFinding {
    /// The kind of the problem.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub symptom: Symptom,
    /// What follows from it: `warning`, `fault`, `unreliable`, `unready` or `stuck`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub severity: Severity,
    /// The node that has it; `None`: the whole cluster.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    pub node: Option<NodeId>,
    /// The problem and its remedy, without control characters.
    pub text: String,
    /// How far a node that is behind has caught up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<CatchUpProgress>,
}

/// How far a node is with the present step of catching up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CatchUpProgress {
    /// The present step: `export`, `copy`, `import` or `log`.
    #[cfg_attr(feature = "openapi", schema(value_type = String, required = true))]
    pub step: CatchUpStep,
    /// The size of the snapshot, during its copy and its import.
    pub bytes: Option<u64>,
    /// How many of these bytes the step has handled.
    pub bytes_done: Option<u64>,
    /// The chosen slots that the node has not applied, in the step `log`.
    pub slots_left: Option<u64>,
    /// The estimate for this step; `None` at its start, and while the node does not gain.
    pub seconds_left: Option<u64>,
}

/// The steps of catching up, in their order. A short absence needs only the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CatchUpStep {
    /// A peer exports its database.
    Export,
    /// The node copies a snapshot or an export.
    Copy,
    /// The node creates a database from the export.
    Import,
    /// The node fetches and applies slots.
    #[default]
    Log,
    /// A step of a later release.
    #[serde(other)]
    Other,
}

/// What follows from a finding. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    /// `doctor` fails.
    Warning,
    /// `status --check` fails.
    Fault,
    /// The cluster cannot count on the node if another one fails.
    Unreliable,
    /// The node cannot serve: `/readyz` fails.
    Unready,
    /// A restart would help: `/livez` fails.
    Stuck,
}

/// The kind of a finding. Among equally severe ones, causes come before their effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Symptom {
    /// The node does not answer.
    Down,
    /// A peer refuses the node.
    Refused,
    /// The node has stopped serving, because histories have forked.
    Forked,
    /// A disk operation has lasted 10 s, or 30 s for a snapshot or the database.
    DiskHung,
    /// A disk operation has lasted 2 s, or 10 s for a snapshot or the database.
    DiskStalled,
    /// The log or the database has no space.
    DiskFull,
    /// The database, or the log of a witness, has too little space for more data.
    DiskShort,
    /// Writes to the log take over 50 ms on average.
    DiskSlow,
    /// The node has found its newest snapshot damaged.
    SnapshotDamaged,
    /// A call into the service does not return.
    Blocked,
    /// The node reaches neither a quorum nor a leader.
    CutOff,
    /// The node has no connection to a running member.
    LinkDown,
    /// The cluster could not elect a leader.
    NoElection,
    /// The cluster has no leader, or the node has known none for 10 s or since its start.
    NoLeader,
    /// The node has rejoined, and still lacks slots from before that.
    Rejoining,
    /// The replica is 10 s behind the leader, or has much to catch up after an absence.
    FarBehind,
    /// The replica is 2 s behind the leader, or has yet to catch up after an absence.
    Behind,
    /// The node has just started, and gives no vote until a lease has passed.
    Starting,
    /// The node has raised another alarm, such as replicas that differ.
    Alarm,
    /// The certificate of the node expires soon.
    Certificate,
    /// A change of the membership is not complete.
    Changing,
    /// The process that answers is a life that a rejoin has replaced.
    FormerLife,
    /// A command or a migration has run for 2 s, and still advances.
    LongCall,
    /// The replicated date differs from the clocks of the nodes by over 10 s.
    WrongDate,
    /// A continuous backup no longer reports.
    BackupGone,
    /// A continuous backup lacks commands that are over 10 s old.
    BackupLags,
    /// A continuous backup has a gap, or gets no new base.
    BackupFails,
    /// The clock of a continuous backup differs from those of the nodes.
    BackupClock,
    /// The cluster has dropped a command of the last 24 hours.
    CommandDropped,
    /// The replica may not run its next slot until it knows whether a command in it is dropped.
    AwaitsVerdict,
    /// A hook of the service keeps failing, or its deadline stays in the past.
    HookFails,
    /// The cluster is new, and refuses clients until all its listed peers vote.
    Forming,
    /// The node accepts a program that changes the results of earlier commands.
    DifferencesAllowed,
    /// A continuous backup runs an earlier release, so the cluster does not switch.
    BackupOutdated,
    /// The state of the replica provably differs from others, so it has stopped serving.
    ReplicaDiffers,
    /// Scheduled messages or effects are dead, suspended, paused, late or too many.
    PendingStuck,

    // Only `doctor` finds the following symptoms. No node sends them.
    /// The list of peers leads to more than one cluster.
    SeveralClusters,
    /// The node has another address than the membership says.
    Moved,
    /// The node has another address than the cluster file says.
    AddressOutdated,
    /// A certificate cannot be loaded or is rejected, or the nodes trust different authorities.
    CertificateUnusable,
    /// The cluster runs another service than this program.
    OtherService,
    /// The program of the node is older than that of another one.
    OldProgram,
    /// A clock differs from the others.
    WrongClock,
    /// Data of the node is certainly missing or damaged.
    DataLost,
    /// The node cannot use its files for another reason.
    FilesUnusable,
    /// The leader keeps changing.
    FrequentElections,
    /// Fixed timers can expire between two heartbeats.
    TightTimers,
    /// Leases expire about when they are renewed.
    ShortLease,
    /// The node loses packets to a peer.
    PacketLoss,
    /// Another node is much nearer to a quorum than the leader.
    FarLeader,
    /// The node has other settings than most nodes.
    SettingsDiffer,

    /// A symptom of a later release.
    #[serde(other)]
    Other,
}

impl HealthFinding {
    /// A finding with the usual severity of its symptom.
    pub fn new(symptom: Symptom, node: Option<NodeId>, text: impl fmt::Display) -> Self {
        let text = printable(text);
        HealthFinding { symptom, severity: symptom.severity(), node, text, progress: None }
    }

    /// Whether the node serves no calls because of its service: a call into it does not return, a
    /// hook ends each attempt at a slot, or its state differs. A repeat at this node does not help.
    #[doc(hidden)]
    pub fn is_stuck_service(&self) -> bool {
        matches!(self.symptom, Symptom::Blocked | Symptom::HookFails | Symptom::ReplicaDiffers)
            && self.severity >= Severity::Unready
    }

    /// Puts the most severe findings first.
    pub(crate) fn sort(findings: &mut [Self]) {
        findings.sort_by_key(|finding| (Reverse(finding.severity), finding.symptom, finding.node));
    }
}

impl fmt::Display for HealthFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = &self.text;
        let Some(NodeId(node)) = self.node else { return f.write_str(text) };
        match (self.symptom, text.strip_prefix("it ")) {
            (Symptom::Refused | Symptom::Forked, _) => f.write_str(text),
            (Symptom::CutOff, _) => write!(f, "node {node} is cut off: {text}"),
            (_, Some(rest)) => write!(f, "node {node} {rest}"),
            (_, None) => write!(f, "node {node}: {text}"),
        }
    }
}

impl std::error::Error for HealthFinding {}

impl Symptom {
    /// The symptoms that a node can find alone.
    #[doc(hidden)]
    pub const OF_NODE: &[Symptom] = &[
        Self::Forked,
        Self::DiskHung,
        Self::DiskStalled,
        Self::DiskFull,
        Self::DiskShort,
        Self::DiskSlow,
        Self::SnapshotDamaged,
        Self::Blocked,
        Self::CutOff,
        Self::NoLeader,
        Self::Rejoining,
        Self::FarBehind,
        Self::Behind,
        Self::Starting,
        Self::Alarm,
        Self::Certificate,
        Self::LongCall,
        Self::WrongDate,
        Self::AwaitsVerdict,
        Self::HookFails,
        Self::Forming,
        Self::DifferencesAllowed,
        Self::ReplicaDiffers,
    ];

    fn severity(self) -> Severity {
        use Symptom::*;
        match self {
            DiskSlow | SnapshotDamaged | Certificate | WrongDate | BackupGone | BackupLags
            | BackupFails | BackupClock | CommandDropped | DifferencesAllowed | BackupOutdated
            | PendingStuck => Severity::Warning,
            SeveralClusters | Moved | AddressOutdated | CertificateUnusable | OtherService
            | OldProgram | WrongClock | DataLost | FilesUnusable | FrequentElections
            | TightTimers | ShortLease | PacketLoss | FarLeader | SettingsDiffer => {
                Severity::Warning
            }
            Refused | DiskShort | LinkDown | NoElection | Alarm | Changing | LongCall
            | HookFails | Other => Severity::Fault,
            DiskStalled | DiskFull | Behind | Starting => Severity::Unreliable,
            Down | Forked | DiskHung | CutOff | NoLeader | Rejoining | FarBehind | FormerLife
            | AwaitsVerdict | Forming | ReplicaDiffers => Severity::Unready,
            Blocked => Severity::Stuck,
        }
    }
}

/// Its name in JSON and in metrics.
impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
