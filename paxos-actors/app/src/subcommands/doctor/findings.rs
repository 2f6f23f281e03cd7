//! How `doctor` prints a finding, and the findings that the answers of the nodes show.

use std::collections::BTreeMap;
use std::fmt;

use paxos_core::{Membership, NodeId};
use paxos_net::{ClientError, HealthFinding, NodeStatus, PeerList, Symptom};
use serde::Serialize;

/// Clocks may differ by this many milliseconds.
const CLOCK_DIFFERENCE_MAX: i64 = 1000;

/// What a finding concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Check {
    Address,
    Backup,
    Certificate,
    Clock,
    Data,
    Disk,
    Elections,
    Lease,
    Loss,
    Network,
    Placement,
    Quorum,
    Service,
    Settings,
    Timers,
    Version,
}

/// A finding as `doctor` prints it.
#[derive(Serialize)]
pub(super) struct FindingLine<'a> {
    check: Check,
    /// `None`: this machine or the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<NodeId>,
    text: &'a str,
}

/// The answer of a node, and the time of this machine before and after it.
pub(super) struct Answer {
    pub asked_ms: u64,
    pub answered_ms: u64,
    pub report: Result<NodeStatus, ClientError>,
}

impl<'a> FindingLine<'a> {
    pub(super) fn new(finding: &'a HealthFinding) -> Self {
        FindingLine { check: Check::of(finding.symptom), node: finding.node, text: &finding.text }
    }
}

impl fmt::Display for FindingLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(NodeId(node)) => write!(f, "node {node}: {}", self.text),
            None => f.write_str(self.text),
        }
    }
}

impl Check {
    fn of(symptom: Symptom) -> Self {
        use Symptom::*;
        match symptom {
            SeveralClusters | Moved => Check::Address,
            BackupGone | BackupOutdated | BackupLags | BackupFails => Check::Backup,
            Certificate | CertificateUnusable => Check::Certificate,
            WrongDate | BackupClock | WrongClock => Check::Clock,
            Forked | ReplicaDiffers | Blocked | LongCall | Alarm | DataLost | FilesUnusable => {
                Check::Data
            }
            DiskHung | DiskStalled | DiskFull | DiskShort | DiskSlow | SnapshotDamaged => {
                Check::Disk
            }
            FrequentElections => Check::Elections,
            Starting | ShortLease => Check::Lease,
            PacketLoss => Check::Loss,
            Down | Refused | LinkDown | AddressOutdated => Check::Network,
            FarLeader => Check::Placement,
            CommandDropped | PendingStuck | AwaitsVerdict | HookFails | OtherService
            | DifferencesAllowed => Check::Service,
            SettingsDiffer => Check::Settings,
            TightTimers => Check::Timers,
            OldProgram => Check::Version,
            _ => Check::Quorum,
        }
    }
}

impl Answer {
    /// The address at which another node answers this one.
    pub(super) fn address_of(&self, node: NodeId) -> Option<&str> {
        self.report.as_ref().ok()?.links.get(&node)?.address.as_deref()
    }

    /// How many milliseconds the clock of the node is ahead of this machine. The answer took some
    /// time, so small differences count as 0.
    fn clock_ahead_ms(&self, report: &NodeStatus) -> i64 {
        let clock = report.clock_ms;
        clock as i64 - clock.clamp(self.asked_ms, self.answered_ms) as i64
    }
}

/// Whether the remedy can be another cluster file, other settings or other certificates.
pub(super) fn is_about_configuration(finding: &HealthFinding) -> bool {
    use Symptom::*;
    matches!(
        finding.symptom,
        Certificate
            | CertificateUnusable
            | Refused
            | AddressOutdated
            | OtherService
            | NoElection
            | FrequentElections
            | TightTimers
            | PacketLoss
            | FarLeader
            | SettingsDiffer
    )
}

