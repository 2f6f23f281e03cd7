//! The report of a run: checks memory limits, detects the end of the run, and checks its results.
//!
//! After the faults, a run has 120 s of virtual time to finish. A run with far links also gets
//! three round trips for each window of its operations: a leader chooses one window per round trip,
//! and repeats of clients take slots too. Each fetch that an overloaded node withholds, also during
//! the faults, adds the timeout of a fetch, up to one for each operation. An added node and a new
//! life must also trim their logs within that time, because they can learn slots faster than they
//! save snapshots.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use derive_more::AddAssign;
use paxos_core::internal::Life;
use paxos_core::{NodeId, Time};
use serde::{Deserialize, Serialize};

use super::adaptation::AdaptationCounts;
use super::failing_commands::DropCounts;
use super::host::Host;
use super::node::Running;
use super::plan::{FaultCounts, SnapshotSettings};
use super::planted_bug::Comparison;
use super::queues::QueueCounts;
use super::situations::Situation;
use super::world::World;
use crate::checkers::counter_history;
use crate::checkers::locks::LockCounts;
use crate::checkers::memory::{self, Limits};

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The trace hash. It is the same for the same seed and build.
    pub hash: u64,
    /// Members of the cluster.
    pub nodes: usize,
    /// Slots chosen.
    pub slots: usize,
    /// Client operations that received a reply.
    pub answered: usize,
    /// Faults that happened.
    pub faults: FaultCounts,
    /// Ballots that won an election.
    pub leaders: usize,
    /// Reads that were answered under a leader lease.
    pub lease_reads: u64,
    /// Chat messages that followers received.
    pub received_messages: usize,
    /// How often a follower moved to another node.
    pub moved: u64,
    /// How often a follower lagged and missed events.
    pub lagged: u64,
    /// Statistics of the lock service.
    pub locks: LockCounts,
    /// Snapshots that nodes took.
    pub snapshots: u64,
    /// Fetched snapshots that nodes restored.
    pub restored: u64,
    /// Fetches that nodes resumed after a restart.
    pub resumed: u64,
    /// How often a node went back to the old release of the framework.
    pub rollbacks: u64,
    /// Whether the cluster switched to the latest version of the framework.
    pub switched: bool,
    /// Further statistics.
    pub counts: Counts,
    /// The rare situations that occurred.
    pub situations: BTreeSet<Situation>,
    /// The virtual duration of the run.
    pub duration: Duration,
}

/// How often a run has used keys, time, hashes and closed ports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, AddAssign)]
pub struct Counts {
    /// Commands with an idempotency key.
    pub keys: u64,
    /// Repeats of them that got the stored reply.
    pub repeated_keys: u64,
    /// The length of all quiet hours, in seconds.
    pub quiet_seconds: u64,
    /// Batches that followed one of a higher ballot, and had the highest stamp so far.
    pub late_batches: u64,
    /// Snapshots that were encoded from the live state.
    pub direct_snapshots: u64,
    /// Trimmed slots that nodes read from their disks for peers.
    pub slots_from_disk: u64,
    /// The pages of promises that were read from a disk.
    pub promises_from_disk: u64,
    /// Reports of hashes that nodes received.
    pub hash_reports: u64,
    /// Reports of live states that replicas received.
    pub state_reports: u64,
    /// Calls into the service that lasted long enough for an alarm.
    pub blocked_services: u64,
    /// Planned steps after which the outage was checked.
    pub planned_steps: u64,
    /// Reports that a leader's port is closed.
    pub closed_ports: u64,
    /// How often batches were stranded in the log of a failed leader.
    pub strandings: u64,
    /// Copies of commands that were refused, because their key or session had expired.
    pub refused_copies: u64,
    /// Disks that were replaced by older copies.
    pub old_disks: u64,
    /// Nodes that have stopped serving, because their histories have forked.
    pub stopped_at_forks: u64,
    /// Nodes that have returned with an empty disk.
    pub rejoins: u64,
    /// The witnesses among them.
    pub rejoined_witnesses: u64,
    /// Measurements, changes of the lease and priorities.
    pub adaptation: AdaptationCounts,
    /// Failing commands and their verdicts.
    pub drops: DropCounts,
    /// What overloaded nodes have dropped.
    pub queues: QueueCounts,
}

