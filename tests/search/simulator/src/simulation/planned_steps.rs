//! Steps of an operator, and slow disks, while some nodes are down or have just started. The
//! network works, so the checker `outages` can say how long commands may wait.
//!
//! A node with the highest priority must become the leader. Then one of these happens:
//!
//! - As many voters stop or restart as the leader can spare. The leader is then asked for a
//!   transfer, its disk stalls, or all disks stall during a transfer.
//! - The service of the leader blocks.
//! - Leadership is transferred without commands, and the successor must get a fencing number.
//! - A failed leader returns with batches, after it and its successor were idle for a minute.

use std::time::Duration;

use paxos_core::internal::{ClusterEntry, DiskCondition, LeaseChange, Operation, UpkeepInput};
use paxos_core::{Envelope, FrameworkVersion, NodeId, SessionId, Slot};

use super::cluster::STALL_DETECTION_TIME;
use super::host::BLOCKED_AFTER;
use super::plan::{Plan, Settings};
use super::upkeep::UpkeepEvent;
use super::world::World;
use crate::checkers::outages::Outage;

const IDENTITY: &str = "client/0";

/// A healthy cluster completes each preparation within this time.
const STEP_MAX: Duration = Duration::from_secs(30);

/// Longer than any outage that a step may cause.
const LONG_LEASE: Duration = Duration::from_secs(6);

/// By this time, the leader has noticed which nodes are down.
const NOTICED_WITHIN: Duration = Duration::from_secs(1);

const COMMAND_INTERVAL: Duration = Duration::from_millis(20);

impl Plan {
    /// The members and quorums of this plan on a fast network, with only planned steps as faults.
    pub fn with_planned_steps(self) -> Self {
        let mut settings = Settings::default();
        settings.election.policy = self.settings.election.policy;
        let mut plan = self.only_reordering().with_window(64);
        plan.adaptation.has_priorities = plan.adaptation.seed.is_multiple_of(3);
        Plan {
            has_planned_steps: true,
            clients: 2,
            operations: 5,
            think_time: Duration::from_millis(100),
            fault_period: Duration::from_secs(1),
            reordering: 0,
            local_reordering: 0,
            latency: Duration::from_millis(2),
            sync: Duration::from_millis(2),
            handling: Duration::ZERO,
            service_timers: false,
            wrong_dates: Default::default(),
            settings,
            ..plan.with_lease(Duration::from_millis(200), 50_000)
        }
    }
}

