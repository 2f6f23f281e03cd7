//! Finds frequent elections in the leader changes that the nodes have recorded.

use std::collections::BTreeMap;

use paxos_core::internal::{ElectionPhase, format_duration};
use paxos_core::{Ballot, ElectionPolicy, LeaderChange, NodeId};
use paxos_net::{HealthFinding, Symptom};

use super::survey::ClusterSurvey;

/// Older leader changes do not count.
const WINDOW_MINUTES: u64 = 5;

/// This many lost leaderships are a problem. A start or a failover can cost more than one.
const LOSSES_MIN: usize = 4;

/// How a leadership has ended. If the nodes disagree, the last variant among theirs is right.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LeadershipEnd {
    /// A follower suspected the leader.
    Suspected,
    /// The leader remembers that it resigned, so its process has not failed.
    Resigned,
    Transferred,
}

pub(super) fn frequent_elections(survey: &ClusterSurvey) -> Option<HealthFinding> {
    let ends = recent_ends(survey);
    let count = |end| ends.values().filter(|other| **other == end).count();
    let resigned = count(LeadershipEnd::Resigned);
    let lost = resigned + count(LeadershipEnd::Suspected);
    if lost < LOSSES_MIN {
        return None;
    }
    let advice = if 2 * resigned >= lost {
        format!("although the leaders kept running: {}", tuning(survey)?)
    } else {
        "because leaders stopped or were cut off: read `leader history` and their logs".to_owned()
    };
    let text = format!("{lost} elections in the last {WINDOW_MINUTES} minutes, {advice}");
    Some(HealthFinding::new(Symptom::FrequentElections, None, text))
}

fn recent_ends(survey: &ClusterSurvey) -> BTreeMap<Ballot, LeadershipEnd> {
    let mut ends = BTreeMap::new();
    for (id, node) in &survey.nodes {
        let changes = survey.changes_of(*id);
        for (before, record) in changes.iter().zip(changes.iter().skip(1)) {
            if node.clock_ms.saturating_sub(record.at_ms) <= WINDOW_MINUTES * 60_000
                && let Some(ballot) = before.change.leader
                && let Some(end) = end_of(ballot, *id, &record.change)
            {
                let known = ends.entry(ballot).or_insert(end);
                *known = end.max(*known);
            }
        }
    }
    // A suspicion of the present leader has caused no election.
    let present = survey.leader().and_then(|(_, node)| node.status.leader);
    ends.retain(|ballot, _| Some(*ballot) != present);
    ends
}

/// What a change at the node `observer` says about the leadership that it knew before.
fn end_of(ballot: Ballot, observer: NodeId, change: &LeaderChange) -> Option<LeadershipEnd> {
    if change.leader.is_some() {
        None
    } else if observer != ballot.node {
        matches!(change.took, Some(ElectionPhase::Detect(_))).then_some(LeadershipEnd::Suspected)
    } else if change.is_transfer() {
        Some(LeadershipEnd::Transferred)
    } else {
        Some(LeadershipEnd::Resigned)
    }
}

fn tuning(survey: &ClusterSurvey) -> Option<String> {
    let election = &survey.nodes.values().next()?.network.election;
    let suspect_after =
        survey.suitable_suspect_after().max(election.suspect_after.saturating_mul(2));
    let further = match election.policy {
        ElectionPolicy::Phi => {
            let present = election.phi.min_deviation.unwrap_or(election.heartbeat_interval / 2);
            let deviation = format_duration(present.saturating_mul(2).max(suspect_after / 10));
            format!(" and `min_deviation = \"{deviation}\"` in [election.phi]")
        }
        _ => String::new(),
    };
    Some(format!(
        "set `suspect_after = \"{}\"` in [election]{further} of the cluster file on every node, \
         and restart them in turn. `leader history` has the reasons",
        format_duration(suspect_after)
    ))
}
