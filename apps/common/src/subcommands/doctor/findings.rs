//! The problems that the answers of the nodes show.

use std::collections::BTreeMap;
use std::fmt;

use paxos_actors::internal::LOST_DATA_ADVICE;
use paxos_core::internal::printable;
use paxos_core::{Membership, NodeId};
use paxos_net::{ClientError, HealthFinding, NodeStatus, PeerList, Symptom};
use serde::Serialize;

/// Clocks may differ by this many milliseconds.
const CLOCK_DIFFERENCE_MAX: i64 = 1000;

/// What a problem concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Check {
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

/// A problem, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    check: Check,
    /// The node that has the problem; `None`: this machine or the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    text: String,
}

/// The answer of a node, and the time of this machine before and after it.
pub(super) struct Answer {
    pub asked_ms: u64,
    pub answered_ms: u64,
    pub report: Result<NodeStatus, ClientError>,
}

impl Problem {
    pub(super) fn new(check: Check, node: Option<NodeId>, text: impl fmt::Display) -> Self {
        Problem { check, node: node.map(|node| node.0), text: printable(text) }
    }

    /// The node, if the problem is that it has lost data.
    pub(super) fn lost_node(&self) -> Option<NodeId> {
        if self.text.contains(LOST_DATA_ADVICE) { self.node.map(NodeId) } else { None }
    }

    /// Replaces the general advice for a node that has lost data.
    pub(super) fn advise(&mut self, advice: &str) {
        self.text = self.text.replace(LOST_DATA_ADVICE, advice);
    }

    pub(super) fn add_sentence(&mut self, sentence: &str) {
        self.text = format!("{}. {sentence}", self.text);
    }

    /// Whether the remedy is another cluster file, other settings or other certificates.
    pub(super) fn is_about_configuration(&self) -> bool {
        self.check == Check::Certificate
            || ["cluster file", "settings.toml"].iter().any(|file| self.text.contains(file))
    }

    pub(super) fn is_about_data_of(&self, node: NodeId) -> bool {
        (self.check, self.node) == (Check::Data, Some(node.0))
    }
}

impl From<&HealthFinding> for Problem {
    fn from(finding: &HealthFinding) -> Self {
        use Symptom::*;
        let check = match finding.symptom {
            Down | Refused | LinkDown => Check::Network,
            Forked | Blocked | LongCall | Alarm => Check::Data,
            DiskHung | DiskStalled | DiskFull | DiskShort | DiskSlow | SnapshotDamaged => {
                Check::Disk
            }
            Certificate => Check::Certificate,
            WrongDate | BackupClock => Check::Clock,
            BackupGone | BackupLags | BackupFails => Check::Backup,
            CommandDropped | AwaitsVerdict | HookFails => Check::Service,
            Starting => Check::Lease,
            _ => Check::Quorum,
        };
        Problem::new(check, finding.node, &finding.text)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "node {node}: {}", self.text),
            None => f.write_str(&self.text),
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

/// The problems that the answers show. `membership` is the newest one, if a node has sent it.
pub(super) fn problems_of_cluster(
    answers: &BTreeMap<NodeId, Answer>,
    membership: Option<&Membership>,
) -> Vec<Problem> {
    let answered = || answers.values().filter_map(|answer| answer.report.as_ref().ok());
    let mut problems = wrong_clocks(answers);
    problems.extend(old_programs(answered()));
    problems.extend(different_trust(answered()));
    problems.extend(answered().filter_map(|report| moved(report, membership?)));
    problems
}

/// Compares the clocks of the nodes and of this machine with the one in the middle.
fn wrong_clocks(answers: &BTreeMap<NodeId, Answer>) -> Vec<Problem> {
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
        Problem::new(Check::Clock, node, format!("{text}: synchronize it, for example by NTP"))
    };
    clocks.into_iter().filter(is_wrong).map(problem).collect()
}

/// The programs that support only an older version of the service than others.
fn old_programs<'a>(reports: impl Iterator<Item = &'a NodeStatus>) -> Vec<Problem> {
    let versions: Vec<_> = reports.map(|report| (report.service_version, report.node)).collect();
    let Some((newest, newest_node)) = versions.iter().max().copied() else { return Vec::new() };
    let old = versions.into_iter().filter(|(version, _)| *version < newest);
    let problem = |(version, node)| {
        let text = format!(
            "its program supports version {version} of the service, and that of node {} version \
             {newest}: upgrade it",
            newest_node.0
        );
        Problem::new(Check::Version, Some(node), text)
    };
    old.map(problem).collect()
}

/// The problem that some nodes have an old `ca.pem`, and may accept revoked certificates.
fn different_trust<'a>(reports: impl Iterator<Item = &'a NodeStatus>) -> Option<Problem> {
    let mut nodes = BTreeMap::<_, Vec<String>>::new();
    for report in reports {
        nodes.entry(&report.certificate.trust).or_default().push(report.node.0.to_string());
    }
    let groups: Vec<_> = nodes.values().map(|nodes| nodes.join(", ")).collect();
    let text = format!(
        "these nodes have different files ca.pem: {}; copy the newest one to all",
        groups.join(" and ")
    );
    (groups.len() > 1).then(|| Problem::new(Check::Certificate, None, text))
}

fn moved(report: &NodeStatus, membership: &Membership) -> Option<Problem> {
    let node = report.node.0;
    let now = &report.address;
    let before = &membership.members.get(&report.node)?.address;
    let text = format!(
        "it has moved from {before} to {now}: run `members move {node} {now}`, so that all nodes \
         and clients store it"
    );
    (!PeerList::is_same(before, now)).then(|| Problem::new(Check::Address, Some(report.node), text))
}
