//! Injects failures into the delivery of outboxes, and checks that no effect is lost.

use std::collections::BTreeMap;

use paxos_actors::DeliveryResult;
use paxos_core::internal::{PendingSelection, Replica};
use paxos_core::{Random, StateMachine};

use crate::finding::{Finding, FindingKind};
use crate::values::pending_entries;

/// While faults occur, one of this many attempts fails before its handler, and one after it.
const ATTEMPTS_PER_FAILURE: u64 = 8;

/// The effects of one run, as their receivers see them.
pub(super) struct Deliveries {
    /// `None` once the faults have ended.
    faults: Option<Random>,
    /// The outboxes that have a handler.
    outboxes: Vec<&'static str>,
    /// The effects in these outboxes that are not known to be delivered and removed, by their ids.
    open: BTreeMap<u64, OpenEffect>,
    /// The replica had no entry with this id or a higher one at the last look.
    unseen: u64,
    /// The results of attempts that the replica has not caught up with.
    results: Vec<(u64, Result<(), String>)>,
}

struct OpenEffect {
    outbox: String,
    is_delivered: bool,
    last_error: Option<String>,
}

/// What happens to an attempt besides its handler.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InjectedFailure {
    /// The request does not reach the receiver.
    BeforeHandler,
    /// The answer of the receiver is lost, so it gets a repeat.
    AfterHandler,
}

impl Deliveries {
    pub(super) fn new(outboxes: Vec<&'static str>, seed: u64) -> Self {
        let faults = Some(Random::new(seed));
        Deliveries { faults, outboxes, open: BTreeMap::new(), unseen: 0, results: Vec::new() }
    }

    pub(super) fn end_faults(&mut self) {
        self.faults = None;
    }

    pub(super) fn draw_failure(&mut self) -> Option<InjectedFailure> {
        match self.faults.as_mut()?.below(ATTEMPTS_PER_FAILURE) {
            0 => Some(InjectedFailure::BeforeHandler),
            1 => Some(InjectedFailure::AfterHandler),
            _ => None,
        }
    }

    pub(super) fn on_result(&mut self, id: u64, result: &DeliveryResult) {
        self.results.push((id, result.as_ref().map_err(ToString::to_string).copied()));
    }

    /// Notes the effects that the last slot has added.
    pub(super) fn on_slot<S: StateMachine>(&mut self, replica: &Replica<S>) {
        if self.outboxes.is_empty() {
            return;
        }
        for (id, entry) in pending_entries(replica, &PendingSelection::default(), self.unseen) {
            self.unseen = id + 1;
            if entry.is_effect() && self.outboxes.contains(&&*entry.name) {
                let outbox = entry.name.into();
                self.open.insert(id, OpenEffect { outbox, is_delivered: false, last_error: None });
            }
        }
    }

    /// Describes an effect that still waits, if one does. The replica must have all applied slots.
    ///
    /// # Errors
    /// If an effect has left the table without a delivery.
    pub(super) fn undelivered<S: StateMachine>(
        &mut self,
        replica: &Replica<S>,
    ) -> Result<Option<String>, Finding> {
        for (id, result) in self.results.drain(..) {
            if let Some(effect) = self.open.get_mut(&id) {
                effect.is_delivered |= result.is_ok();
                effect.last_error = result.err();
            }
        }
        while let Some(first) = self.open.first_entry() {
            let id = *first.key();
            let OpenEffect { outbox, is_delivered, last_error } = first.get();
            let selection = PendingSelection { ids: vec![id], ..PendingSelection::default() };
            match pending_entries(replica, &selection, 0).first() {
                Some((_, entry)) if !entry.is_dead() => {
                    let error = last_error.as_deref().unwrap_or("none");
                    return Ok(Some(format!(
                        "effect {id} of `{outbox}` still waits. The last error of its handler: \
                         {error}"
                    )));
                }
                None if !is_delivered => {
                    let problem = format!("Effect {id} of `{outbox}` is gone without a delivery.");
                    return Err(Finding::new(FindingKind::Node, problem));
                }
                Some(_) | None => first.remove(),
            };
        }
        Ok(None)
    }
}
