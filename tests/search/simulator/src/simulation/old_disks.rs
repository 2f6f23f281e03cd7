//! Nodes that return on older copies of their disks, while the node with the last good copy is
//! down. No peer refuses them, as if all had lost their records of these nodes too.
//!
//! Paxos promises nothing then, so most checkers end. What remains is the checker `ancestry`.

use std::time::Duration;

use paxos_actors::internal::MemoryDisk;
use paxos_core::internal::{HistoryReport, Operation, Recovered, Replica};
use paxos_core::{NodeId, SessionId, Time};

use super::node::Running;
use super::services::Services;
use super::situations::Situation;
use super::world::{PROGRESS_WITHIN, World};
use crate::checkers::ancestry::Point;

const IDENTITY: &str = "client/0";

/// Longer than any event of a stopped process lasts.
const ALL_DOWN: Duration = Duration::from_secs(2);

/// All nodes have compared their histories within this time.
const COMPARED_WITHIN: Duration = Duration::from_secs(5);

/// The old disks of a run.
#[derive(Debug, Default)]
pub(super) struct OldDisks {
    are_in_use: bool,
    /// Until then, reports of histories are lost, so that only a snapshot can show a fork.
    reports_lost_until: Time,
}

pub(super) fn point_of(replica: &Replica<Services>) -> Point {
    (replica.next(), replica.log_digest().values())
}

