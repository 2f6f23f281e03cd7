//! Bugs in sessions and state machines.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Batch, Commands, Entry, Operation};
use paxos_core::{NodeId, SessionId, Slot, Value};

use super::Detection::Seeds;
use super::plans::{frequent_faults, overtaken_copies};
use super::role_bugs::replicas;
use super::{Canary, Property};
use crate::simulation::counter_requests::{Change, CounterRequest};
use crate::simulation::snapshot_fields::{State, edit_replica};
use crate::simulation::{Comparison, LoggedCommand, PlantedBug, Service};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "repeated-command-runs-again",
        property: Property::Safety,
        rule: "a repeated command is not executed again",
        source: "CLI1",
        detected_by: Seeds(frequent_faults),
        bug: || changes_state(execute_again),
    },
    Canary {
        id: "older-command-runs-again",
        property: Property::Safety,
        rule: "a sequence number below the last one of the session is rejected",
        source: "CLI11",
        detected_by: Seeds(overtaken_copies),
        bug: || changes_state(execute_older),
    },
    Canary {
        id: "repeated-command-gets-a-new-reply",
        property: Property::Safety,
        rule: "a repeated command gets its first reply again",
        source: "CLI1",
        detected_by: Seeds(frequent_faults),
        bug: || changes_state(reply_again),
    },
    Canary {
        id: "apply-depends-on-the-node",
        property: Property::Safety,
        rule: "the effect of a command depends only on the replicated state",
        source: "CLUS11",
        detected_by: Seeds(frequent_faults),
        bug: || changes_state(depend_on_node),
    },
    Canary {
        id: "skips-undecodable-commands",
        property: Property::Safety,
        rule: "a replica stops at a chosen command that it cannot decode",
        source: "Schneider, state machine approach: agreement",
        detected_by: Seeds(frequent_faults),
        bug: skips_undecodable,
    },
    Canary {
        id: "slow-commands-block-the-roles",
        property: Property::Progress,
        rule: "consensus continues while the state machine runs a slow command",
        source: "B29",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(OneThread),
    },
    Canary {
        id: "deleted-counter-is-not-published",
        property: Property::Safety,
        rule: "the deletion of a counter publishes the value 0",
        source: "the rule of `CounterService`",
        detected_by: Seeds(|plan| frequent_faults(plan).with_service(Service::Counter)),
        bug: deletes_silently,
    },
];

fn deletes_silently() -> Box<dyn PlantedBug> {
    replicas(Comparison::ByBoth, |_, replica, slot, value| {
        let mut applied = replica.apply(slot, value)?;
        let request =
            LoggedCommand::of(value, &[]).and_then(|logged| CounterRequest::decode(logged.command));
        if request.is_some_and(|request| matches!(request.change(), Change::Delete(_))) {
            applied.events.clear();
        }
        Ok(applied)
    })
}

/// The state machine shares a thread with the roles, and each command takes 500 ms.
struct OneThread;

impl PlantedBug for OneThread {
    fn blocks_roles_for(&mut self, _: Slot) -> Duration {
        Duration::from_millis(500)
    }
}

/// Changes the state before a batch of commands is applied.
fn changes_state(change: fn(NodeId, &mut State, SessionId, u64)) -> Box<dyn PlantedBug> {
    replicas(Comparison::ByCheckers, move |node, replica, slot, value| {
        if let Value::Commands(batch) = value
            && let Some(commands) = Commands::<Bytes>::decode(&batch.bytes)
            && let Some(Operation::Run { session, sequence, .. }) =
                commands.entries.first().map(|entry| &entry.operation)
        {
            edit_replica(replica, |state| change(node, state, *session, *sequence));
        }
        replica.apply(slot, value)
    })
}

/// Node 2 runs an older version. It ignores unknown commands, as if every replica rejected them.
fn skips_undecodable() -> Box<dyn PlantedBug> {
    replicas(Comparison::ByBoth, |node, replica, slot, value| {
        let is_new = |entry: &Entry| match entry.operation {
            Operation::Run { sequence, .. } => sequence.is_multiple_of(40),
            _ => false,
        };
        if let Value::Commands(batch) = value
            && node == NodeId(2)
            && let Some(mut commands) = Commands::<Bytes>::decode(&batch.bytes)
        {
            commands.entries.retain(|entry| !is_new(entry));
            let known = Batch { bytes: commands.encode(), ..batch.clone() };
            return replica.apply(slot, &Value::Commands(known));
        }
        replica.apply(slot, value)
    })
}

fn execute_again(_: NodeId, state: &mut State, session: SessionId, sequence: u64) {
    if let Some(session) = state.sessions.get_mut(session)
        && session.sequence == sequence
    {
        session.sequence -= 1;
    }
}

fn execute_older(_: NodeId, state: &mut State, session: SessionId, sequence: u64) {
    if let Some(session) = state.sessions.get_mut(session)
        && (1..session.sequence).contains(&sequence)
    {
        session.sequence = sequence - 1;
    }
}

fn reply_again(_: NodeId, state: &mut State, session: SessionId, sequence: u64) {
    let machine = state.machine.clone();
    if let Some(session) = state.sessions.get_mut(session)
        && session.sequence == sequence
    {
        // The reply to an increment is the counter, so this is the reply that the command would get
        // now.
        session.reply = machine;
    }
}

fn depend_on_node(node: NodeId, state: &mut State, _: SessionId, sequence: u64) {
    if sequence.is_multiple_of(40) && node == NodeId(2) {
        state.time = state.time.after(std::time::Duration::from_secs(3600));
    }
}
