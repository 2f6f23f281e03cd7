//! Drives the roles of all nodes: their inputs, timers, effects, messages and writes.

use std::hash::Hash;
use std::time::Duration;

use paxos_actors::internal::MessageAdmission;
use paxos_core::internal::{ElectionMessage, Life, UpkeepInput};
use paxos_core::{
    Effect, Envelope, Input, LocalMessage, Message, NodeId, Persist, RoleKind, receivers,
};

use super::events::Event;
use super::full_disks::SPACE_RETRY;
use super::node::{ROLE_KINDS, Running};
use super::world::World;
use crate::checkers::memory;
use crate::checkers::{durability, promises, window};

impl World<'_> {
    pub(super) fn deliver(&mut self, envelope: Envelope, incarnation: u64) -> Result<(), String> {
        let admission = self.admission_at_receiver(&envelope);
        let Some((running, admission)) = self.running.get_mut(&envelope.to).zip(admission) else {
            self.report_closed_port(&envelope);
            return Ok(());
        };
        if envelope.from == envelope.to && running.incarnation() != incarnation {
            return Ok(());
        }
        if admission == MessageAdmission::Forked {
            return Ok(());
        }
        running.service_timers.on_delivery(&envelope.message);
        if let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = &envelope.message {
            running.retained().on_heartbeat(envelope.from, heartbeat.next);
        }
        envelope.hash(&mut self.hash);
        self.trace(envelope.to, || envelope.to_string());
        self.links.on_arrival(&envelope, self.now);
        let (plain, life) = self.unmarked(&envelope);
        self.leadership.delivered(&plain);
        if let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = &envelope.message
            && Life::of(heartbeat.incarnation) == self.hosts[&envelope.from].life
        {
            let known = self.reported.entry(envelope.from).or_default();
            *known = known.raised(heartbeat.synced);
        }
        self.check_granted_lease(&plain, life)?;
        if self.is_from_removed_node(&envelope) {
            return Ok(());
        }
        let Envelope { from, to, message } = envelope;
        let [others @ .., last] = receivers(&message) else { return Ok(()) };
        for kind in others {
            self.deliver_if_admitted(admission, (from, to), *kind, message.clone())?;
        }
        self.deliver_if_admitted(admission, (from, to), *last, message)?;
        self.block_roles(to, self.plan.handling);
        Ok(())
    }

    fn deliver_if_admitted(
        &mut self,
        admission: MessageAdmission,
        link: (NodeId, NodeId),
        kind: RoleKind,
        message: Message,
    ) -> Result<(), String> {
        if admission.reaches(kind) {
            return self.deliver_to_role(link, kind, message);
        }
        self.counts.queues.to_acceptors += u64::from(kind == RoleKind::Acceptor);
        self.counts.queues.to_learners += u64::from(kind == RoleKind::Learner);
        Ok(())
    }

    /// Blocks the roles of a node for this time. Their messages wait.
    pub(super) fn block_roles(&mut self, node: NodeId, duration: Duration) {
        let until = self.now.after(duration);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.paused_until = host.paused_until.max(until);
        }
    }

    pub(super) fn on_timer_event(&mut self, node: NodeId, kind: RoleKind) -> Result<(), String> {
        let now = self.now;
        let Some(host) = self.hosts.get(&node) else { return Ok(()) };
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let timer = running.timer(kind);
        timer.fires_at = timer.fires_at.filter(|fires_at| *fires_at > now);
        match timer.deadline {
            Some(deadline) if host.clock.time_at(now) >= deadline => {
                timer.deadline = None;
                self.trace(node, || format!("{kind:?} timer"));
                self.block_roles(node, self.plan.handling);
                self.input(node, kind, Input::Timeout)?;
                let is_checked = kind == RoleKind::Proposer && self.has_all_votes();
                if is_checked { self.check_idle_leader(node) } else { Ok(()) }
            }
            _ => {
                self.schedule_timer(node, kind);
                Ok(())
            }
        }
    }

    /// Schedules a timer event for a role's deadline. An event that is too early costs less than a
    /// new event for each change of the deadline.
    pub(super) fn schedule_timer(&mut self, node: NodeId, kind: RoleKind) {
        let (Some(host), Some(running)) = (self.hosts.get(&node), self.running.get_mut(&node))
        else {
            return;
        };
        let timer = running.timer(kind);
        let Some(deadline) = timer.deadline else { return };
        let delay = host.clock.until(deadline, self.now);
        let due = self.now.after(delay);
        if timer.fires_at.is_none_or(|fires_at| fires_at > due) {
            timer.fires_at = Some(due);
            self.schedule(delay, Event::Timer(node, kind));
        }
    }

    pub(super) fn input(
        &mut self,
        node: NodeId,
        kind: RoleKind,
        input: Input,
    ) -> Result<(), String> {
        let (Some(host), Some(running)) = (self.hosts.get(&node), self.running.get_mut(&node))
        else {
            return Ok(());
        };
        let now = host.clock.time_at(self.now);
        if let Input::Message(_, Message::Local(LocalMessage::Propose { proposal, .. })) = &input {
            self.replication.received(node, now, proposal);
        }
        let mut effects = std::mem::take(&mut self.effects);
        running.handle(kind, now, input, &mut effects, self.bug);
        running.check_role(kind, now, self.bug)?;
        match running.take_request(kind, &mut effects) {
            Some(Effect::StoreLease(length)) => {
                running.requested_lease = length;
                let write = Event::WriteLease(node, running.incarnation());
                self.schedule_store_step(write);
            }
            Some(Effect::Beat { .. }) => self.on_beat(node),
            Some(Effect::ReadLog(fetch)) => self.read_log(node, fetch)?,
            Some(Effect::ReadVotes(fetch)) => {
                if let Some(eviction) = &mut running.eviction {
                    eviction.queued.push(fetch);
                }
            }
            Some(Effect::Stamps { stamp, at }) => {
                self.upkeep_input(node, UpkeepInput::Stamps { stamp, at })?;
            }
            _ => {}
        }
        self.schedule_timer(node, kind);
        let done = effects.drain(..).try_for_each(|effect| self.perform(node, effect));
        self.effects = effects;
        done
    }

    /// Passes an input to every role of a node.
    pub(super) fn input_for_all_roles(
        &mut self,
        node: NodeId,
        input: &Input,
    ) -> Result<(), String> {
        let Some(host) = self.hosts.get(&node) else { return Ok(()) };
        let now = host.clock.time_at(self.now);
        let mut effects = Vec::new();
        for kind in ROLE_KINDS {
            let Some(running) = self.running.get_mut(&node) else { break };
            let has_new_deadline = running.handle_common(kind, now, input, &mut effects);
            running.check_role(kind, now, self.bug)?;
            if has_new_deadline {
                self.schedule_timer(node, kind);
            }
        }
        effects.into_iter().try_for_each(|effect| self.perform(node, effect))
    }

    fn perform(&mut self, node: NodeId, effect: Effect) -> Result<(), String> {
        match &effect {
            Effect::LeaderChanged(change) => {
                self.trace(node, || match change.leader {
                    Some(ballot) => format!("the leader is {ballot}: {}", change.why),
                    None => format!("no leader: {}", change.why),
                });
                self.leaders.extend(change.leader);
                self.record_leader_report(node, change);
            }
            Effect::MembershipChanged(status) => self.on_membership_status(node, status.clone())?,
            _ => {}
        }
        let effect = match UpkeepInput::of_effect(effect) {
            Ok(input) => return self.upkeep_input(node, input),
            Err(effect) => effect,
        };
        match effect {
            Effect::Send(envelope) => self.send(envelope),
            Effect::Persist(persist) => self.write(node, persist),
            Effect::Apply { slot, value } => {
                self.trace(node, || format!("applies {slot} {value}"));
                if self.has_all_votes() {
                    self.agreement.applied(node, slot, &value)?;
                    self.replication.applies(node, slot, &value)?;
                }
                if let Some(running) = self.running.get(&node) {
                    self.situations.on_apply(running.replica(), slot, &value);
                }
                if self.plan.failing_commands.is_some() {
                    self.check_verdict(slot, &value)?;
                    self.draw_failing_hook(slot);
                }
                self.submit_effect(node, Effect::Apply { slot, value })
            }
            Effect::Restore { next } => {
                self.trace(node, || format!("restores the snapshot of every slot below {next}"));
                if self.has_all_votes() {
                    self.replication.restored(node, next)?;
                }
                self.submit_effect(node, Effect::Restore { next })
            }
            Effect::ReadChunk { to, snapshot, offset, bytes } => {
                self.read_chunk(node, to, (snapshot, offset), bytes)
            }
            Effect::WriteChunk { snapshot, offset, bytes } => {
                self.write_chunk(node, &snapshot, offset, &bytes)
            }
            Effect::Refuse { ticket, .. } => {
                self.on_refusal(node, ticket);
                Ok(())
            }
            Effect::ReadReady { ticket, next, level } => self.read_ready(node, ticket, next, level),
            Effect::Alarm(why) if self.has_all_votes() => Err(format!("alarms: {why}")),
            _ => Ok(()),
        }
    }

    pub(super) fn send(&mut self, envelope: Envelope) -> Result<(), String> {
        if let Some(MessageAdmission::Forked | MessageAdmission::Withheld) =
            self.admission_at_sender(&envelope)
        {
            return Ok(());
        }
        if let Some(host) = self.hosts.get(&envelope.from) {
            let (plain, _) = self.unmarked(&envelope);
            durability::check(&plain.message, &host.durable)?;
            if self.plan.log_memory_bytes.is_some() {
                let votes =
                    host.durable.accepted.iter().map(|(slot, (ballot, _))| (*slot, *ballot));
                promises::check(&plain.message, votes)?;
            }
        }
        if self.has_all_votes() {
            let next = self.replication.next(envelope.from);
            window::check(&envelope, next, self.plan.membership.alpha)?;
            self.leadership.sent(self.now, &envelope)?;
        }
        self.record_lease_request(&envelope);
        self.count_preferred_transfer(&envelope);
        self.timeline.sent(self.real_time(), &envelope);
        self.situations.on_send(&envelope, &self.leaders);
        if let Message::Local(LocalMessage::Propose { proposal, .. }) = &envelope.message {
            // The leader proposes an announcement, or a higher version of service or framework.
            self.replication.submitted(proposal);
        }
        if envelope.from == envelope.to {
            self.check_stamp(&envelope)?;
            self.record_local_message(&envelope);
            let delay = self.random_duration(Duration::from_micros(50));
            self.post(delay, envelope);
            return Ok(());
        }
        let link = (envelope.from, envelope.to);
        if self.partitions.values().any(|links| links.contains(&link)) {
            self.faults.cut += 1;
            self.report_closed_port(&envelope);
            return Ok(());
        }
        let loss = self.plan.loss_to.get(&envelope.to).copied().unwrap_or(self.plan.loss);
        if self.chance(loss, self.faults.lost) {
            self.faults.lost += 1;
            return Ok(());
        }
        if self.chance(self.plan.duplication, self.faults.duplicated) {
            self.faults.duplicated += 1;
            let bound = if self.random.below(10) == 0 { 60 } else { 2 };
            let delay = self.random_duration(Duration::from_secs(bound));
            self.post(delay, envelope.clone());
        }
        let Some(waits) = self.conditions.link_delay(&envelope, self.now) else {
            self.faults.lost += 1;
            return Ok(());
        };
        let has_bursts = self.healed.is_none();
        let counts = &mut self.counts.adaptation;
        let Some(transit) = self.links.transmit(&envelope, self.now, has_bursts, counts) else {
            return Ok(());
        };
        let mut delay =
            waits + transit + Duration::from_micros(50) + self.random_duration(self.plan.latency);
        if self.chance(self.plan.reordering, self.faults.reordered) {
            self.faults.reordered += 1;
            delay += self.random_duration(Duration::from_millis(300));
        }
        self.post(delay, envelope);
        Ok(())
    }

    /// Schedules a message. A local message is dropped if its node restarts before it arrives.
    pub(super) fn post(&mut self, delay: Duration, envelope: Envelope) {
        let mut incarnation = 0;
        if let Some(running) = self.running.get_mut(&envelope.from) {
            running.service_timers.on_post(&envelope.message);
            incarnation = running.incarnation();
        }
        self.schedule(delay, Event::Deliver(Box::new(envelope), incarnation));
    }

    fn write(&mut self, node: NodeId, persist: Persist) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if running.queue_write(persist) {
            self.schedule_sync(node);
        }
        memory::writes(node, self.running.get(&node).map_or(0, Running::pending_writes))
    }

    /// Schedules the end of a disk sync.
    pub(super) fn schedule_sync(&mut self, node: NodeId) {
        let slow = if self.random.below(50) == 0 && self.healed.is_none() { 10 } else { 1 };
        let delay = self.random_duration(self.plan.sync) * slow;
        let delay = delay.max(self.conditions.sync_delay(node, self.now));
        if let Some(running) = self.running.get(&node) {
            self.schedule(delay, Event::Synced(node, running.incarnation()));
        }
    }

    pub(super) fn synced(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if running.incarnation() != incarnation {
            return Ok(());
        }
        let aged_at = running.holds_aged_at.replace(self.now).unwrap_or(self.now);
        running.retained().pass_time(self.now.since(aged_at));
        let written = running.complete_write();
        self.report_disk_condition(node);
        let (records, then) = match written {
            Ok(Some(written)) => written,
            Ok(None) => {
                self.schedule(SPACE_RETRY, Event::Synced(node, incarnation));
                return Ok(());
            }
            Err(error) => {
                return self.stop_on_error(node, &error);
            }
        };
        for record in records {
            if self.has_all_votes() {
                self.agreement.synced(self.member_id(node), &record)?;
                self.apply_chosen_membership();
                self.snapshots.synced(node, &record)?;
            }
            if let Some(host) = self.hosts.get_mut(&node) {
                self.ancestry.synced(node, &record, &host.durable);
                host.durable.absorb(record);
            }
        }
        then.into_iter().try_for_each(|envelope| self.send(envelope))?;
        self.schedule_vote_reads(node);
        if self.running.get_mut(&node).is_some_and(Running::start_write) {
            self.schedule_sync(node);
        }
        self.report_logged(node)
    }
}