impl World<'_> {
    /// Whether all acceptors have kept their votes.
    pub(super) fn has_all_votes(&self) -> bool {
        // Excluded: all checkers except `ancestry`, `durability` and `recovery`, from the first old
        // disk on. Paxos promises nothing once votes are lost.
        !self.old_disks.are_in_use
    }

    pub(super) fn roll_back_disks(&mut self) -> Result<(), String> {
        let replicas = self.running.iter().filter(|(_, running)| running.hosted.learns);
        let replicas: Vec<_> = replicas.map(|(node, _)| *node).collect();
        let good = replicas[self.random.below(replicas.len() as u64) as usize];
        let nodes: Vec<_> = self.running.keys().copied().collect();
        let others = || nodes.iter().copied().filter(|node| *node != good);

        let mut copies = Vec::new();
        for node in others() {
            match self.random.below(8) {
                0 => self.take_down(node),
                1 => {}
                _ => copies.push((node, self.copy_disk(node))),
            }
        }
        self.send_commands(Duration::from_secs(2))?;
        nodes.iter().for_each(|node| self.take_down(*node));
        // Excluded: a quick return on an old disk. The node uses an incarnation again, and would
        // receive the simulated events of the earlier process.
        self.run_for(ALL_DOWN)?;
        copies.into_iter().for_each(|(node, copy)| self.roll_back(node, copy));

        others().try_for_each(|node| self.bring_back(node))?;
        self.run_for(self.plan.membership.lease + 3 * self.plan.settings.election.suspect_after)?;
        self.send_commands(Duration::from_secs(3))?;
        if self.random.below(2) == 0 {
            self.old_disks.reports_lost_until = Time(u64::MAX);
        }
        self.bring_back(good)?;
        self.send_commands(Duration::from_secs(6))?;
        let restarted = if self.random.below(2) == 0 { good } else { replicas[0] };
        self.take_down(restarted);
        self.bring_back(restarted)?;

        // Values then still wait for this replica when its node learns of a fork.
        self.block_state_machine_for(good, COMPARED_WITHIN - Duration::from_secs(1));
        self.send_commands(Duration::from_secs(1))?;
        self.old_disks.reports_lost_until = Time(0);
        self.run_for(COMPARED_WITHIN)?;
        self.check_forks()
    }

    /// A peer has sent the end of its history.
    pub(super) fn deliver_history(
        &mut self,
        from: NodeId,
        to: NodeId,
        report: &HistoryReport,
    ) -> Result<(), String> {
        let is_lost = self.now < self.old_disks.reports_lost_until;
        let Some(running) = self.running.get_mut(&to).filter(|_| !is_lost) else { return Ok(()) };
        let known =
            running.membership_status.as_ref().map(|status| &status.configurations.newest().1);
        running.forks.on_report(from, report, known.unwrap_or(&self.plan.membership));
        self.store_forks(to)
    }

    /// Stores the forks that a node knows, and checks that the alarm is true.
    pub(super) fn store_forks(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if !running.forks.take_changed() {
            return Ok(());
        }
        let forks: Vec<_> = running.forks.forks().copied().collect();
        for fork in &forks {
            self.trace(node, || format!("alarm: {fork}"));
            if self.has_all_votes() {
                return Err(format!("alarms: {fork}"));
            }
            if !self.ancestry.has_forked() {
                return Err(format!("ancestry: false alarm: {fork}"));
            }
        }
        if let Some(host) = self.hosts.get_mut(&node) {
            host.forks = forks;
        }
        Ok(())
    }

    /// The copy of a running node is that of a virtual disk: it looks like a power failure.
    fn copy_disk(&mut self, node: NodeId) -> MemoryDisk {
        let mut copy = self.hosts[&node].disk().clone();
        copy.crash(|bound| self.random.below(bound));
        copy
    }

    fn roll_back(&mut self, node: NodeId, copy: MemoryDisk) {
        self.trace(node, || "-- gets an older copy of its disk".to_owned());
        self.old_disks.are_in_use = true;
        self.conditions.ignores_leases = true;
        self.counts.old_disks += 1;
        self.ancestry.rolled_back(node);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.disk = copy.shared();
            host.durable = Recovered::default();
        }
    }

    /// Sends operations without an effect to every node that leads, for a random part of this time.
    fn send_commands(&mut self, longest: Duration) -> Result<(), String> {
        let end = self.now.after(self.random.duration_below(longest));
        while self.now < end {
            let leaders =
                self.running.iter().filter(|(_, running)| running.leads_under().is_some());
            for leader in leaders.map(|(node, _)| *node).collect::<Vec<_>>() {
                // Excluded: commands of the service after old disks. Their checkers need a single
                // log, and any value changes the hash of a history.
                self.propose(leader, IDENTITY, vec![Operation::Close { session: SessionId(0) }])?;
            }
            self.run_for(Duration::from_millis(20))?;
        }
        Ok(())
    }

    /// The replicas that still serve have one history, and the others can be backed up.
    fn check_forks(&mut self) -> Result<(), String> {
        let replicas = self.running.iter().filter(|(_, running)| running.hosted.learns);
        let state = |(node, running): (&NodeId, &Running)| (*node, point_of(running.replica()));
        let (stopped, serving): (Vec<_>, Vec<_>) =
            replicas.map(state).partition(|(node, _)| self.running[node].forks.has_stopped(*node));
        for (one, own) in &serving {
            let differs =
                |(_, other): &&(NodeId, Point)| !self.ancestry.is_one_history(*own, *other);
            if let Some((other, _)) = serving.iter().find(differs) {
                return Err(format!("ancestry: {one} and {other} serve different histories"));
            }
            if let Some((node, _)) =
                stopped.iter().find(|entry| !self.running[one].forks.has_stopped(entry.0))
            {
                return Err(format!("ancestry: {one} does not show that {node} has stopped"));
            }
        }
        stopped.into_iter().try_for_each(|(node, own)| self.back_up_stopped(node, own))
    }

    fn back_up_stopped(&mut self, node: NodeId, own: Point) -> Result<(), String> {
        self.situations.record(Situation::NodeStopsAtFork);
        self.counts.stopped_at_forks += 1;
        if let Some(running) = self.running.get_mut(&node) {
            running.snapshot_schedule().request();
        }
        self.snapshot_if_due(node)?;
        let is_saved = |world: &Self| {
            let newest = world.running.get(&node)?.snapshots.stored().last()?;
            (newest.end >= own.0).then_some(())
        };
        let saved = self.wait_for(PROGRESS_WITHIN, is_saved)?;
        saved.ok_or_else(|| format!("ancestry: {node} cannot be backed up"))
    }
}
