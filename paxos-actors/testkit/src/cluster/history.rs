//! What happens in a run: the applied values, the leaders, and actions outside of the cluster.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_core::internal::printable;
use paxos_core::{Ballot, NodeId, Slot, Time, Value};
use paxos_machines::{Monitor, Trace};

use super::deliveries::Deliveries;
use crate::finding::{Finding, FindingKind};

/// A report shows this many faults and changes of leader.
const SHOWN_MAX: usize = 12;

const REPEATED_ADVICE: &str = "A leader can fail between an action and the command that records \
    it, and the tasks of two leaders can overlap. Claim the work with a command before doing it, \
    or let the receiver ignore repeats.";

/// Stands for everything outside of the cluster, as the tasks of one node see it.
#[derive(Clone)]
pub struct OutsideWorld {
    pub(super) node: NodeId,
    pub(super) history: Arc<Mutex<History>>,
}

impl OutsideWorld {
    /// Call this where the real task does something that must not happen twice, such as sending a
    /// mail. The run fails if any node has named the same action before.
    pub fn once(&self, action: impl Display) {
        let action = action.to_string();
        let node = self.node.0;
        let mut history = self.history.lock();
        let now = history.trace.elapsed();
        if let Some((first, at)) = history.done.insert(action.clone(), (node, now)) {
            let action = printable(action);
            let at = seconds(at);
            let now = seconds(now);
            let problem = format!(
                "`{action}` has happened twice: on node {first} at {at}, and on node {node} at \
                 {now}.\n{REPEATED_ADVICE}"
            );
            history.fail(Finding::new(FindingKind::Repeated, problem));
        }
    }
}

impl fmt::Debug for OutsideWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the world outside of {}", self.node)
    }
}

pub(super) struct History {
    trace: Trace,
    leader: Option<Ballot>,
    /// The values that the run has not checked yet, with the time of their first application.
    applied: BTreeMap<Slot, (Duration, Value)>,
    unchecked: Slot,
    /// The node and the time of each action outside of the cluster.
    done: BTreeMap<String, (u64, Duration)>,
    pub(super) deliveries: Deliveries,
    pub(super) finding: Option<Finding>,
}

impl History {
    pub(super) fn new(trace: Trace, deliveries: Deliveries) -> Self {
        History {
            trace,
            leader: None,
            applied: BTreeMap::new(),
            unchecked: Slot::FIRST,
            done: BTreeMap::new(),
            deliveries,
            finding: None,
        }
    }

    /// Takes the next value of the log, if a node has applied it.
    pub(super) fn next_value(&mut self) -> Option<(Duration, Value)> {
        let next = self.applied.remove(&self.unchecked)?;
        self.unchecked = self.unchecked.next();
        Some(next)
    }

    /// Keeps the first finding.
    pub(super) fn fail(&mut self, finding: Finding) {
        if self.finding.is_none() {
            self.finding = Some(Finding { steps: self.until(self.trace.elapsed()), ..finding });
        }
    }

    /// The last faults and changes of leader up to a time.
    pub(super) fn until(&self, time: Duration) -> Vec<String> {
        let mut actions = self.trace.actions();
        actions.retain(|(at, _)| *at <= time);
        let shown = actions.iter().skip(actions.len().saturating_sub(SHOWN_MAX));
        shown.map(|(at, text)| format!("{:>9}  {text}", seconds(*at))).collect()
    }
}

impl Monitor for History {
    fn observe(&mut self, now: Time, node: NodeId, step: &NodeStep<'_>) {
        match step {
            // Only the first node counts. Another value on another node raises an alarm.
            NodeStep::Applied { slot, value } if *slot >= self.unchecked => {
                let first = || (now.since(Time(0)), (*value).clone());
                self.applied.entry(*slot).or_insert_with(first);
            }
            NodeStep::LeaderChanged(change) if change.leader > self.leader => {
                self.leader = change.leader;
                self.trace.action(&node.to_string(), &change.leader, || "leads".to_owned());
            }
            _ => {}
        }
    }

    fn leader(&self) -> Option<Ballot> {
        self.leader
    }

    fn violation(&self) -> Option<&str> {
        self.finding.as_ref().map(|finding| finding.problem.as_str())
    }
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.3} s", time.as_secs_f64())
}
