//! Injects faults into nodes, links, disks and clocks, and restarts nodes.

use std::fmt::Display;
use std::time::Duration;

use paxos_actors::internal::{DiskOperation, Inspection};
use paxos_core::internal::{ElectionMessage, Recovered};
use paxos_core::{
    Envelope, FrameworkVersion, Input, LocalMessage, Message, NodeId, RoleKind, Slot, Time,
};
use paxos_machines::partitions;

use super::events::Event;
use super::host::{CLUSTER, Host};
use super::node::{ROLE_KINDS, Running};
use super::old_disks::point_of;
use super::plan::FaultKind;
use super::situations::Situation;
use super::world::{FAULT_EXTENSION_MAX, PROGRESS_WITHIN, World};
use crate::checkers::recovery;

/// How the process of a node ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopKind {
    /// Normal shutdown: everything is written and marked as synced. The power fails later.
    Shutdown,
    /// The process is killed at any moment, but the operating system keeps running. Written data
    /// stays readable, synced or not, until the power fails.
    Kill,
    /// The power fails.
    PowerFailure,
}

impl World<'_> {
    /// Schedules the next fault of a kind, after a random time of up to twice its average interval.
    pub(super) fn schedule_fault(&mut self, fault: FaultKind) {
        if let Some(rate) = self.plan.faults.get(&fault).copied() {
            let delay = self.random_duration(rate.interval * 2);
            self.schedule(delay, Event::Fault(fault));
        }
    }

    pub(super) fn inject_fault(&mut self, fault: FaultKind) -> Result<(), String> {
        if self.healed.is_some() || self.is_over(fault) {
            return Ok(());
        }
        let duration = self.plan.faults.get(&fault).map(|rate| rate.duration);
        let duration = duration.unwrap_or_default();
        let nodes: Vec<_> = self.hosts.keys().copied().collect();
        let target = nodes[self.random.below(nodes.len() as u64) as usize];
        let injected = match fault {
            FaultKind::Crash => self.crash(target, duration, StopKind::PowerFailure),
            FaultKind::Kill => self.crash(target, duration, StopKind::Kill),
            FaultKind::CrashAll => {
                let crash = |node| self.crash(node, duration, StopKind::PowerFailure);
                let crashed = nodes.iter().copied().map(crash).collect::<Vec<_>>();
                crashed.contains(&true)
            }
            FaultKind::Pause => self.pause(target, duration),
            FaultKind::Freeze => self.freeze(target, duration),
            FaultKind::Partition => self.partition(&nodes, duration),
            FaultKind::LinkFlap => self.flap_links(&nodes),
            FaultKind::SyncError => {
                self.set_disk_fault(target, |faults| faults.fail_next_sync = true)
            }
            // Nodes take snapshots at the same slots, so equal disks fill up at the same time.
            FaultKind::DiskFull if self.random.below(4) == 0 => {
                let filled =
                    nodes.iter().map(|node| self.fill_disk(*node, duration)).collect::<Vec<_>>();
                filled.contains(&true)
            }
            FaultKind::DiskFull => self.fill_disk(target, duration),
            FaultKind::SlowStateMachine => self.block_state_machine(target, duration),
            FaultKind::BitFlip | FaultKind::MisdirectedWrite | FaultKind::DiskLost => {
                self.damage_disk(target, fault)
            }
            FaultKind::ClockJump => self.advance_clock(target, duration),
            FaultKind::MembershipChange => self.change_membership(),
            FaultKind::LeadershipTransfer => self.transfer(),
            FaultKind::Backup => self.back_up()?,
            FaultKind::QuietHours => self.begin_quiet_hours(),
        };
        if injected {
            // A membership change is counted when it is chosen, and quiet hours when they pass.
            let counted =
                u64::from(!matches!(fault, FaultKind::MembershipChange | FaultKind::QuietHours));
            *self.faults.counts.entry(fault).or_default() += counted;
            self.trace(target, || format!("-- {fault:?}"));
            self.schedule_fault(fault);
        } else {
            // The fault was impossible, for example because the node was down: retry soon.
            let delay = self.random_duration(Duration::from_secs(1));
            self.schedule(delay, Event::Fault(fault));
        }
        Ok(())
    }

    /// Whether a kind of fault no longer occurs. After the fault period, only kinds that have not
    /// occurred yet are injected. Frequent crashes, for example, can delay a leadership transfer.
    fn is_over(&self, fault: FaultKind) -> bool {
        let after_fault_period = self.now >= Time(0).after(self.plan.fault_period);
        after_fault_period && self.faults.counts.contains_key(&fault)
    }

    /// Stops a node because of an error. At random, the operating system also loses power.
    ///
    /// # Errors
    /// If the node stops because its disk is full, which it must not do.
    pub(super) fn stop_on_error(
        &mut self,
        node: NodeId,
        error: &dyn Display,
    ) -> Result<(), String> {
        self.trace(node, || format!("stops: {error}"));
        let message = error.to_string();
        let need_space = [DiskOperation::Prepare, DiskOperation::Write];
        // In the simulation, these operations fail only if the disk is full.
        if need_space.iter().any(|operation| message.contains(&format!("cannot {operation}"))) {
            return Err(format!("space: {node} stops because its disk is full: {error}"));
        }
        let stop_kind =
            if self.random.below(2) == 0 { StopKind::Kill } else { StopKind::PowerFailure };
        self.stop(node, stop_kind);
        Ok(())
    }

    /// Ends the process of a node. `stop_kind` determines which data stays on its disk.
    pub(super) fn stop(&mut self, node: NodeId, stop_kind: StopKind) {
        let genesis = self.genesis();
        let close_fails = matches!(stop_kind, StopKind::Shutdown)
            && self.call_applier(node, |applier, host| Ok(applier.close(host).is_err()))
                == Ok(Some(true));
        let Some(mut running) = self.running.remove(&node) else { return };
        let Some(host) = self.hosts.get_mut(&node) else { return };
        let busy = running.pending_writes() > 0;
        let in_write = self.random.below(2) == 0;
        let in_snapshot = self.random.below(2) == 0;
        match stop_kind {
            StopKind::Shutdown => {
                running.mark_synced();
                host.may_lack_note |= close_fails;
            }
            StopKind::Kill => {
                // The process ends during the last write or while it takes a snapshot.
                host.disk().faults.stop_after = Some(self.random.below(12));
                running.complete_write().ok();
                running.take_snapshot(genesis, self.bug).ok();
            }
            StopKind::PowerFailure => {
                host.may_lack_note = true;
                // The power fails during the last write or while the node takes a snapshot.
                if in_write {
                    host.disk().faults.fail_next_sync = true;
                    running.complete_write().ok();
                }
                if in_snapshot {
                    host.disk().faults.fail_next_sync = true;
                    running.take_snapshot(genesis, self.bug).ok();
                }
            }
        }
        drop(running);
        let mut disk = host.disk.lock();
        // Excluded: a start on a disk that is still full. The start may need space, and no
        // simulated operator frees it.
        disk.faults = paxos_actors::internal::Faults::default();
        if stop_kind != StopKind::Kill {
            disk.crash(|bound| self.random.below(bound));
        }
        drop(disk);
        self.faults.torn += u64::from(busy && stop_kind == StopKind::PowerFailure);
        if !host.lost {
            let delay = Duration::from_millis(1 + self.random.below(200));
            self.schedule(delay, Event::Restart(node));
        }
    }

    fn crash(&mut self, node: NodeId, duration: Duration, stop_kind: StopKind) -> bool {
        if !self.running.contains_key(&node) {
            return false;
        }
        // `stop` schedules a restart, which waits until the pause ends.
        let until = self.now.after(self.random.duration_below(duration));
        self.stop(node, stop_kind);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.paused_until = until;
        }
        true
    }

    /// Suspends a virtual machine together with its clock, so the node does not notice that time
    /// has passed.
    pub(super) fn freeze(&mut self, node: NodeId, duration: Duration) -> bool {
        let until = self.now.after(self.random.duration_below(duration * 2));
        match self.hosts.get_mut(&node) {
            Some(host) if self.running.contains_key(&node) && host.paused_until <= self.now => {
                host.paused_until = until;
                host.clock.stop_for(until.since(self.now));
                true
            }
            _ => false,
        }
    }

    fn pause(&mut self, node: NodeId, duration: Duration) -> bool {
        let until = self.now.after(self.random.duration_below(duration * 2));
        match self.hosts.get_mut(&node) {
            Some(host) if self.running.contains_key(&node) => {
                host.paused_until = host.paused_until.max(until);
                true
            }
            _ => false,
        }
    }

    fn partition(&mut self, nodes: &[NodeId], duration: Duration) -> bool {
        let (shape, links) = partitions::draw(&mut self.random, nodes);
        if links.is_empty() {
            return false;
        }
        self.trace(nodes[0], || format!("-- {shape:?}"));
        let key = self.random.draw();
        self.partitions.insert(key, links);
        let delay = Duration::from_millis(100) + self.random_duration(duration * 2);
        self.schedule(delay, Event::EndPartition(key));
        true
    }

    /// Cuts all links from one node for 125, 250 or 500 ms, about the time of an election.
    fn flap_links(&mut self, nodes: &[NodeId]) -> bool {
        let period = Duration::from_millis([125, 250, 500][self.random.below(3) as usize]);
        let from = nodes[self.random.below(nodes.len() as u64) as usize];
        let links: partitions::CutLinks =
            nodes.iter().filter(|to| **to != from).map(|to| (from, *to)).collect();
        let key = self.random.draw();
        self.partitions.insert(key, links);
        self.schedule(period, Event::EndPartition(key));
        true
    }

    /// A message has met a stopped node or a cut link. If it is a heartbeat, its sender learns of a
    /// closed port. Behind a cut link, or after a quick restart, the node is in fact running.
    pub(super) fn report_closed_port(&mut self, envelope: &Envelope) {
        let Envelope { from, to, message } = envelope;
        // Excluded: closed ports of other nodes than the leader. The election role ignores them.
        if self.plan.closed_ports
            && let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = message
            && heartbeat.leader.is_some_and(|leader| leader.node == *to)
        {
            self.counts.closed_ports += 1;
            let delay = self.random_duration(self.plan.latency);
            self.post(delay, Envelope::local(*from, LocalMessage::PortClosed { node: *to }));
        }
    }

    /// Sets a fault on the disk of a node. Returns false if the node does not run.
    pub(super) fn set_disk_fault(
        &mut self,
        node: NodeId,
        set: impl FnOnce(&mut paxos_actors::internal::Faults),
    ) -> bool {
        let Some(host) = self.hosts.get(&node).filter(|_| self.running.contains_key(&node)) else {
            return false;
        };
        set(&mut host.disk().faults);
        true
    }

    /// Damages the disk of a node permanently, if the other nodes can make progress without it.
    fn damage_disk(&mut self, node: NodeId, fault: FaultKind) -> bool {
        // Excluded: the loss of a disk that the cluster needs. No checker could tell a cluster that
        // rightly waits from one that hangs.
        if !self.can_lose(node) || !self.running.contains_key(&node) {
            return false;
        }
        // Excluded: damage after a crash. At the end of the log it looks like a torn write, so a
        // shutdown marks all records as synced first.
        self.stop(node, StopKind::Shutdown);
        let is_trimmed_witness =
            |host: &Host| !host.role.learns() && host.durable.trimmed > Slot::FIRST;
        if self.snapshots.is_ahead_of_all(node) && self.hosts.values().any(is_trimmed_witness) {
            self.situations.record(Situation::OnlySnapshotIsLost);
        }
        self.snapshots.disk_lost(node);
        let random = &mut self.random;
        let Some(host) = self.hosts.get_mut(&node) else { return false };
        // Excluded: damage in released segments that wait for their removal. No start reads them.
        let log = Inspection::begin(Box::new(host.disk.clone()), None, CLUSTER, node);
        let released = log.map_or(0, |log| log.released().len());
        if released > 0 {
            self.situations.record(Situation::DamagedDiskHasReleasedSegment);
        }
        let mut disk = host.disk.lock();
        let names = disk.names();
        let mut segments = names.iter().filter(|name| name.ends_with(".seg")).skip(released);
        let newest = names.iter().rfind(|name| name.ends_with(".snap"));
        let newest = newest.filter(|_| fault == FaultKind::BitFlip && random.below(2) == 0);
        let Some(name) = newest.or_else(|| segments.next()) else { return false };
        match fault {
            FaultKind::DiskLost => names.iter().for_each(|name| disk.delete(name)),
            FaultKind::MisdirectedWrite => {
                let bytes = disk.contents(name).map(<[u8]>::to_vec).unwrap_or_default();
                let mut damaged = bytes.clone();
                let sector = 513 + random.below(256) as usize;
                if let Some(first) = damaged.get_mut(512..544) {
                    first.copy_from_slice(&bytes[sector..sector + 32]);
                }
                disk.overwrite(name, damaged);
            }
            _ => {
                // Excluded: flips outside the first header of a file. That header follows the seal
                // and is never zero, while a flip in unused zeros need not stop the node.
                let from = if newest.is_some() { 0 } else { 512 };
                disk.flip(name, from + random.below(32) as usize, random.below(8) as u32);
            }
        }
        drop(disk);
        host.damaged = true;
        true
    }

    /// Whether the remaining undamaged nodes can make progress without this one.
    pub(super) fn can_lose(&self, node: NodeId) -> bool {
        let remaining = |host: &&Host| self.is_intact(host) && host.me != node;
        let remaining: Vec<_> = self.hosts.values().filter(remaining).map(|host| host.me).collect();
        // Excluded: a loss that leaves one node. Planned network faults could no longer occur.
        remaining.len() > 1
            && self
                .active_memberships()
                .all(|membership| self.can_make_progress(membership, &remaining))
    }

    pub(super) fn advance_clock(&mut self, node: NodeId, by: Duration) -> bool {
        let Some(host) = self.hosts.get_mut(&node) else { return false };
        host.clock.jump(by);
        ROLE_KINDS.into_iter().for_each(|kind| self.schedule_timer(node, kind));
        true
    }

    pub(super) fn restart(&mut self, node: NodeId) -> Result<(), String> {
        let now = self.now;
        let seed = self.random.draw();
        let Some(host) = self.hosts.get_mut(&node) else { return Ok(()) };
        let is_down = self.conditions.down.contains(&node);
        if is_down || host.lost || self.running.contains_key(&node) {
            return Ok(());
        }
        if host.paused_until > now {
            let delay = host.paused_until.since(now);
            self.schedule(delay, Event::Restart(node));
            return Ok(());
        }
        self.install_framework(node);
        let Some(host) = self.hosts.get_mut(&node) else { return Ok(()) };
        // Excluded: a node that goes back to the old program of the service. It would have to stop
        // once the version has risen, so every restart installs the new one.
        host.service_version = match host.service_version {
            0 => self.plan.membership.service_version,
            _ => self.plan.last_service_version(),
        };
        host.may_lack_note |= host.release < FrameworkVersion::V4;
        host.program = self.defects.program;
        let (running, recovered) = match host.start(&self.plan, seed, now, self.bug) {
            Ok(started) => started,
            Err(message) => {
                host.lost = true;
                let damaged = host.damaged;
                self.trace(node, || format!("does not start: {message}"));
                self.begin_rejoin(node);
                let refusal = format!("recovery: {node} rejects an undamaged disk: {message}");
                return if damaged { Ok(()) } else { Err(refusal) };
            }
        };
        if host.damaged {
            return Err(format!("recovery: {node} starts from a damaged disk"));
        }
        recovery::check(&host.durable, &recovered).map_err(|error| format!("{node}: {error}"))?;
        if self.has_all_votes() {
            self.check_recovered(node, &running, &recovered)?;
        }
        let first = running.replica().next();
        let has_verdicts = self.plan.failing_commands.is_some();
        let unapplied = if has_verdicts { recovered.chosen(first) } else { Default::default() };
        self.hosts.entry(node).and_modify(|host| host.durable = recovered);
        // A membership change may have been written just before the process ended.
        self.apply_chosen_membership();
        for (slot, (_, value)) in unapplied {
            self.check_verdict(slot, &value)?;
            self.draw_failing_hook(slot);
        }
        self.replication.started(node, running.next().unwrap_or(first));
        self.trace(node, || format!("starts, incarnation {}", running.incarnation()));
        self.start_roles(node, running)
    }

    fn check_recovered(
        &mut self,
        node: NodeId,
        running: &Running,
        recovered: &Recovered,
    ) -> Result<(), String> {
        let reported = self.reported.get(&node).copied().unwrap_or_default();
        if !recovered.synced().covers(&reported) {
            return Err(format!("recovery: the peers of {node} would reject it: {reported}"));
        }
        if let Some(newest) = running.snapshots.stored().last() {
            self.snapshots.stored(node, newest.end);
        }
        self.snapshots.trimmed(node, recovered.trimmed)?;
        for (slot, (ballot, value)) in &recovered.accepted {
            let record = paxos_core::internal::Record::Accepted {
                slot: *slot,
                ballot: *ballot,
                value: value.clone(),
            };
            self.agreement.synced(self.member_id(node), &record)?;
        }
        Ok(())
    }

    fn start_roles(&mut self, node: NodeId, mut running: Running) -> Result<(), String> {
        let start_messages = std::mem::take(&mut running.start_messages);
        self.running.insert(node, running);
        self.replay_log(node)?;
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        if self.plan.late_faults.rolls_back_disks {
            let waiting = running.applier.held().slots();
            self.ancestry.started(node, point_of(running.replica()), waiting)?;
        }
        for message in start_messages {
            let message = Message::Local(message);
            self.post(Duration::ZERO, Envelope { from: node, to: node, message });
        }
        self.start_upkeep(node)?;
        self.report_deadline(node);
        self.input(node, RoleKind::Election, Input::Timeout)
    }

    /// Ends all faults once the planned ones have occurred: links work, disks have space and nodes
    /// restart. Paused nodes stay paused until the scheduled end of their pause, since their events
    /// are already postponed to that time.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        let extension = self.now.since(Time(0).after(self.plan.fault_period));
        if extension < FAULT_EXTENSION_MAX && !self.faults.missing(&self.plan).is_empty() {
            self.schedule(Duration::from_secs(1), Event::EndFaults);
            return Ok(());
        }
        self.healed = Some(self.now);
        let pauses = self.clients.iter().map(|client| client.operations_left).max().unwrap_or(0);
        let average_pause = self.plan.think_time / 2;
        if average_pause.as_micros() * u128::from(pauses) > PROGRESS_WITHIN.as_micros() {
            self.situations.record(Situation::LongPausesRemain);
        }
        self.stop_removed_nodes();
        self.finish_upgrades();
        self.finish_framework_upgrade();
        self.partitions.clear();
        for host in self.hosts.values_mut() {
            let mut disk = host.disk.lock();
            disk.faults = paxos_actors::internal::Faults::default();
        }
        let down: Vec<_> =
            self.hosts.keys().filter(|node| !self.running.contains_key(node)).copied().collect();
        down.into_iter().for_each(|node| self.schedule(Duration::ZERO, Event::Restart(node)));
        Ok(())
    }
}
