//! Combines what all nodes have recorded about one change of the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::ElectionPhase;
use paxos_core::{Ballot, NodeId};
use serde::Serialize;

use crate::wire::protocol::ChangeRecord;

/// One change of the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Failover {
    /// When the new leader was elected, in milliseconds since 1970.
    pub at_ms: u64,
    /// The leader before; `None` if no node that answers has known one.
    pub old_leader: Option<u64>,
    /// The new leader.
    pub new_leader: u64,
    /// Why the old leader was replaced.
    pub cause: Option<String>,
    /// From the last sign of the old leader until the new one had chosen its first slot, in
    /// milliseconds.
    pub duration_ms: Option<u64>,
    /// The same in words, without the time.
    pub text: String,
}

impl Failover {
    /// The changes in the records of these nodes, oldest first.
    pub(super) fn all<'a>(nodes: impl Iterator<Item = (NodeId, &'a [ChangeRecord])>) -> Vec<Self> {
        let mut best = BTreeMap::new();
        for (node, records) in nodes {
            for (ballot, failover) in Self::seen_in(records) {
                // The new leader knows most, unless it has just started.
                let rank = (failover.old_leader.is_some(), node == ballot.node);
                if best.get(&ballot).is_none_or(|(known, _)| rank > *known) {
                    best.insert(ballot, (rank, failover));
                }
            }
        }
        let mut all: Vec<_> =
            best.into_values().map(|(_, failover)| failover.with_text()).collect();
        all.sort_by_key(|failover| failover.at_ms);
        all
    }

    /// The changes in the records of one node. All durations come from its clock.
    fn seen_in(records: &[ChangeRecord]) -> Vec<(Ballot, Self)> {
        let mut found: Vec<(Ballot, Self)> = Vec::new();
        let mut loss: Option<&ChangeRecord> = None;
        for record in records {
            let Some(ballot) = record.change.leader else {
                loss = loss.or(Some(record));
                continue;
            };
            let loss = loss.take();
            match (found.last_mut(), record.change.took) {
                (Some((last, failover)), Some(ElectionPhase::Ready(took))) if *last == ballot => {
                    failover.duration_ms = failover.duration_ms.map(|ms| ms + millis(took));
                }
                // The node had suspected a leader that still worked.
                (Some((last, _)), _) if *last == ballot => {}
                (last, _) => {
                    let old_leader = last.map(|(ballot, _)| ballot.node.0);
                    found.push((ballot, Self::of(old_leader, loss, record, ballot)));
                }
            }
        }
        found
    }

    fn of(
        old_leader: Option<u64>,
        loss: Option<&ChangeRecord>,
        record: &ChangeRecord,
        ballot: Ballot,
    ) -> Self {
        let phase = |record: &ChangeRecord| match record.change.took {
            Some(ElectionPhase::Detect(took) | ElectionPhase::Elect(took)) => Some(millis(took)),
            _ => None,
        };
        let outage =
            loss.map(|loss| phase(loss).unwrap_or(0) + record.at_ms.saturating_sub(loss.at_ms));
        Failover {
            at_ms: record.at_ms,
            old_leader,
            new_leader: ballot.node.0,
            cause: loss.map(|loss| loss.change.why.clone()),
            duration_ms: if old_leader.is_some() { outage.or_else(|| phase(record)) } else { None },
            text: String::new(),
        }
    }

    fn with_text(self) -> Self {
        let new = self.new_leader;
        let mut text = match self.old_leader {
            Some(old) => format!("node {old} → node {new}"),
            None => format!("node {new} was elected"),
        };
        text.extend(self.duration_ms.map(|ms| format!(" in {ms} ms")));
        text.extend(self.cause.as_ref().map(|cause| format!(": {cause}")));
        Failover { text, ..self }
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use paxos_core::LeaderChange;

    use super::*;

    fn record(at_ms: u64, leader: u64, why: &str, took: Option<ElectionPhase>) -> ChangeRecord {
        let ballot = Ballot { round: leader, node: NodeId(leader), incarnation: 1 };
        let leader = (leader > 0).then_some(ballot);
        ChangeRecord { at_ms, change: LeaderChange { leader, why: why.to_owned(), took } }
    }

    fn texts(nodes: &[(u64, &[ChangeRecord])]) -> Vec<String> {
        let nodes = nodes.iter().map(|(node, records)| (NodeId(*node), *records));
        Failover::all(nodes).into_iter().map(|failover| failover.text).collect()
    }

    #[test]
    fn a_failover_is_one_line_whichever_nodes_answer() {
        let ms = Duration::from_millis;
        let first = record(10, 1, "n1 leads", None);
        let loss = |at| record(at, 0, "n1 was silent", Some(ElectionPhase::Detect(ms(250))));
        let elected = record(1040, 2, "won", Some(ElectionPhase::Elect(ms(40))));
        let ready = record(1043, 2, "ready", Some(ElectionPhase::Ready(ms(3))));
        let two = [first.clone(), loss(1000), elected, ready];
        let three = [first, loss(9000), record(9050, 2, "n2 leads", None)];
        let restarted = [record(20_000, 2, "n2 leads", None)];
        assert_eq!(
            texts(&[(1, &restarted), (2, &two), (3, &three)]),
            ["node 1 was elected", "node 1 → node 2 in 293 ms: n1 was silent"]
        );
        assert_eq!(texts(&[(3, &three)])[1], "node 1 → node 2 in 300 ms: n1 was silent");
    }

    #[test]
    fn a_false_suspicion_is_no_failover() {
        let records = [(1, 1), (2, 0), (3, 1)].map(|(at, leader)| record(at, leader, "", None));
        assert_eq!(texts(&[(2, &records)]), ["node 1 was elected"]);
    }
}
