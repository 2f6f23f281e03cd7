//! Runs scheduled messages, and connects the table of pending entries to calls and queries.
//!
//! Due messages run after the commands of a slot, so the gate can drop one like a command. A
//! message that a program cannot decode panics, because only the drop proves that no other program
//! has run it.

use std::any::TypeId;
use std::time::Duration;

use bytes::Bytes;

use super::Replica;
use super::dropping::CommandWatch;
use crate::base::ids::{Slot, Time};
use crate::encoding::{Encoding, marks};
use crate::protocol::entry::BatchContent;
use crate::protocol::value::Value;
use crate::service::batch::{Commands, encode};
use crate::service::events::Event;
use crate::service::pending::changes::PendingChange;
use crate::service::pending::entry::{PendingEntry, PendingState, micros};
use crate::service::pending::requests::{PendingOrder, PendingPage, PendingQuery};
use crate::service::pending::table::{MESSAGES_PER_SLOT, PendingSummary};
use crate::service::state_machine::{Context, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// The figures of the scheduled messages and the effects.
    pub fn pending_summary(&self) -> PendingSummary {
        self.pending.summary(self.time(), self.date().map_or(0, micros))
    }

    /// Lets the outboxes of a restored state wait for an operator. The restore may be a trial,
    /// which must reach no real receiver.
    pub fn pause_outboxes(&mut self) {
        self.pending.pause_outboxes();
    }

    /// Some pending entries. `now` is an estimate of replicated time.
    pub fn pending_page(&self, query: &PendingQuery, now: Time) -> PendingPage {
        let date = self.date().unwrap_or_default().saturating_add(now.since(self.time()));
        PendingPage { time: now, date: micros(date), ..self.pending.page(query) }
    }

    /// The messages that are due if the next slot has this value, with their
    /// [indexes](Context::index). The log does not contain them.
    pub fn messages_in(&self, value: &Value) -> Vec<(u32, &PendingEntry)> {
        let Value::Commands(batch) = value else { return Vec::new() };
        let commands = match batch.content() {
            BatchContent::Tick => Some(0),
            BatchContent::Commands(bytes) => {
                Commands::<&[u8]>::decode(bytes).map(|commands| commands.entries.len() as u32)
            }
            BatchContent::Entry(_) => None,
        };
        let Some(first) = commands.filter(|_| self.pending.runs_messages()) else {
            return Vec::new();
        };
        let mut offsets = self.extension.offsets.clone();
        offsets.on_batch(self.stamp, batch, None);
        let time = offsets.time(self.stamp.max(batch.stamp));
        let due = self.pending.due_messages(time, offsets.date().map(micros));
        (first..).zip(due).filter_map(|(index, id)| Some((index, self.pending.get(id)?))).collect()
    }

    /// The messages that the present slot runs after its commands.
    ///
    /// Invariant: they are selected before any call of the slot. So a message that a call schedules
    /// waits for the next slot, and a drop within the slot moves no index.
    #[inline]
    pub(super) fn select_messages(&mut self) -> Vec<u64> {
        let due = if self.pending.runs_messages() {
            self.pending.due_messages(self.time(), self.date().map(micros))
        } else {
            Vec::new()
        };
        self.has_run_most_messages = due.len() == MESSAGES_PER_SLOT;
        due
    }

    /// Runs the selected messages. Their indexes follow those of the commands, so the gate can
    /// blame and drop one like a command.
    pub(super) fn run_messages(
        &mut self,
        slot: Slot,
        due: Vec<u64>,
        first_index: u32,
        events: &mut Vec<Event>,
        mut watch: Option<CommandWatch<'_, S>>,
    ) {
        for (index, id) in (first_index..).zip(due) {
            // An earlier call of this slot may have cancelled it.
            let Some(message) = self.pending.remove(id) else { continue };
            if let Some(watch) = &mut watch {
                watch(&mut self.machine, Some(index));
            }
            let mut context = self.context(slot, &message.identity, events);
            context.index = index;
            context.random = self.random_stream(slot, index + 1);
            context.is_scheduled = true;
            let kept = self.run_message(&mut context, &message);
            self.finish_call(&mut context);
            if let Some(watch) = &mut watch {
                watch(&mut self.machine, None);
            }
            if let Some(state) = kept {
                self.pending.insert(id, PendingEntry { state, ..message });
            }
        }
    }

    /// Stores what a call has scheduled, cancelled and put into outboxes.
    ///
    /// # Panics
    /// For the message of another service. Its bytes could mean another command here.
    pub(super) fn store_pending(&mut self, context: &mut Context<'_>) {
        for change in context.pending.list.drain(..) {
            match change {
                PendingChange::Add { id, entry, command } => {
                    let is_own =
                        command.is_none_or(|of_type| of_type == TypeId::of::<S::Command>());
                    assert!(is_own, "a service can schedule only its own commands");
                    self.pending.insert(id, entry);
                }
                PendingChange::Cancel(id) => self.pending.cancel(id),
            }
        }
    }

    /// Applies an order, and returns its encoded reply.
    pub(super) fn run_order(&mut self, context: &mut Context<'_>, order: PendingOrder) -> Vec<u8> {
        if !self.manages_pending(context.identity) {
            return marks::denial();
        }
        let count = self.pending.obey(order, context.date.map_or(0, micros));
        context.add_to_digest(&[&count.to_le_bytes()]);
        encode(&count)
    }

    /// The answer, if the query is about pending entries.
    #[inline]
    pub(super) fn answer_pending(&self, identity: &str, now: Time, query: &[u8]) -> Option<Bytes> {
        let query = PendingQuery::decode(query)?;
        if !self.manages_pending(identity) {
            return Some(marks::denial().into());
        }
        Some(encode(&self.pending_page(&query, now)).into())
    }

    /// The replicated time at which the next message is due.
    pub(super) fn next_message_at(&self) -> Option<Time> {
        if !self.pending.runs_messages() {
            return None;
        }
        if self.pending.has_postponed_delays() {
            return Some(self.time());
        }
        let (by_time, by_date) = self.pending.first_deadlines();
        let by_date = by_date.map(Duration::from_micros).and_then(|deadline| {
            if self.date()? >= deadline {
                return Some(self.time());
            }
            // After the clocks were set back, the date stands still until they have reached it.
            let clock = self.extension.offsets.clock(self.stamp)?;
            Some(self.time().after(deadline.saturating_sub(clock)))
        });
        by_time.into_iter().chain(by_date).min()
    }

    /// Returns the state in which the message stays in the table, if it has not run.
    fn run_message(
        &mut self,
        context: &mut Context<'_>,
        message: &PendingEntry,
    ) -> Option<PendingState> {
        // Each replica has encoded the content itself, so the history must not get these bytes.
        if self.take_planned_drop(context, &[]) {
            // Otherwise 1,000 messages with one bug would cause 1,000 outages.
            self.pending.suspend(&message.name);
            let slot = context.slot.0;
            let reason = format!("every replica has failed in it: see `drops show {slot}`");
            return Some(PendingState::dead(&reason));
        }
        if self.pending.is_suspended(&message.name) {
            return Some(PendingState::Suspended);
        }
        // Another program might decode it, so no replica may decide alone that it is dead. After a
        // panic, the cluster drops it only if every replica has failed.
        let Some(command) = self.decode_command(&message.content) else {
            panic!("this program cannot decode a scheduled message");
        };
        let reply = self.execute(context, Encoding::of(&message.content), command);
        marks::is_denial(&reply).then(|| PendingState::dead("the access rule has denied it"))
    }

    /// Entries have the data of all callers, so only admins and the program itself reach them.
    fn manages_pending(&self, identity: &str) -> bool {
        identity == "app" || self.caller(identity).is_admin()
    }
}
