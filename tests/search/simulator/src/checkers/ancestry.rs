//! A node that has applied a command never gives it up, even if other nodes have lost their votes.

use std::collections::BTreeMap;
use std::ops::Range;

use paxos_core::internal::{Record, Recovered};
use paxos_core::{NodeId, Slot, Value};

/// A state of a replica: the first slot that is not applied, and the hash of all values before it.
pub type Point = (Slot, u64);

/// The tree of all histories, and the place of each node in it.
#[derive(Debug, Default)]
pub struct Ancestry {
    parents: BTreeMap<Point, Point>,
    /// The state that each node must have, or continue, after a restart.
    durable: BTreeMap<NodeId, Point>,
    /// The state that each node must still reach, because its start has left slots waiting.
    awaited: BTreeMap<NodeId, Point>,
    /// The slots that each process has applied, and not yet recorded as chosen.
    unrecorded: BTreeMap<(NodeId, Slot), (Value, Point)>,
}

impl Ancestry {
    /// A node has applied a value.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(
        &mut self,
        node: NodeId,
        value: &Value,
        before: Point,
        after: Point,
    ) -> Result<(), String> {
        self.parents.insert(after, before);
        self.unrecorded.insert((node, before.0), (value.clone(), after));
        match self.awaited.get(&node) {
            Some(awaited) if awaited.0 == after.0 && *awaited != after => {
                Err(format!("ancestry: {node} replays another history below {}", after.0))
            }
            _ => Ok(()),
        }
    }

    /// A node has synced a record, after those in `log`.
    pub fn synced(&mut self, node: NodeId, record: &Record, log: &Recovered) {
        let Record::Chosen { slot, ballot, value } = record else { return };
        let Some((applied, point)) = self.unrecorded.remove(&(node, *slot)) else { return };
        let vote = log.accepted.get(slot).filter(|(voted, _)| voted >= ballot);
        let has_value = value.as_ref().or(vote.map(|(_, value)| value)) == Some(&applied);
        // Excluded: an applied slot that the log has only as a vote. After old disks, other values
        // can be chosen there before the node restarts.
        if has_value && self.parents.get(&point) == self.durable.get(&node) {
            self.durable.insert(node, point);
        }
    }

    /// A node in the state `own` has stored a snapshot, which allows a trim.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn stored(&mut self, node: NodeId, own: Point, snapshot: Point) -> Result<(), String> {
        if !self.is_one_history(own, snapshot) {
            let end = snapshot.0;
            return Err(format!("ancestry: {node} stores another history below {end}"));
        }
        let durable = self.durable.entry(node).or_insert(snapshot);
        *durable = snapshot.max(*durable);
        Ok(())
    }

    /// A node replaces its state by a fetched one.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn restored(&self, node: NodeId, own: Point, fetched: Point) -> Result<(), String> {
        if self.continues(fetched, own) {
            Ok(())
        } else {
            Err(format!("ancestry: {node} gives up its history below {}", own.0))
        }
    }

    /// A node has started, and has applied its log, except for the `waiting` slots.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn started(
        &mut self,
        node: NodeId,
        recovered: Point,
        waiting: Option<Range<Slot>>,
    ) -> Result<(), String> {
        self.unrecorded.retain(|(other, _), _| *other != node);
        if let (Some(waiting), Some(&durable)) = (waiting, self.durable.get(&node))
            && durable.0 <= waiting.end
            && self.continues(durable, recovered)
        {
            // The log still has these slots, but the gate must first ask for their drops.
            self.awaited.insert(node, durable);
            return Ok(());
        }
        match self.durable.insert(node, recovered) {
            Some(durable) if !self.continues(recovered, durable) => {
                Err(format!("ancestry: {node} starts without its history below {}", durable.0))
            }
            _ => Ok(()),
        }
    }

    /// An operator has replaced the disk of a node by an older copy.
    pub fn rolled_back(&mut self, node: NodeId) {
        self.durable.remove(&node);
        self.awaited.remove(&node);
    }

    /// Whether one of two states continues the other.
    pub fn is_one_history(&self, one: Point, other: Point) -> bool {
        self.continues(one, other) || self.continues(other, one)
    }

    /// Whether nodes have applied different values in one slot.
    pub fn has_forked(&self) -> bool {
        let slots = self.parents.keys().map(|(slot, _)| slot);
        slots.clone().zip(slots.skip(1)).any(|(one, next)| one == next)
    }

    fn continues(&self, later: Point, earlier: Point) -> bool {
        self.path(later).find(|(slot, _)| *slot <= earlier.0) == Some(earlier)
    }

    /// A state, and all states before it.
    fn path(&self, point: Point) -> impl Iterator<Item = Point> {
        std::iter::successors(Some(point), |point| self.parents.get(point).copied())
    }
}
