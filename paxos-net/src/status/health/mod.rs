//! The health of a cluster: its findings, and the failures that it survives.

pub(crate) mod backups;
mod node;
pub(crate) mod survival;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use paxos_core::internal::{MAX_LAG, Shortfall};
use paxos_core::{Membership, NodeId, RoleKind};

use super::cluster_status::{ClusterStatus, NodeState};
use crate::client::error::ClientError;
use crate::transport::dial::DialError;
use crate::wire::drops::{DroppedCommand, DroppedCommands};
use crate::wire::finding::{HealthFinding, Severity, Symptom};
use crate::wire::protocol::status::NodeStatus;
use crate::wire::protocol::{ChangeRecord, LinkReport, MembersReport, Unavailable};

/// A dropped command is a finding for this many milliseconds.
const DROP_REPORTED_MS: u64 = 24 * 3600 * 1000;

/// What the nodes of a cluster report, and what follows from it. See
/// [`Client::health`](crate::client::Client::health).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// All that `status -o json` shows.
    pub status: ClusterStatus,
    /// What is wrong, the most severe first.
    pub findings: Vec<HealthFinding>,
    /// The status of each node, or why there is none.
    pub reports: BTreeMap<NodeId, Result<NodeStatus, ClientError>>,
    /// The newest membership that one of them knows.
    pub members: Option<MembersReport>,
    /// The dropped commands, according to the node that knows most of them.
    pub drops: DroppedCommands,
    /// The leader changes that each node has recorded, oldest first.
    pub changes: BTreeMap<NodeId, Vec<ChangeRecord>>,
}

/// What one node has answered.
pub(super) struct NodeAnswers {
    pub(super) report: NodeStatus,
    pub(super) members: MembersReport,
}

pub(super) type AnswersByNode = BTreeMap<NodeId, Result<NodeAnswers, ClientError>>;

impl ClusterHealth {
    pub(super) fn new(
        answers: AnswersByNode,
        changes: BTreeMap<NodeId, Vec<ChangeRecord>>,
        addresses: &BTreeMap<NodeId, String>,
    ) -> Self {
        let members = newest_members(&answers).cloned();
        let mut health = ClusterHealth { members, changes, ..ClusterHealth::default() };
        for (node, answers) in answers {
            health.reports.insert(node, answers.map(|answers| answers.report));
        }
        health.status = ClusterStatus::new(&health.reports, addresses);
        health.status.service_version =
            health.members.as_ref().map(|members| members.membership.service_version);
        let nodes = health.reports.keys().filter(|node| !health.is_removed(**node));
        let of_nodes = nodes.flat_map(|node| health.findings_of(*node));
        health.findings = of_nodes.collect();
        health.findings.extend(health.findings_of_cluster());
        health.findings.extend(backups::findings(health.answered()));
        health.add_drops();
        health.add_pending();
        HealthFinding::sort(&mut health.findings);
        health.complete_status();
        health
    }

