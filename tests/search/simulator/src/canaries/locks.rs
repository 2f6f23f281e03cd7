//! Bugs in the lock service.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{Applied, Batch, Replica, Undecodable};
use paxos_core::{
    AcceptorMessage, Effect, Input, Message, NodeId, Role, Slot, StateMachine, Time, Value,
};
use serde_json::{Value as Json, json};

use super::Detection::Seeds;
use super::plans::{frequent_faults, latest_framework};
use super::role_bugs::{edit, replicas, sent};
use super::{Canary, Property};
use crate::simulation::lock_requests::LockRequest;
use crate::simulation::services::Deviation;
use crate::simulation::snapshot_fields::{State, edit_replica};
use crate::simulation::{AnyRole, Comparison, LoggedCommand, Plan, PlantedBug, Service, Services};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "lock-sessions-never-expire",
        property: Property::Progress,
        rule: "a session that is not renewed expires and loses its locks",
        source: "Gray & Cheriton, *Leases*, SOSP 1989",
        detected_by: Seeds(lock_service),
        bug: || changes_locks(never_expire),
    },
    Canary {
        id: "lock-granted-before-ttl-ends",
        property: Property::Safety,
        rule: "a lock is not granted again while its holder can rely on it",
        source: "Gray & Cheriton, *Leases*, SOSP 1989",
        detected_by: Seeds(lock_service),
        bug: || changes_locks(end_early),
    },
    Canary {
        id: "expiry-by-local-clock",
        property: Property::Safety,
        rule: "sessions expire by replicated time, in the same step on every node",
        source: "CLUS11",
        detected_by: Seeds(lock_service),
        bug: || Box::<OwnClock>::default(),
    },
    Canary {
        id: "leaders-stamp-ahead",
        property: Property::Safety,
        rule: "replicated time runs no faster than the clocks",
        source: "the rule of `LeaderState::stamp`",
        detected_by: Seeds(lock_service),
        bug: leaders_stamp_ahead,
    },
    Canary {
        id: "new-leader-expires-sessions",
        property: Property::Safety,
        rule: "a change of leader extends every session",
        source: "F3",
        detected_by: Seeds(lock_service),
        bug: || changes_locks(keep_deadlines),
    },
    Canary {
        id: "new-leaders-keep-dead-sessions",
        property: Property::Progress,
        rule: "a session expires within twice its ttl, however often the leader changes",
        source: "the rules in `apps/lock/src/machine/expiry.rs`",
        detected_by: Seeds(lock_service),
        bug: || deviates(Deviation::LocksOfVersion2),
    },
    Canary {
        id: "expired-session-stays-in-queue",
        property: Property::Safety,
        rule: "an expired session leaves all queues before any lock is granted again",
        source: "F2",
        detected_by: Seeds(lock_service),
        bug: || changes_locks(stay_in_queue),
    },
    Canary {
        id: "next-holder-gets-same-token",
        property: Property::Safety,
        rule: "each grant of a lock has a higher token than all earlier grants",
        source: "F6",
        detected_by: Seeds(lock_service),
        bug: || changes_locks(repeat_tokens),
    },
    Canary {
        id: "last-in-queue-is-served-first",
        property: Property::Safety,
        rule: "a lock goes to the session that has waited longest",
        source: "F7",
        detected_by: Seeds(lock_service),
        bug: reverses_queues,
    },
    Canary {
        id: "shared-request-joins-exclusive-holder",
        property: Property::Safety,
        rule: "a session holds a lock together with others only if all of them share it",
        source: "Bernstein, Hadzilacos & Goodman, *Concurrency Control and Recovery*, 1987",
        detected_by: Seeds(lock_service),
        bug: || changes_locks(share_all),
    },
    Canary {
        id: "tokens-ignore-the-date",
        property: Property::Safety,
        rule: "tokens and sessions are at least the date, so they rise if all disks go back",
        source: "the rule of `next_number` in `apps/lock/src/machine/ids.rs`",
        detected_by: Seeds(|plan| in_version(plan, 5)),
        bug: || deviates(Deviation::LocksWithoutDate),
    },
    Canary {
        id: "old-slots-get-dated-tokens",
        property: Property::Safety,
        rule: "the slots before version 5 replay with the old numbers",
        source: "the rule of `is_dated` in `apps/lock/src/machine/ids.rs`",
        detected_by: Seeds(|plan| in_version(plan, 4)),
        bug: || deviates(Deviation::LocksOfVersion5),
    },
    Canary {
        id: "restored-service-grants-at-once",
        property: Property::Safety,
        rule: "a restored service grants no lock while a holder of the old cluster can rely on it",
        source: "the rules in `apps/lock/src/machine/restore_wait.rs`",
        detected_by: Seeds(|plan| in_version(plan, 5)),
        bug: || changes_locks(|_, _, locks| set_end_of_wait(locks, 0)),
    },
    Canary {
        id: "restored-service-waits-for-ever",
        property: Property::Progress,
        rule: "the wait after a restore ends",
        source: "the rules in `apps/lock/src/machine/restore_wait.rs`",
        detected_by: Seeds(|plan| in_version(plan, 5)),
        bug: || changes_locks(|_, _, locks| set_end_of_wait(locks, u64::MAX)),
    },
];