impl World<'_> {
    pub(super) fn check_memory(&self) -> Result<(), String> {
        memory::events(self.events.len())?;
        let proposer = &self.plan.settings.proposer;
        let adaptation = self.plan.adaptation;
        let has_many_rounds = adaptation.measures() || adaptation.lease_interval.is_some();
        let chosen = self.agreement.chosen() as u64;
        let limits = Limits {
            // A request for a rejoin contains a membership, and so counts as two slots.
            chosen: chosen + self.rejoins.requests.min(chosen),
            alpha: self.plan.membership.alpha,
            queued: (proposer.queue_max + proposer.reads_max.min(self.clients.len() * 64)) as u64,
            nodes: self.hosts.len() as u64,
            open_rounds: if has_many_rounds { memory::OPEN_ROUNDS_MAX } else { 0 },
        };
        self.running.iter().try_for_each(|(node, running)| {
            let mut sizes = running.sizes().into_iter();
            sizes.try_for_each(|(kind, bytes)| limits.role(*node, kind, bytes))
        })
    }

    /// Whether all clients have their replies and every node that can run knows all chosen slots.
    pub(super) fn is_done(&self) -> bool {
        self.is_at_rest() && self.all_know_the_chosen_slots()
    }

    /// Whether every running learner knows all chosen slots.
    pub(super) fn all_know_the_chosen_slots(&self) -> bool {
        let next_slot = self.agreement.next_slot();
        self.running.values().filter_map(Running::next).all(|next| next == next_slot)
    }

    /// Whether all clients have their replies and every node that can run knows the same slots.
    pub(super) fn is_at_rest(&self) -> bool {
        let is_up = |host: &Host| host.lost || self.running.contains_key(&host.me);
        let mut next_slots = self.running.values().filter_map(Running::next);
        let first = next_slots.next();
        self.clients.iter().all(|client| client.operations_left == 0)
            && self.hosts.values().all(is_up)
            && self.all_have_rejoined()
            && self.new_nodes_have_trimmed()
            && self.has_settled()
            && self.is_upgraded()
            && self.has_latest_framework()
            && self.followers_are_done()
            && next_slots.all(|next| Some(next) == first)
            && self.running.values().all(|running| !running.busy)
            && self.running.values().all(|running| running.applier.is_idle())
            && !self.defects.awaits_correction()
            && (!self.plan.service_timers || self.running.values().all(is_idle))
    }

    /// An added node or a new life can replay the log faster than it saves snapshots, and trims it
    /// only afterwards. If it never does, the run fails for its lack of progress.
    fn new_nodes_have_trimmed(&self) -> bool {
        let is_new = |node: &NodeId| {
            !self.plan.membership.members.contains_key(node) || self.hosts[node].life > Life::FIRST
        };
        let mut new = self.running.iter().filter(|(node, _)| is_new(node));
        new.all(|(node, running)| self.check_log_length(*node, running).is_ok())
    }

    fn check_log_length(&self, node: NodeId, running: &Running) -> Result<(), String> {
        let SnapshotSettings { every_bytes, keep } = self.plan.settings.snapshots;
        memory::log(node, running.untrimmed_values(), every_bytes, keep)
    }

    /// Describes a run that makes no progress.
    pub(super) fn describe_progress(&self) -> String {
        let node = |(node, running): (&NodeId, &Running)| {
            let status = running.status();
            let leader = status.leader.map_or("none".to_owned(), |ballot| ballot.to_string());
            let due = running.replica().next_deadline().map(|due| format!(", due at {due}"));
            let long = self.check_log_length(*node, running).map_or(", log not trimmed", |()| "");
            format!("{node} at {}, leader {leader}{}{long}", status.next, due.unwrap_or_default())
        };
        let nodes: Vec<_> = self.running.iter().map(node).collect();
        let left = self
            .clients
            .iter()
            .fold(0u64, |sum, client| sum.saturating_add(client.operations_left));
        format!("{left} operations left; {}", nodes.join(", "))
    }

    pub(super) fn finish(&mut self) -> Result<Report, String> {
        self.check_memory()?;
        for (node, running) in &self.running {
            self.check_log_length(*node, running)?;
        }
        let learners = self.running.values().filter(|running| running.next().is_some());
        let mut states = learners.map(|running| running.replica().snapshot());
        let first = states.next();
        let compares = self.bug.comparison() != Comparison::ByNodes;
        if compares && !states.all(|state| Some(state) == first) {
            return Err("replication: replicas of the same slots differ".to_owned());
        }
        if let Some(false_alarm) = self.running.values().find(|node| node.status().alarms > 0) {
            return Err(format!("alarms: false alarm: {:?}", false_alarm.status()));
        }
        let history: Vec<_> =
            self.clients.iter().flat_map(|client| client.history.iter().copied()).collect();
        counter_history::check(&history)?;
        let logged_calls = self.check_service_history()?;
        let (locks, lock_replies) = self.check_locks()?;
        let missing = self.faults.missing(&self.plan);
        if !missing.is_empty() {
            return Err(format!("faults: planned, but did not happen: {}", missing.join(", ")));
        }
        first.hash(&mut self.hash);
        if self.late_faults().rolls_back_disks {
            self.roll_back_disks()?;
        }
        Ok(Report {
            hash: self.hash.finish(),
            nodes: self.plan.membership.members.len(),
            slots: self.agreement.chosen(),
            answered: history.len() + logged_calls + lock_replies,
            received_messages: self.follower_checker.message_count(),
            rollbacks: self.frameworks.rollbacks,
            switched: self.frameworks.is_latest,
            moved: self.moved,
            lagged: self.lagged,
            locks,
            faults: self.faults.clone(),
            leaders: self.leaders.len(),
            lease_reads: self.lease_reads,
            snapshots: self.snapshots_taken,
            restored: self.restored,
            resumed: self.resumed,
            counts: Counts {
                keys: self.keys.count(),
                repeated_keys: self.keys.repeats(),
                refused_copies: self.keys.refused_copies(),
                quiet_seconds: self.quiet_hours.skipped.as_secs(),
                late_batches: self.timeline.late_batches(),
                ..self.counts
            },
            situations: self.situations.occurred().clone(),
            duration: self.now.since(Time(0)),
        })
    }
}

/// A run can end although a timer is due later than this.
const DUE_WITHIN: Duration = Duration::from_secs(3600);

/// Whether no timer of the state machine is due within [`DUE_WITHIN`].
fn is_idle(running: &Running) -> bool {
    let soon = running.replica().time().after(DUE_WITHIN);
    // Excluded: timers that are due later. The run would not end in time.
    running.replica().next_deadline().is_none_or(|due| due > soon)
}