impl World<'_> {
    pub(super) fn take_planned_steps(&mut self) -> Result<(), String> {
        let leader = self.require("progress: there is no leader", Self::preferred_leader)?;
        match self.random.below(6) {
            0 if self.can_be_replaced(leader) => self.block_the_leader(leader)?,
            1 if self.can_be_replaced(leader) => self.transfer_without_commands(leader)?,
            2 if self.can_be_replaced(leader)
                && self.plan.framework == FrameworkVersion::LATEST =>
            {
                self.choose_late_batches(leader)?;
            }
            _ => self.step_with_missing_votes(leader)?,
        }
        let down: Vec<_> = self.conditions.down.iter().copied().collect();
        down.into_iter().try_for_each(|node| self.bring_back(node))
    }

    /// The leader, once no node that can lead has a higher priority.
    fn preferred_leader(&self) -> Option<NodeId> {
        let priority = |node| match self.plan.framework {
            FrameworkVersion::V1 => 0,
            _ => self.plan.adaptation.priority(node),
        };
        let best = self.plan.membership.candidates().map(priority).max();
        self.only_leader().filter(|leader| Some(priority(*leader)) == best)
    }

    fn can_be_replaced(&self, leader: NodeId) -> bool {
        self.can_lose(leader) && self.plan.membership.candidates().count() > 1
    }

    /// The leader transfers its leadership, or its disk stalls, while it may be the only node that
    /// can lead: as many nodes are down as its quorum allows, and others have just restarted.
    fn step_with_missing_votes(&mut self, leader: NodeId) -> Result<(), String> {
        if self.plan.framework > FrameworkVersion::V1 && self.random.below(2) == 0 {
            self.set_long_lease(leader)?;
        }
        let quorums = self.plan.membership.quorums.clone();
        for node in quorums.acceptors().filter(|node| *node != leader) {
            let works = quorums.is_phase2(self.running.keys().filter(|other| **other != node));
            if works && self.random.below(4) > 0 {
                self.take_down(node);
                self.run_for(COMMAND_INTERVAL)?;
                if self.random.below(2) == 0 {
                    self.bring_back(node)?;
                }
            }
        }
        self.run_for(NOTICED_WITHIN)?;
        let stall = self.random_duration(Duration::from_secs(4));
        match self.random.below(3) {
            0 => {
                self.transfer_to(leader, None);
                self.send_commands_after("a transfer", Duration::ZERO)
            }
            1 => {
                self.stall_disk(leader, stall);
                let is_needed =
                    !quorums.is_phase2(self.running.keys().filter(|other| **other != leader));
                let fault = if is_needed { stall } else { Duration::ZERO };
                self.send_commands_after("a slow sync of the leader", fault)
            }
            _ => {
                self.transfer_to(leader, None);
                self.run_until_resigned(leader)?;
                let stall = stall.min(STALL_DETECTION_TIME);
                quorums.acceptors().for_each(|node| self.stall_disk(node, stall));
                self.send_commands_after("a transfer with slow syncs", stall)
            }
        }
    }

    fn set_long_lease(&mut self, leader: NodeId) -> Result<(), String> {
        let change = ClusterEntry::Lease(LeaseChange::Fix(LONG_LEASE));
        let proposal = self.running[&leader].upkeep.status().propose_setting(&change, false);
        let proposal =
            proposal.map_err(|why| format!("leases: {leader} refuses a change: {why}"))?;
        self.send(Envelope::local(leader, proposal))?;
        self.require("leases: the acceptors do not store the new length", |world| {
            let mut acceptors = world.plan.membership.quorums.acceptors();
            acceptors.all(|node| world.hosts[&node].stored_lease == Some(LONG_LEASE)).then_some(())
        })?;
        // A node that has just started is silent for the shorter length only.
        self.run_for(LONG_LEASE)
    }

    fn block_the_leader(&mut self, leader: NodeId) -> Result<(), String> {
        self.block_state_machine_for(leader, 8 * BLOCKED_AFTER);
        self.send_commands_after("a call that blocks the leader", BLOCKED_AFTER)
    }

    /// The successor needs a fencing number, although no client sends it a batch.
    fn transfer_without_commands(&mut self, leader: NodeId) -> Result<(), String> {
        self.transfer_to(leader, None);
        self.run_for(NOTICED_WITHIN)?;
        self.require("progress: the leader gets no fencing number", Self::serving_leader).map(drop)
    }

    /// An idle leader fails with batches in its log, and returns after its successor was idle too.
    fn choose_late_batches(&mut self, leader: NodeId) -> Result<(), String> {
        let idle_time = Duration::from_secs(60);
        self.advance_all_clocks(idle_time);
        self.strand_at(leader, None)?;
        self.require("progress: there is no successor", Self::only_leader)?;
        self.run_for(NOTICED_WITHIN)?;
        self.advance_all_clocks(idle_time);
        self.bring_back(leader)?;
        // A command would take the slot of a late batch.
        self.run_for(2 * NOTICED_WITHIN)?;
        self.send_commands_after("the return of an old leader", Duration::ZERO)
    }

    /// Stalls the disk of a node: no sync ends before `duration` has passed. The log reports this
    /// after 1 s, and reports again when the disk works.
    pub(super) fn stall_disk(&mut self, node: NodeId, duration: Duration) {
        self.conditions.stalled.insert(node, self.now.after(duration));
        if duration > STALL_DETECTION_TIME {
            let stalled = (STALL_DETECTION_TIME, DiskCondition::Stalled);
            for (delay, condition) in [stalled, (duration, DiskCondition::Healthy)] {
                self.schedule_upkeep(delay, node, UpkeepEvent::Input(UpkeepInput::Disk(condition)));
            }
        }
    }

    /// Stops early enough for the promises of the next ballot to be unsynced.
    fn run_until_resigned(&mut self, leader: NodeId) -> Result<(), String> {
        let end = self.now.after(Duration::from_millis(50));
        while self.now < end && self.running[&leader].ballot().is_some() {
            self.run_for(Duration::from_micros(200))?;
        }
        Ok(())
    }

    /// Sends commands to every node that leads, and checks how long none is applied.
    fn send_commands_after(&mut self, step: &'static str, fault: Duration) -> Result<(), String> {
        self.trace(NodeId(0), || format!("-- {step}, which explains {fault:?}"));
        let mut outage = Outage::new(step, fault, self.now, self.applied_by_a_leader());
        let end = self.now.after(outage.limit() + NOTICED_WITHIN);
        while self.now < end {
            let leaders =
                self.running.iter().filter(|(_, running)| running.leads_under().is_some());
            for leader in leaders.map(|(node, _)| *node).collect::<Vec<_>>() {
                self.propose(leader, IDENTITY, vec![Operation::Close { session: SessionId(0) }])?;
            }
            self.run_for(COMMAND_INTERVAL)?;
            outage.observe(self.now, self.applied_by_a_leader())?;
        }
        self.counts.planned_steps += 1;
        Ok(())
    }

    fn applied_by_a_leader(&self) -> Slot {
        let leaders = self.running.values().filter(|running| running.leads_under().is_some());
        leaders.map(|running| running.replica().next()).max().unwrap_or_default()
    }

    fn require<T>(&mut self, lack: &str, find: impl Fn(&Self) -> Option<T>) -> Result<T, String> {
        self.wait_for(STEP_MAX, find)?.ok_or_else(|| lack.to_owned())
    }
}