/// The plan of [`frequent_faults`] with the lock service.
fn lock_service(plan: Plan) -> Plan {
    frequent_faults(plan).with_service(Service::Lock)
}

/// The same with a date, and in this version of the service.
fn in_version(plan: Plan, version: u32) -> Plan {
    let mut plan = lock_service(latest_framework(plan));
    plan.membership.service_version = version;
    Plan { upgrades: false, ..plan }
}

/// Changes the state of a replica. The locks are passed in their serialized form.
fn change(replica: &mut Replica<Services>, change: impl FnOnce(&mut State, &mut Json)) {
    edit_replica(replica, |state| {
        let mut services =
            Services::restore(&state.machine, 1).expect("a snapshot contains the services");
        edit(&mut services, |services| change(state, &mut services["locks"]));
        state.machine = services.snapshot(1);
    });
}

/// Changes the locks before a batch is applied.
fn changes_locks(bug: fn(&Batch, &mut State, &mut Json)) -> Box<dyn PlantedBug> {
    replicas(Comparison::ByCheckers, move |_, replica, slot, value| {
        if let Value::Commands(batch) = value {
            change(replica, |state, locks| bug(batch, state, locks));
        }
        replica.apply(slot, value)
    })
}

/// The sessions by number.
fn sessions(locks: &mut Json) -> impl Iterator<Item = (u64, &mut Json)> {
    let sessions = locks["sessions"]["open"].as_object_mut().into_iter().flatten();
    sessions.map(|(id, session)| (id.parse().expect("a session is a number"), session))
}

/// All locks, without the notes in their table.
fn all_locks(locks: &mut Json) -> impl Iterator<Item = (&String, &mut Json)> {
    let entries = locks["locks"]["locks"].as_object_mut().into_iter().flatten();
    entries.filter(|(_, entry)| entry["mode"] != "note")
}

fn as_number(json: &Json) -> u64 {
    json.as_u64().unwrap_or_default()
}

fn never_expire(_: &Batch, _: &mut State, locks: &mut Json) {
    locks["sessions"]["deadlines"] = json!([]);
}

/// Expires at `now` all sessions with a deadline up to `deadline`.
fn end_by(now: Time, deadline: Time, locks: &mut Json) {
    let mut deadlines = Vec::new();
    for (id, session) in sessions(locks) {
        if as_number(&session["expires"]) <= deadline.0 {
            session["expires"] = json!(now.0);
        }
        deadlines.push((as_number(&session["expires"]), id));
    }
    deadlines.sort_unstable();
    locks["sessions"]["deadlines"] = json!(deadlines);
}

fn end_early(batch: &Batch, state: &mut State, locks: &mut Json) {
    let now = batch.stamp.max(state.time);
    end_by(now, now.after(Duration::from_millis(400)), locks);
}

fn keep_deadlines(batch: &Batch, state: &mut State, _: &mut Json) {
    state.leader = batch.by;
}

/// All replicas run a branch that the service keeps for other slots.
fn deviates(deviation: Deviation) -> Box<dyn PlantedBug> {
    replicas(Comparison::ByCheckers, move |_, replica, slot, value| {
        replica.machine().deviate(deviation);
        replica.apply(slot, value)
    })
}

