//! Finds links that lose packets, and a leader that is far from its quorum.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_net::{CongestionControl, HealthFinding, Symptom};

use super::survey::ClusterSurvey;

/// A higher share of lost packets is a problem, in parts per million.
const LOSS_PPM_MAX: u32 = 5000;

/// The links of a node need this many milliseconds to show their loss.
const PROOF_MS: u64 = 30_000;

/// A leader may be twice as far from a quorum as another candidate, plus this much.
const PLACEMENT_MARGIN: Duration = Duration::from_millis(20);

/// One problem for each node that loses packets to its peers.
pub(super) fn lossy_links(survey: &ClusterSurvey) -> Vec<HealthFinding> {
    let mut problems = Vec::new();
    for (id, node) in &survey.nodes {
        let share = |peer: &NodeId| {
            let percent = f64::from(loss_ppm(survey, *id, *peer)?) / 10_000.0;
            Some(format!("{percent:.1} % to node {}", peer.0))
        };
        let shares: Vec<_> = survey.nodes.keys().filter_map(share).collect();
        if shares.is_empty() {
            continue;
        }
        let mut text = format!(
            "it loses packets, {}: look for a faulty or overloaded link",
            shares.join(" and ")
        );
        let tolerant = format!("\"{}\"", CongestionControl::default());
        if node
            .network
            .settings
            .get("congestion_control")
            .is_some_and(|control| *control != tolerant)
        {
            text += &format!(", and set `congestion_control = {tolerant}` in its settings.toml");
        }
        if survey.leader().is_some_and(|(leader, _)| leader == *id)
            && let Some(better) =
                survey.candidates().find(|candidate| is_proven_without_loss(survey, *candidate))
        {
            text += &format!(". For a leader without loss, {}", move_leader(survey, better));
        }
        problems.push(HealthFinding::new(Symptom::PacketLoss, Some(*id), text));
    }
    problems
}

pub(super) fn badly_placed_leader(survey: &ClusterSurvey) -> Option<HealthFinding> {
    let (leader, _) = survey.leader()?;
    let priority = |node: NodeId| survey.nodes[&node].network.priority;
    // The picture is about to change while a voter is away or a hand-back is due.
    let is_away = |node| node != leader && survey.distance(leader, node).is_zero();
    if survey.membership.quorums.acceptors().any(is_away)
        || survey.candidates().any(|node| priority(node) > priority(leader))
    {
        return None;
    }
    // The operator may have chosen a lower priority because of where the clients are.
    let equals = survey.candidates().filter(|node| priority(*node) == priority(leader));
    let (nearest, better) =
        equals.filter_map(|node| Some((survey.quorum_distance(node)?, node))).min()?;
    let present = survey.quorum_distance(leader)?;
    if present <= 2 * nearest + PLACEMENT_MARGIN {
        return None;
    }
    let text = format!(
        "it leads with a round trip of {} ms to a quorum, and node {} would have {} ms: {}",
        present.as_millis(),
        better.0,
        nearest.as_millis(),
        move_leader(survey, better)
    );
    Some(HealthFinding::new(Symptom::FarLeader, Some(leader), text))
}

/// The loss in one direction, if it is a problem. Within a host, a busy processor causes it.
fn loss_ppm(survey: &ClusterSurvey, from: NodeId, to: NodeId) -> Option<u32> {
    let link = survey.link(from, to);
    let is_local = survey.is_loopback(from, to) && !link.is_far();
    (link.loss_ppm > LOSS_PPM_MAX && !is_local).then_some(link.loss_ppm)
}

/// A node forgets its leader changes at a restart, so the first one shows for how long it has run.
fn is_proven_without_loss(survey: &ClusterSurvey, node: NodeId) -> bool {
    let clock_ms = survey.nodes[&node].clock_ms;
    let first = survey.changes_of(node).first();
    let is_new = first.is_some_and(|change| clock_ms.saturating_sub(change.at_ms) < PROOF_MS);
    let loss = |peer: NodeId| loss_ppm(survey, node, peer).or(loss_ppm(survey, peer, node));
    !is_new && survey.nodes.keys().all(|peer| loss(*peer).is_none())
}

/// The advice that makes a node the leader.
fn move_leader(survey: &ClusterSurvey, NodeId(to): NodeId) -> String {
    let highest = survey.nodes.values().map(|node| node.network.priority).max().unwrap_or(0);
    match highest.checked_add(1) {
        Some(next) => {
            format!("set `priority = {next}` in settings.toml of node {to}, and restart it")
        }
        None => format!("let only node {to} have `priority = {highest}` in its settings.toml"),
    }
}