    /// Whether all findings are only warnings.
    pub fn is_healthy(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Warning)
    }

    /// The status of a node, if it has answered.
    pub fn report(&self, node: NodeId) -> Option<&NodeStatus> {
        self.reports.get(&node)?.as_ref().ok()
    }

    /// The status of each node that has answered.
    pub fn answered(&self) -> impl Iterator<Item = &NodeStatus> {
        self.reports.values().flatten()
    }

    /// The running peers that refuse a node, with their reasons.
    pub fn refusals(&self, node: NodeId) -> BTreeMap<NodeId, String> {
        let reason = |peer: &NodeStatus| match self.report(node) {
            Some(own) => own.refused_by.get(&peer.node).cloned(),
            None => peer.refuses.get(&node).cloned(),
        };
        self.answered().filter_map(|peer| Some((peer.node, reason(peer)?))).collect()
    }

    fn findings_of(&self, node: NodeId) -> Vec<HealthFinding> {
        let finding = |symptom, text| HealthFinding::new(symptom, Some(node), text);
        if self.is_former_life(node) {
            // Its other findings would only mislead.
            let text = "it is a former life, whose votes do not count: stop this process, and \
                        start the node with its newest data directory. If that is lost, move this \
                        one away and use `serve --rejoin`";
            return vec![finding(Symptom::FormerLife, text.to_owned())];
        }
        let refusals = self.refusals(node);
        let refused = |(NodeId(peer), reason): (&NodeId, &String)| {
            finding(Symptom::Refused, format!("node {peer} refuses node {}: {reason}", node.0))
        };
        let mut findings: Vec<_> = refusals.iter().map(refused).collect();
        let report = match &self.reports[&node] {
            Ok(report) => report,
            Err(error) if refusals.is_empty() => {
                return vec![finding(Symptom::Down, error.reason())];
            }
            // Another start would end in the same way.
            Err(_) => return findings,
        };
        findings.extend(HealthFinding::of_node(report));
        for (peer, link) in report.links.iter().filter(|(_, link)| !link.up || has_small_mtu(link))
        {
            if self.report(*peer).is_some()
                && !self.is_removed(*peer)
                && !self.is_former_life(*peer)
                && !refusals.contains_key(peer)
            {
                let fault = if link.up { "only small messages reach" } else { "no connection to" };
                let mut text = format!("{fault} node {}", peer.0);
                text.extend(link.last_error.iter().map(|error| format!(": {error}")));
                findings.push(finding(Symptom::LinkDown, text));
            }
        }
        // A node that no heartbeat of the leader reaches cannot measure its own lag.
        let leader = self.status.leader.and_then(|leader| self.report(NodeId(leader)));
        let lag = leader.map_or(0, |leader| leader.status.next.0.saturating_sub(report.next.0));
        let is_explained = findings.iter().any(|finding| finding.severity >= Severity::Unreliable);
        if lag > MAX_LAG && report.hosts.contains(&RoleKind::Learner) && !is_explained {
            let text = format!("it is {lag} slots behind the leader: wait until it has caught up");
            findings.push(finding(Symptom::Behind, text));
        }
        findings
    }

    fn findings_of_cluster(&self) -> Vec<HealthFinding> {
        let mut findings = Vec::new();
        let mut add = |symptom, text: &str| findings.push(HealthFinding::new(symptom, None, text));
        let reaches = self.answered().map(|report| Unavailable::of(&report.status));
        let (Some(reach), Some(members)) =
            (reaches.max_by_key(|reach| reach.reached), &self.members)
        else {
            return findings;
        };
        let shortfall = self.evidence(survival::has_stopped).shortfall(&members.membership);
        if self.status.leader.is_none() {
            // A node that is cut off has reported the same.
            let cut_off = self.findings.iter().filter(|finding| finding.symptom == Symptom::CutOff);
            let mut reports = cut_off.filter_map(|finding| self.report(finding.node?));
            let is_new = reports.all(|report| Unavailable::of(&report.status) != reach);
            let ballots = self.answered().filter_map(|report| report.status.leader);
            if reach.reached < reach.needed && is_new {
                add(Symptom::NoLeader, &reach.to_string())
            } else if let Some(ballot) = ballots.max() {
                let text = format!(
                    "node {} is the last known leader, but does not answer: wait for an election, \
                     or check the connection to it",
                    ballot.node.0
                );
                add(Symptom::NoLeader, &text)
            } else {
                add(Symptom::NoLeader, "the cluster has no leader")
            }
        } else if let Some(Shortfall::Elections { votes, needed }) = shortfall {
            let text = format!(
                "the leader works, but no other could be elected: that needs {needed} votes, and \
                 the nodes reach {votes}. Start the missing nodes"
            );
            add(Symptom::NoElection, &text);
        }
        let cannot_lead = |node| self.report(node).is_some() && !self.can_lead(node);
        if members.membership.candidates().all(cannot_lead) {
            let advice = "set `leads = true` in settings.toml of a voter, and restart it";
            add(Symptom::NoElection, &format!("no node can lead: {advice}"));
        }
        if !members.settled {
            add(Symptom::Changing, "a change of the membership is not complete: stop no node yet");
        }
        findings
    }

    /// All replicas have the same pending entries, so the newest one speaks for the cluster.
    fn add_pending(&mut self) {
        let replicas =
            self.answered().filter_map(|report| Some((report.next, report.facts.pending?)));
        let Some((_, pending)) = replicas.max_by_key(|(next, _)| *next) else { return };
        let finding = |text| HealthFinding::new(Symptom::PendingStuck, None, text);
        self.findings.extend(pending.problems().into_iter().map(finding));
    }

    /// All replicas have the same drops, so each drop is one finding about the cluster.
    fn add_drops(&mut self) {
        let reports = self.answered().map(|report| (&report.drops, report.clock_ms));
        // Only the node that has received an HTTP request knows its caller. Its peers hide names.
        let names = |drops: &DroppedCommands| {
            drops.recent.iter().filter(|command| !command.identity.ends_with("/*")).count()
        };
        let best = reports.max_by_key(|(drops, _)| (drops.count, names(drops)));
        let Some((drops, now_ms)) = best else { return };
        self.drops = drops.clone();
        let is_new = |command: &&DroppedCommand| {
            command.at_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < DROP_REPORTED_MS)
        };
        for command in self.drops.recent.iter().rev().filter(is_new) {
            let text = format!(
                "the cluster has dropped {command}, because every replica had failed in it: read \
                 it with `drops show {}`, and correct the service, or add memory if it ran out",
                command.slot.0
            );
            self.findings.push(HealthFinding::new(Symptom::CommandDropped, None, text));
        }
    }

    /// Adds to the status what follows from the answers of several nodes.
    fn complete_status(&mut self) {
        let mut lines = std::mem::take(&mut self.status.nodes);
        for line in &mut lines {
            line.refused_by = self.refusals(NodeId(line.node));
            for finding in
                self.findings.iter().filter(|finding| finding.node == Some(NodeId(line.node)))
            {
                match finding.symptom {
                    Symptom::Forked | Symptom::FormerLife => line.state = NodeState::Stopped.name(),
                    Symptom::Refused if !line.up => line.why = Some(finding.text.clone()),
                    _ => {}
                }
            }
        }
        self.status.nodes = lines;
        self.status.findings = self.findings.clone();
        self.status.drops = self.drops.clone();
        self.status.survives = self.survivable_failures();
        self.status.add_changes(&self.changes);
        // The headline does not count the nodes that the findings show as stopped.
        self.status.headline = self.status.summarize();
    }

    fn membership(&self) -> Option<&Membership> {
        self.members.as_ref().map(|members| &members.membership)
    }

    fn is_removed(&self, node: NodeId) -> bool {
        self.membership().is_some_and(|membership| membership.has_removed(node))
    }

    /// Whether any node knows a later life than the one that has answered.
    fn is_former_life(&self, node: NodeId) -> bool {
        let newest = self.answered().filter_map(|report| report.lives.get(&node)).max();
        let own = self.report(node).map(|report| report.life);
        own.zip(newest).is_some_and(|(own, newest)| own < *newest)
    }

    fn hosts(&self, node: NodeId, role: RoleKind) -> bool {
        self.report(node).is_some_and(|report| report.hosts.contains(&role))
    }

    /// Its settings can keep a voter from leading.
    fn can_lead(&self, node: NodeId) -> bool {
        let member = self.membership().and_then(|membership| membership.members.get(&node));
        member.is_some_and(|member| member.role.leads()) && self.hosts(node, RoleKind::Proposer)
    }
}

/// Whether only small packets pass. Heartbeats keep such a link open, but values do not arrive.
/// A report has only the text of that error, so the text is a part of the protocol.
pub fn has_small_mtu(link: &LinkReport) -> bool {
    let address = link.address.as_ref().and_then(|address| address.parse().ok());
    address.is_some_and(|address| link.last_error == Some(DialError::SmallMtu(address).to_string()))
}

pub(super) fn newest_members(answers: &AnswersByNode) -> Option<&MembersReport> {
    answers
        .values()
        .flatten()
        .map(|answer| &answer.members)
        .max_by_key(|members| (members.from, members.settled))
}