/// The problems that the answers show. `membership` is the newest one, if a node has sent it.
pub(super) fn problems_of_cluster(
    answers: &BTreeMap<NodeId, Answer>,
    membership: Option<&Membership>,
) -> Vec<HealthFinding> {
    let answered = || answers.values().filter_map(|answer| answer.report.as_ref().ok());
    let mut problems = wrong_clocks(answers);
    problems.extend(old_programs(answered()));
    problems.extend(different_trust(answered()));
    problems.extend(answered().filter_map(|report| moved(report, membership?)));
    problems
}

/// Compares the clocks of the nodes and of this machine with the one in the middle.
fn wrong_clocks(answers: &BTreeMap<NodeId, Answer>) -> Vec<HealthFinding> {
    let mut clocks = vec![(None, 0)];
    for (node, answer) in answers {
        if let Ok(report) = &answer.report {
            clocks.push((Some(*node), answer.clock_ahead_ms(report)));
        }
    }
    clocks.sort_by_key(|(_, ahead)| *ahead);
    let middle = clocks[(clocks.len() - 1) / 2].1;
    let is_wrong = |(_, ahead): &(_, i64)| (ahead - middle).abs() > CLOCK_DIFFERENCE_MAX;
    let only_two = clocks.len() == 2;
    let problem = |(node, ahead): (Option<NodeId>, i64)| {
        let seconds = ((ahead - middle).abs() + 500) / 1000;
        let text = match (only_two, node) {
            (true, _) => format!("the clocks of the node and this machine differ by {seconds} s"),
            (false, Some(_)) if ahead > middle => format!("its clock is {seconds} s ahead"),
            (false, Some(_)) => format!("its clock is {seconds} s behind"),
            (false, None) => format!("the clock of this machine is wrong by {seconds} s"),
        };
        HealthFinding::new(
            Symptom::WrongClock,
            node,
            format!("{text}: synchronize it, for example by NTP"),
        )
    };
    clocks.into_iter().filter(is_wrong).map(problem).collect()
}

/// The programs that support only an older version of the service than others.
fn old_programs<'a>(reports: impl Iterator<Item = &'a NodeStatus>) -> Vec<HealthFinding> {
    let versions: Vec<_> = reports.map(|report| (report.service_version, report.node)).collect();
    let Some((newest, newest_node)) = versions.iter().max().copied() else { return Vec::new() };
    let old = versions.into_iter().filter(|(version, _)| *version < newest);
    let problem = |(version, node)| {
        let text = format!(
            "its program supports version {version} of the service, and that of node {} version \
             {newest}: upgrade it",
            newest_node.0
        );
        HealthFinding::new(Symptom::OldProgram, Some(node), text)
    };
    old.map(problem).collect()
}

/// The problem that some nodes have an old `ca.pem`, and may accept revoked certificates.
fn different_trust<'a>(reports: impl Iterator<Item = &'a NodeStatus>) -> Option<HealthFinding> {
    let mut nodes = BTreeMap::<_, Vec<String>>::new();
    for report in reports {
        nodes.entry(&report.certificate.trust).or_default().push(report.node.0.to_string());
    }
    let groups: Vec<_> = nodes.values().map(|nodes| nodes.join(", ")).collect();
    let text = format!(
        "these nodes have different files ca.pem: {}; copy the newest one to all",
        groups.join(" and ")
    );
    (groups.len() > 1).then(|| HealthFinding::new(Symptom::CertificateUnusable, None, text))
}

fn moved(report: &NodeStatus, membership: &Membership) -> Option<HealthFinding> {
    let node = report.node.0;
    let now = &report.address;
    let before = &membership.members.get(&report.node)?.address;
    let text = format!(
        "it has moved from {before} to {now}: run `members move {node} {now}`, so that all nodes \
         and clients store it"
    );
    (!PeerList::is_same(before, now))
        .then(|| HealthFinding::new(Symptom::Moved, Some(report.node), text))
}
