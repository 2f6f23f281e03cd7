//! Injects faults into the nodes, links, disks and clocks of a cluster, and ends them again.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{NodeId, Random};
use tokio::time::Instant;

use crate::cluster::VirtualCluster;
use crate::fault_kind::FaultKind;
use crate::fault_plan::{FaultCounts, FaultPlan};
use crate::partitions::{self, CutLinks};

/// Additional time for planned faults that have not happened yet. Long links add round trips.
const EXTRA_TIME: Duration = Duration::from_secs(30);
const EXTRA_ROUND_TRIPS: u32 = 200;

/// A flapping link fails for 0.5, 1 or 2 times the duration of an election, in milliseconds.
const FLAPS: [u64; 3] = [125, 250, 500];

/// A slow service needs up to this long for each call.
const SLOW_CALL_MAX: Duration = Duration::from_millis(200);

/// A blocked service needs up to this long, which is often enough for its node to notice.
const BLOCK_MAX: Duration = Duration::from_secs(12);

/// Injects the faults of a plan.
pub struct FaultInjector<'a> {
    plan: &'a FaultPlan,
    cluster: &'a mut VirtualCluster,
    random: &'a mut Random,
    faults: &'a mut FaultCounts,
    undo: BTreeMap<(Instant, u64), Undo>,
    number: u64,
}

/// The action that ends a fault.
enum Undo {
    /// Starts a node.
    Start(NodeId),
    /// Reconnects links.
    Reconnect(CutLinks),
    /// Reconnects a node and a client.
    ReconnectClient(NodeId, u64),
    /// Frees the space of a full disk.
    FreeSpace(NodeId),
}

impl<'a> FaultInjector<'a> {
    /// Prepares the faults of `plan` for `cluster`. Counts them in `faults`.
    pub fn new(
        plan: &'a FaultPlan,
        cluster: &'a mut VirtualCluster,
        random: &'a mut Random,
        faults: &'a mut FaultCounts,
    ) -> Self {
        FaultInjector { plan, cluster, random, faults, undo: BTreeMap::new(), number: 0 }
    }

    /// Injects faults, and ends each of them after some time. Continues until the planned time is
    /// over and each kind has happened. Then ends all faults and starts all nodes.
    ///
    /// # Errors
    /// The first violated guarantee.
    pub async fn inject_faults(mut self) -> Result<(), String> {
        self.cluster.switch.set_conditions(self.plan.conditions.clone());
        let end = Instant::now() + self.plan.period;
        let last = end + EXTRA_TIME + EXTRA_ROUND_TRIPS * self.plan.round_trip;
        let mut next = Instant::now() + self.random.duration_below(self.plan.interval);
        loop {
            let first = self.undo.keys().next().map_or(next, |(at, _)| next.min(*at));
            if let Some((node, fault)) = self.cluster.run_until(first).await? {
                self.count(fault);
                self.schedule_start(node);
                continue;
            }
            if let Some(entry) = self.undo.first_entry().filter(|entry| entry.key().0 <= first) {
                let undo = entry.remove();
                self.end_fault(undo)?;
                continue;
            }
            self.faults.traffic = self.cluster.switch.traffic();
            self.faults.torn = self.cluster.torn();
            self.faults.slowed = self.cluster.slowed();
            if let transfers @ 1.. = self.cluster.transfers() {
                self.faults.counts.insert(FaultKind::LeadershipTransfer, transfers);
            }
            if let changed @ 1.. = self.cluster.membership_changes() {
                self.faults.counts.insert(FaultKind::MembershipChange, changed as u64);
            }
            if let backups @ 1.. = self.cluster.backups() {
                self.faults.counts.insert(FaultKind::Backup, backups);
            }
            let is_over = first >= end;
            if is_over && (first >= last || self.faults.missing(self.plan).is_empty()) {
                break;
            }
            let kinds = if is_over {
                self.faults.overdue(self.plan)
            } else {
                self.plan.kinds.iter().copied().collect()
            };
            if !kinds.is_empty() {
                let fault = kinds[self.random.below(kinds.len() as u64) as usize];
                self.inject(fault).await?;
            }
            next = Instant::now() + self.random.duration_below(self.plan.interval);
        }
        self.cluster.heal();
        for node in self.cluster.nodes() {
            if !self.cluster.runs(node) {
                self.cluster.start(node)?;
            }
        }
        Ok(())
    }

