//! The problems that the answers of the nodes show.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use paxos_core::encoding::marks::printable;
use paxos_core::{Membership, NodeId, RoleKind};
use paxos_net::client::ClientError;
use paxos_net::protocol::{NodeReport, Unavailable};
use serde::Serialize;

use crate::subcommands::status::alarm_count;

/// Clocks may differ by this many milliseconds.
const CLOCK_DIFFERENCE_MAX: i64 = 1000;

/// A disk is slow if a write to the log takes longer on average, in microseconds.
const WRITE_US_MAX: u64 = 50_000;

/// What a problem concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Check {
    Address,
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
    pub report: Result<NodeReport, ClientError>,
}

impl Problem {
    pub(super) fn new(check: Check, node: Option<NodeId>, text: impl fmt::Display) -> Self {
        Problem { check, node: node.map(|node| node.0), text: printable(text) }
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
    fn clock_ahead_ms(&self, report: &NodeReport) -> i64 {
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
    let mut problems = Vec::from_iter(missing_quorum(answered(), membership));
    problems.extend(membership.and_then(|membership| no_candidate(answers, membership)));
    problems.extend(wrong_clocks(answers));
    problems.extend(old_programs(answered()));
    problems.extend(different_trust(answered()));
    for report in answered() {
        problems.extend(problems_of_node(report, membership));
        for (peer, link) in &report.links {
            // A node that does not answer this machine either is reported elsewhere.
            if !link.up && answers.get(peer).is_some_and(|answer| answer.report.is_ok()) {
                let error = link.last_error.clone();
                let text = error.unwrap_or_else(|| format!("no connection to node {}", peer.0));
                problems.push(Problem::new(Check::Network, Some(report.node), text));
            }
        }
    }
    problems
}

/// The problem that no answering node reaches a quorum.
fn missing_quorum<'a>(
    reports: impl Iterator<Item = &'a NodeReport>,
    membership: Option<&Membership>,
) -> Option<Problem> {
    let status = reports.map(|report| &report.status).max_by_key(|it| it.reached_weight)?;
    let reach = Unavailable::of(status);
    if reach.reached < reach.needed {
        return Some(Problem::new(Check::Quorum, None, reach));
    }
    let phase1 = membership?.quorums.phase1();
    let text = format!(
        "the leader works, but no other could be elected: that needs {phase1} votes, and the nodes \
         reach {}. Start the missing nodes",
        reach.reached
    );
    let lacks_phase1 = status.leader.is_some() && reach.reached < phase1;
    lacks_phase1.then(|| Problem::new(Check::Quorum, None, text))
}

/// The problem that the settings keep every voter and learner from leading.
fn no_candidate(answers: &BTreeMap<NodeId, Answer>, membership: &Membership) -> Option<Problem> {
    let cannot_lead = |node| {
        let report = answers.get(&node).and_then(|answer| answer.report.as_ref().ok());
        report.is_some_and(|report| !report.hosts.contains(&RoleKind::Proposer))
    };
    let text = "no node can lead: set `leads = true` in settings.toml of a voter, and restart it";
    membership.candidates().all(cannot_lead).then(|| Problem::new(Check::Quorum, None, text))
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
fn old_programs<'a>(reports: impl Iterator<Item = &'a NodeReport>) -> Vec<Problem> {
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
fn different_trust<'a>(reports: impl Iterator<Item = &'a NodeReport>) -> Option<Problem> {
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

fn problems_of_node(report: &NodeReport, membership: Option<&Membership>) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |check, text| problems.push(Problem::new(check, Some(report.node), text));
    if let Some(warning) = report.certificate.warning(SystemTime::now()) {
        let advice = "run `certs renew`, or replace its authority if `certs show` names that";
        add(Check::Certificate, format!("its certificate {warning}: {advice}"));
    }
    if report.write_us > WRITE_US_MAX {
        let ms = report.write_us / 1000;
        let text = format!(
            "writes to its disk take {ms} ms on average, and every command waits for them: use a \
             faster disk, or find what else uses it"
        );
        add(Check::Disk, text);
    }
    if report.status.alarms > 0 {
        let text = format!("it has raised {}: see its log", alarm_count(report.status.alarms));
        add(Check::Data, text);
    }
    let member = membership.and_then(|membership| membership.members.get(&report.node));
    if let Some(member) = member.filter(|member| member.address != report.address) {
        let now = &report.address;
        let before = &member.address;
        let node = report.node.0;
        let text = format!(
            "it has moved from {before} to {now}: run `members move {node} {now}`, so that \
             all nodes and clients store it"
        );
        add(Check::Address, text);
    }
    problems
}
