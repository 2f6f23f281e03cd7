//! Changes of the length of leases: their entries in the log, and the lengths that acceptors store.

use std::time::Duration;

use paxos_core::internal::{ClusterEntry, LeaseChange};
use paxos_core::{Envelope, Input, NodeId, Time, Value};

use super::events::Event;
use super::faults::StopKind;
use super::plan::FaultKind;
use super::world::World;

/// During the fault period, one in four steps of a store takes up to this long.
const SLOW_STORE: Duration = Duration::from_millis(500);

/// In a plan with crashes, one in this many steps of a store is preceded by a power failure.
const CRASH_ONE_IN: u64 = 24;

impl World<'_> {
    pub(super) fn schedule_lease_change(&mut self) {
        if let Some(interval) = self.plan.adaptation.lease_interval {
            let delay = self.adaptation_random.duration_below(2 * interval);
            self.schedule(delay, Event::ChangeLease);
        }
    }

    /// An operator asks each node for another length.
    pub(super) fn change_lease(&mut self) -> Result<(), String> {
        if !self.is_in_fault_period() {
            return Ok(());
        }
        self.schedule_lease_change();
        for node in self.running.keys().copied().collect::<Vec<_>>() {
            let random = &mut self.adaptation_random;
            let change = match random.below(6) {
                0 => LeaseChange::Follow,
                1 => LeaseChange::Fix(Duration::ZERO),
                2 | 3 => LeaseChange::Fix(Duration::from_millis(60 + random.below(340))),
                _ => LeaseChange::Fix(Duration::from_millis(400 + random.below(1600))),
            };
            let running = &self.running[&node];
            let mut status = running.upkeep.status().clone();
            self.bug.status_for_settings(&mut status);
            let change = ClusterEntry::Lease(change);
            if let Ok(proposal) = status.propose_setting(&change, running.full) {
                self.send(Envelope::local(node, proposal))?;
            }
        }
        Ok(())
    }

    /// The first node applies a chosen value.
    pub(super) fn count_lease_change(&mut self, value: &Value) {
        let Value::Commands(batch) = value else { return };
        let counts = &mut self.counts.adaptation;
        match ClusterEntry::decode(&batch.bytes) {
            Some(ClusterEntry::Lease(LeaseChange::Measured(_))) => counts.tuned_leases += 1,
            Some(ClusterEntry::Lease(_)) => counts.operator_leases += 1,
            _ => {}
        }
    }

    /// Schedules the write of a length, or the report of it.
    pub(super) fn schedule_store_step(&mut self, step: Event) {
        let is_slow = self.is_in_fault_period() && self.adaptation_random.below(4) == 0;
        let bound = if is_slow { SLOW_STORE } else { self.plan.sync };
        let delay = self.adaptation_random.duration_below(bound);
        self.schedule(delay, step);
    }

    pub(super) fn write_lease(&mut self, node: NodeId, incarnation: u64) {
        if !self.survives_store_step(node, incarnation) {
            self.counts.adaptation.lost_lengths += 1;
            return;
        }
        let length = self.running[&node].requested_lease;
        self.trace(node, || format!("stores the lease length {length:?}"));
        self.counts.adaptation.stored_lengths += 1;
        if let Some(host) = self.hosts.get_mut(&node) {
            host.stored_lease = Some(length);
        }
        self.schedule_store_step(Event::LeaseStored(node, incarnation));
    }

    pub(super) fn report_stored_lease(
        &mut self,
        node: NodeId,
        incarnation: u64,
    ) -> Result<(), String> {
        if !self.survives_store_step(node, incarnation) {
            self.counts.adaptation.unreported_lengths += 1;
            return Ok(());
        }
        self.input_for_all_roles(node, &Input::LeaseStored)
    }

    fn survives_store_step(&mut self, node: NodeId, incarnation: u64) -> bool {
        if self.runs(node, incarnation)
            && self.is_in_fault_period()
            && self.plan.faults.contains_key(&FaultKind::Crash)
            && self.adaptation_random.below(CRASH_ONE_IN) == 0
        {
            self.trace(node, || "-- Crash while a lease length is stored".to_owned());
            self.stop(node, StopKind::PowerFailure);
        }
        self.runs(node, incarnation)
    }

    fn is_in_fault_period(&self) -> bool {
        self.now < Time(0).after(self.plan.fault_period)
    }
}
