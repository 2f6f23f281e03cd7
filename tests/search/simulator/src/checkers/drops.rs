//! The cluster drops a command only if no replica has ever completed its slot. The command then has
//! no effect on any replica, and its caller gets the error.
//!
//! The commands add to the sum. Each failing one has an amount of its own, which identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_core::internal::{Applied, ClusterEntry, Commands, DropEntry, Operation, Outcome, marks};
use paxos_core::{NodeId, Slot, Time, Value};

/// A dropped command is refused for at least this long.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// Compares the verdicts in the log with all that replicas have ever done.
#[derive(Debug, Default)]
pub struct Drops {
    /// The number of chosen slots that were checked.
    checked: u64,
    /// The valid verdicts of each slot.
    verdicts: BTreeMap<Slot, Vec<Option<u32>>>,
    sealed_below: Slot,
    /// The first replica that has completed each slot, and its outcomes.
    completed: BTreeMap<Slot, (NodeId, Vec<Outcome>)>,
    /// The time of the last drop of each command.
    dropped: BTreeMap<u64, Time>,
    /// The dropped commands for which no caller has received the error.
    unanswered: BTreeSet<u64>,
}

/// A slot that a replica has run to its end.
#[derive(Clone, Copy, Debug)]
pub struct CompletedSlot<'a> {
    /// The slot.
    pub slot: Slot,
    /// Its value.
    pub value: &'a Value,
    /// Its outcomes and events.
    pub result: &'a Applied,
    /// The indexes of the commands that have changed the state.
    pub executed: &'a [u32],
    /// Replicated time after the slot.
    pub time: Time,
}

/// Whether a caller gets the error for a dropped command.
pub fn is_dropped(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Replied(reply) if marks::is_dropped(reply))
}

impl Drops {
    /// A node has learned a value. Returns its entry about drops, if that is new and valid.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn chosen(&mut self, at: Slot, value: &Value) -> Result<Option<DropEntry>, String> {
        if at != Slot::FIRST.plus(self.checked) {
            return Ok(None);
        }
        self.checked += 1;
        let Value::Commands(batch) = value else { return Ok(None) };
        let Some(ClusterEntry::Drops(entry)) = ClusterEntry::decode(&batch.bytes) else {
            return Ok(None);
        };
        if let DropEntry::Seal { end } = entry {
            self.sealed_below = self.sealed_below.max(end);
        }
        let DropEntry::Verdict { slot, round, drops } = entry else { return Ok(Some(entry)) };
        let drops = if self.is_sealed(slot) { None } else { drops };
        let verdicts = self.verdicts.entry(slot).or_default();
        if round as usize != verdicts.len() {
            return Ok(None);
        }
        verdicts.push(drops);
        if drops.is_some()
            && let Some((node, _)) = self.completed.get(&slot)
        {
            return Err(format!("drops: {at} drops from {slot}, which {node} has completed"));
        }
        Ok(Some(DropEntry::Verdict { slot, round, drops }))
    }

    /// A replica has completed a slot, for the first time or in a replay.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn completed(&mut self, node: NodeId, run: CompletedSlot<'_>) -> Result<(), String> {
        let CompletedSlot { slot, result, executed, .. } = run;
        for index in self.drops_in(slot) {
            if executed.contains(&index) || !is_dropped(&result.outcomes[index as usize]) {
                return Err(format!("drops: {node} runs the dropped command {index} of {slot}"));
            }
        }
        let events = result.events.iter().filter(|event| event.topic.as_str() == "sum").count();
        if events != executed.len() {
            return Err(format!("drops: {node} has {events} events for {executed:?} of {slot}"));
        }
        match self.completed.get(&slot) {
            Some((_, outcomes)) if *outcomes == result.outcomes => Ok(()),
            Some((first, _)) => Err(format!("drops: {node} and {first} differ in {slot}")),
            None => {
                self.completed.insert(slot, (node, result.outcomes.clone()));
                self.check_commands(run)
            }
        }
    }

    /// A caller has received the error for this command.
    pub fn answered(&mut self, command: u64) {
        self.unanswered.remove(&command);
    }

    /// Whether any replica has ever completed the slot.
    pub fn is_completed(&self, slot: Slot) -> bool {
        self.completed.contains_key(&slot)
    }

    /// Whether the log forbids further drops in the slot.
    pub fn is_sealed(&self, slot: Slot) -> bool {
        slot < self.sealed_below
    }

    /// All clients have finished.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn finish(&self) -> Result<(), String> {
        match self.unanswered.first() {
            Some(command) => Err(format!("drops: the caller of {command} has not got the error")),
            None => Ok(()),
        }
    }

    fn drops_in(&self, slot: Slot) -> impl Iterator<Item = u32> {
        self.verdicts.get(&slot).into_iter().flatten().flatten().copied()
    }

    /// Only dropped commands and their repeats get the error, and an early repeat does not run.
    fn check_commands(&mut self, run: CompletedSlot<'_>) -> Result<(), String> {
        let CompletedSlot { slot, value, result, executed, time } = run;
        for (index, command) in commands_in(value) {
            let has_verdict = self.drops_in(slot).any(|dropped| dropped == index);
            let has_run = executed.contains(&index);
            let dropped_at = self.dropped.get(&command).copied();
            let is_early_repeat = dropped_at.is_some_and(|at| time < at.after(REFUSED_FOR));
            if is_early_repeat && (has_run || has_verdict) {
                return Err(format!("drops: {slot} does not refuse the repeat of {command}"));
            }
            let has_error = is_dropped(&result.outcomes[index as usize]);
            if has_verdict {
                self.dropped.insert(command, time);
                self.unanswered.insert(command);
            } else if has_error && (has_run || dropped_at.is_none()) {
                return Err(format!("drops: {slot} falsely reports {command} as dropped"));
            }
        }
        Ok(())
    }
}

/// The commands of a value, each with its index.
fn commands_in(value: &Value) -> Vec<(u32, u64)> {
    let Value::Commands(batch) = value else { return Vec::new() };
    let Some(commands) = Commands::<&[u8]>::decode(&batch.bytes) else { return Vec::new() };
    let decoded = (0..).zip(commands.entries).filter_map(|(index, entry)| match entry.operation {
        Operation::Run { command, .. } | Operation::RunOnce { command, .. } => {
            Some((index, postcard::from_bytes(command).ok()?))
        }
        Operation::Open | Operation::Close { .. } => None,
    });
    decoded.collect()
}