fn set_end_of_wait(locks: &mut Json, end: u64) {
    if let Some(note) = locks["locks"]["locks"].get_mut("end of the wait") {
        note["last"] = json!(end);
    }
}

fn stay_in_queue(batch: &Batch, _: &mut State, locks: &mut Json) {
    let mut waiting = Vec::new();
    for (name, lock) in all_locks(locks) {
        let queue = lock["queue"].as_array().into_iter().flatten();
        waiting.extend(queue.map(|waiter| (as_number(&waiter["session"]), json!(name))));
    }
    for (id, session) in sessions(locks) {
        if as_number(&session["expires"]) <= batch.stamp.0
            && let Some(names) = session["names"].as_array_mut()
        {
            names.retain(|name| !waiting.contains(&(id, name.clone())));
        }
    }
}

fn repeat_tokens(_: &Batch, _: &mut State, locks: &mut Json) {
    let mut free = Vec::new();
    for (name, lock) in all_locks(locks) {
        if lock["holders"].as_object().is_some_and(|holders| holders.is_empty()) {
            let last = as_number(&lock["last"]).saturating_sub(1);
            lock["last"] = json!(last);
            free.push((last, name.clone()));
        }
    }
    free.sort_unstable();
    locks["locks"]["free"] = json!(free);
}

fn share_all(_: &Batch, _: &mut State, locks: &mut Json) {
    for (_, lock) in all_locks(locks) {
        lock["mode"] = json!("shared");
    }
}

/// This bug is visible only by real time. The log itself is consistent.
fn leaders_stamp_ahead() -> Box<dyn PlantedBug> {
    sent(|message| {
        if let Message::Acceptor(AcceptorMessage::Accept { ballot, value, .. }) = message
            && let Value::Commands(batch) = value
            // Change only the batches that this leader stamped.
            && batch.by == *ballot
        {
            batch.stamp = batch.stamp.after(Duration::from_millis(50));
        }
    })
}

/// Reverses the queues while a batch without `Acquire` commands is applied.
fn reverses_queues() -> Box<dyn PlantedBug> {
    replicas(Comparison::ByCheckers, |_, replica, slot, value| {
        let reverse = |_: &mut State, locks: &mut Json| {
            let queues = all_locks(locks).filter_map(|(_, lock)| lock["queue"].as_array_mut());
            queues.for_each(|queue| queue.reverse());
        };
        if may_enqueue(value) {
            return replica.apply(slot, value);
        }
        change(replica, reverse);
        let applied = replica.apply(slot, value);
        change(replica, reverse);
        applied
    })
}

/// Whether a value may add a session to a queue.
fn may_enqueue(value: &Value) -> bool {
    let request =
        LoggedCommand::of(value, &[]).and_then(|logged| LockRequest::decode(logged.command));
    matches!(request, Some(LockRequest::Acquire { .. }))
}

/// Sessions expire by the node's own clock, counted from the first batch that it applied.
#[derive(Default)]
struct OwnClock {
    clocks: BTreeMap<NodeId, Time>,
    started: BTreeMap<NodeId, (Time, Time)>,
}

impl PlantedBug for OwnClock {
    fn comparison(&self) -> Comparison {
        Comparison::ByCheckers
    }

    fn handle(
        &mut self,
        me: NodeId,
        role: &mut AnyRole<'_>,
        now: Time,
        input: Input,
        out: &mut Vec<Effect>,
    ) {
        self.clocks.insert(me, now);
        role.handle(now, input, out);
    }

    fn apply(
        &mut self,
        me: NodeId,
        replica: &mut Replica<Services>,
        slot: Slot,
        value: &Value,
    ) -> Result<Applied, Undecodable> {
        if let (Value::Commands(batch), Some(clock)) = (value, self.clocks.get(&me)) {
            let (stamp, first) = *self.started.entry(me).or_insert((batch.stamp, *clock));
            let passed = stamp.after(clock.since(first));
            change(replica, |state, locks| end_by(batch.stamp.max(state.time), passed, locks));
        }
        replica.apply(slot, value)
    }
}