    async fn inject(&mut self, fault: FaultKind) -> Result<(), String> {
        let nodes = self.cluster.nodes();
        let any = nodes[self.random.below(nodes.len() as u64) as usize];
        let is_aimed = self.plan.aims_at_leader && self.random.below(2) == 0;
        let target = self.cluster.leader().filter(|_| is_aimed).map_or(any, |ballot| ballot.node);
        let injected = match fault {
            FaultKind::Crash => self.stop(target, VirtualCluster::crash),
            FaultKind::Kill => self.stop(target, VirtualCluster::kill),
            FaultKind::CrashAll => {
                let crash = |node| self.stop(node, VirtualCluster::crash);
                let crashed: Vec<_> = nodes.into_iter().map(crash).collect();
                crashed.contains(&true)
            }
            FaultKind::Pause => {
                let runs = self.cluster.runs(target);
                let duration = self.random_duration(self.plan.duration);
                self.cluster.pause(target, duration);
                runs
            }
            FaultKind::Partition => {
                let (_, links) = partitions::draw(self.random, &nodes);
                let duration =
                    Duration::from_millis(100) + self.random_duration(self.plan.duration);
                self.cut_clients(target, duration);
                self.cut(links, duration)
            }
            FaultKind::LinkFlap => {
                let others = nodes.iter().filter(|node| **node != target);
                let links = others.map(|node| (target, *node)).collect();
                let duration = FLAPS[self.random.below(FLAPS.len() as u64) as usize];
                self.cut(links, Duration::from_millis(duration))
            }
            FaultKind::SyncError => {
                // Counted when the node stops because of it.
                self.cluster.fail_next_sync(target);
                false
            }
            FaultKind::DiskFull => {
                let filled = self.cluster.fill_disk(target, true);
                if filled {
                    let duration = self.random_duration(self.plan.duration);
                    self.schedule(duration, Undo::FreeSpace(target));
                }
                filled
            }
            FaultKind::BitFlip | FaultKind::MisdirectedWrite | FaultKind::DiskLost => {
                self.damage_disk(target, fault).await
            }
            FaultKind::MembershipChange => {
                // Excluded: added and removed nodes. The machines of a cluster are fixed, so only
                // roles change. A change is counted when it is chosen.
                self.cluster.change_role(target)?;
                false
            }
            FaultKind::Backup => {
                // Counted when the administrator receives the answer.
                self.cluster.back_up(target)?;
                false
            }
            FaultKind::SlowStateMachine => {
                let longest = if self.random.below(2) == 0 { SLOW_CALL_MAX } else { BLOCK_MAX };
                let call_time = self.random.duration_below(longest);
                let lasts = self.random_duration(self.plan.duration);
                self.cluster.slow_down_service(target, call_time, lasts)
            }
            FaultKind::Freeze | FaultKind::QuietHours => {
                unreachable!("no plan contains this kind")
            }
            FaultKind::ClockJump => {
                let by = self.random_duration(self.plan.duration);
                self.cluster.jump(target, by);
                true
            }
            FaultKind::LeadershipTransfer => {
                // Counted when the administrator receives the answer.
                let to = (self.random.below(2) == 0).then_some(target);
                self.cluster.transfer(to)?;
                false
            }
        };
        if injected {
            self.count(fault);
        }
        Ok(())
    }

    fn count(&mut self, fault: FaultKind) {
        *self.faults.counts.entry(fault).or_default() += 1;
    }

    fn stop(&mut self, node: NodeId, how: fn(&mut VirtualCluster, NodeId)) -> bool {
        let runs = self.cluster.runs(node);
        if runs {
            how(self.cluster, node);
            self.schedule_start(node);
        }
        runs
    }

    fn cut(&mut self, links: CutLinks, duration: Duration) -> bool {
        let injected = !links.is_empty();
        links.iter().for_each(|(from, to)| self.cluster.cut(*from, *to));
        self.schedule(duration, Undo::Reconnect(links));
        injected
    }

    /// One client in four loses its link to a node, and another one only the replies.
    fn cut_clients(&mut self, node: NodeId, duration: Duration) {
        for client in 0..self.plan.clients {
            match self.random.below(4) {
                0 => self.cluster.cut_client(node, client),
                1 => self.cluster.lose_replies(node, client),
                _ => continue,
            }
            self.schedule(duration, Undo::ReconnectClient(node, client));
        }
    }

    /// Damages the disk of a node permanently, if the cluster can make progress without this node.
    async fn damage_disk(&mut self, node: NodeId, fault: FaultKind) -> bool {
        let intact = self.cluster.intact();
        let remaining: Vec<_> = intact.iter().copied().filter(|other| *other != node).collect();
        let can_lose_node = remaining.len() > 1 && self.cluster.can_make_progress_with(&remaining);
        // Excluded: the loss of a needed node, which nothing replaces. Also damage after a crash:
        // at the end of the log it looks like a torn write.
        if !can_lose_node || !self.cluster.runs(node) {
            return false;
        }
        self.cluster.damage(node, fault, self.random).await;
        self.schedule_start(node);
        true
    }

    fn schedule_start(&mut self, node: NodeId) {
        let delay = self.random_duration(self.plan.duration);
        self.schedule(delay, Undo::Start(node));
    }

    fn schedule(&mut self, delay: Duration, undo: Undo) {
        self.number += 1;
        self.undo.insert((Instant::now() + delay, self.number), undo);
    }

    fn random_duration(&mut self, max: Duration) -> Duration {
        self.random.duration_below(max)
    }

    fn end_fault(&mut self, undo: Undo) -> Result<(), String> {
        match undo {
            Undo::Start(node) if self.cluster.runs(node) => {}
            Undo::Start(node) => self.cluster.start(node)?,
            Undo::ReconnectClient(node, client) => self.cluster.reconnect_client(node, client),
            Undo::FreeSpace(node) => {
                self.cluster.fill_disk(node, false);
            }
            Undo::Reconnect(links) => {
                links.iter().for_each(|(from, to)| self.cluster.reconnect(*from, *to))
            }
        }
        Ok(())
    }
}
