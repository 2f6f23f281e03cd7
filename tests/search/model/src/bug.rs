//! Planted bugs: they show that the search detects errors.

use paxos_core::internal::Record;
use paxos_core::{Effect, Input, RoleKind};

use super::node::Node;

/// A bug outside the roles: it changes their inputs, effects or state. The default methods change
/// nothing.
pub trait Bug: Send + Sync {
    /// Whether the roles check their own state after each input. A bug may edit that state, and
    /// the checks would then end the search before a rule finds the bug.
    fn allows_role_checks(&self) -> bool {
        false
    }

    /// The inputs that a role receives instead of this one.
    fn inputs(&self, _kind: RoleKind, input: Input) -> Vec<Input> {
        vec![input]
    }

    /// The effects that are performed instead of these.
    fn effects(&self, _kind: RoleKind, _before: &Node, effects: Vec<Effect>) -> Vec<Effect> {
        effects
    }

    /// Changes a node after it has handled an input.
    fn handled(&self, _kind: RoleKind, _before: &Node, _after: &mut Node) {}

    /// The records that a read of evicted votes finds instead of these.
    fn reads(&self, records: Vec<Record>) -> Vec<Record> {
        records
    }

    /// Whether such a read is given up after a trim of its slots.
    fn notices_trims(&self) -> bool {
        true
    }

    /// The incarnation that a restarted node uses, and the records that it reads from its disk.
    fn restarts(&self, incarnation: u64, records: Vec<Record>) -> (u64, Vec<Record>) {
        (incarnation, records)
    }
}

/// No bug.
#[derive(Clone, Copy, Debug)]
pub struct NoBug;

impl Bug for NoBug {
    fn allows_role_checks(&self) -> bool {
        true
    }
}
