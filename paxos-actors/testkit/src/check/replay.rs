//! Runs a script on a new replica, and compares what replicas show.

use paxos_core::internal::{ContentHash, Outcome, PendingEntry, PendingSelection, Replica};
use paxos_core::{Encoding, Event, StateMachine};
use serde::Serialize;
use serde_json::{Value, json};

use super::crashes::check_crashes;
use super::script::{Action, Script};
use super::timer::PendingTimer;
use crate::driver::empty_replica;
use crate::error_check::ErrorCheck;
use crate::finding::{Finding, FindingKind};
use crate::hooks::check_hooks;
use crate::invariant::{Condition, check_invariants};
use crate::json::{json_of, json_of_state};
use crate::panics;
use crate::values::{self, check_events, pending_entries};

/// How a script runs.
#[derive(Clone, Copy, Default)]
pub(super) struct Mode {
    /// The replica restarts at each [`Action::Snapshot`].
    pub(super) restarts: bool,
    /// Each part also gets its JSON, and the state the bytes of its snapshot. That is slow.
    pub(super) in_detail: bool,
}

/// What a replica shows after one action.
pub(super) type Observation = Vec<Part>;

#[derive(Clone)]
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) hash: ContentHash,
    /// The snapshot of the state, in a detailed replay.
    snapshot: Option<Vec<u8>>,
    pub(super) json: Value,
}

/// The observations of a replica, and the finding of the action after them.
pub(super) struct Replay {
    pub(super) observed: Vec<Observation>,
    pub(super) ended_by: Option<Finding>,
}

/// Why a script fails.
pub(super) enum Mismatch {
    Found(Finding),
    /// Two replicas differ, for a reason that is not known yet.
    Twins,
}

impl Mismatch {
    pub(super) fn kind(&self) -> FindingKind {
        match self {
            Mismatch::Found(finding) => finding.kind,
            Mismatch::Twins => FindingKind::Nondeterminism,
        }
    }
}

impl PartialEq for Part {
    fn eq(&self, other: &Self) -> bool {
        // Excluded: states that differ, but have equal snapshots. A service with its own `snapshot`
        // may leave out fields that serde sees.
        self.hash == other.hash || (self.snapshot.is_some() && self.snapshot == other.snapshot)
    }
}

/// Runs a script on a replica and on its twin. Returns the observations if they agree.
pub(super) fn compare<S: StateMachine>(
    script: &Script,
    invariants: &[Condition<'_, S>],
) -> Result<Vec<Observation>, Mismatch> {
    let pair = |in_detail| {
        [false, true].map(|restarts| replay(script, invariants, Mode { restarts, in_detail }))
    };
    let [mut replica, mut twin] = pair(false);
    if let Some((_, part, _)) = difference(&replica.observed, &twin.observed) {
        if part.name != STATE {
            return Err(Mismatch::Twins);
        }
        [replica, twin] = pair(true);
        if difference(&replica.observed, &twin.observed).is_some() {
            return Err(Mismatch::Twins);
        }
    }
    let first = [&replica, &twin]
        .into_iter()
        .filter_map(|run| Some((run.observed.len(), run.ended_by.clone()?)));
    let first = first.min_by_key(|(index, _)| *index);
    match first.or_else(|| Some((script.actions.len(), script.ended_by.clone()?))) {
        None => check_crashes::<S>(script).map(|()| replica.observed).map_err(Mismatch::Found),
        Some((index, finding)) => {
            Err(Mismatch::Found(Finding { steps: script.describe::<S>(index + 1), ..finding }))
        }
    }
}

/// The first action after which two replicas differ, and the part of each.
pub(super) fn difference<'a>(
    one: &'a [Observation],
    other: &'a [Observation],
) -> Option<(usize, &'a Part, &'a Part)> {
    one.iter().zip(other).enumerate().find_map(|(index, (one, other))| {
        let (one, other) = one.iter().zip(other).find(|(one, other)| one != other)?;
        Some((index, one, other))
    })
}

pub(super) fn replay<S: StateMachine>(
    script: &Script,
    invariants: &[Condition<'_, S>],
    mode: Mode,
) -> Replay {
    let mut observed = Vec::new();
    let ended = panics::catch(|| {
        let mut replica = empty_replica::<S>(S::VERSION);
        for action in &script.actions {
            let observation = perform(&mut replica, action, mode)?;
            if matches!(action, Action::Apply(_) | Action::Snapshot) {
                check_invariants(invariants, &mut replica)?;
            }
            observed.push(observation);
        }
        Ok(())
    });
    Replay { observed, ended_by: ended.err() }
}

const STATE: &str = "state";

fn perform<S: StateMachine>(
    replica: &mut Replica<S>,
    action: &Action,
    mode: Mode,
) -> Result<Observation, Finding> {
    let mut parts = Vec::new();
    match action {
        Action::Note(_) => return Ok(parts),
        Action::Query { identity, query } => {
            return Ok(vec![part("answer", &values::answer(replica, identity, query)?, mode)?]);
        }
        Action::Snapshot if mode.restarts => *replica = values::restored(replica)?,
        Action::Snapshot => {}
        Action::Apply(value) => {
            let timer = PendingTimer::before(value, replica)?;
            let applied = ErrorCheck::default().apply(replica, value);
            let (applied, finding) =
                applied.map_err(|error| values::unreadable("A command", error))?;
            finding.map_or(Ok(()), Err)?;
            for outcome in &applied.outcomes {
                if let Outcome::Replied(reply) = outcome {
                    parts.push(part(
                        "reply",
                        &values::result::<S, S::Reply>("reply", reply)?,
                        mode,
                    )?);
                }
            }
            check_hooks(replica)?;
            timer.map(|timer| timer.check(replica)).transpose()?;
            check_events(&applied.events)?;
            parts.push(events(&applied.events, mode)?);
        }
    }
    let json = if mode.in_detail { json_of_state(replica) } else { Value::Null };
    let state = replica.machine();
    let snapshot = mode.in_detail.then(|| state.snapshot(S::VERSION));
    parts.push(Part { name: STATE, hash: values::hash(state)?, snapshot, json });
    parts.push(part("next deadline", &state.next_deadline(), mode)?);
    if matches!(action, Action::Apply(_)) && replica.pending_summary().bytes > 0 {
        parts.push(pending(replica, mode)?);
    }
    Ok(parts)
}

fn part(name: &'static str, value: &impl Serialize, mode: Mode) -> Result<Part, Finding> {
    let json = if mode.in_detail { json_of(value) } else { Value::Null };
    Ok(Part { name, hash: values::hash(value)?, snapshot: None, json })
}

/// The bytes of an entry may have the order of a `HashMap`. The result of its slot has not.
fn pending<S: StateMachine>(replica: &Replica<S>, mode: Mode) -> Result<Part, Finding> {
    let shown = |(_, entry): (u64, PendingEntry)| {
        let content = Encoding::decode_known::<Value>(&entry.content);
        json!({ entry.name: content.unwrap_or_else(|_| format!("{:x}", entry.content).into()) })
    };
    let entries = mode.in_detail.then(|| pending_entries(replica, &PendingSelection::default(), 0));
    Ok(Part {
        name: "list of scheduled messages and effects",
        hash: values::hash(&replica.slot_result())?,
        snapshot: None,
        json: entries.into_iter().flatten().map(shown).collect(),
    })
}

/// The topics and contents of events, in their order.
fn events(events: &[Event], mode: Mode) -> Result<Part, Finding> {
    let content = |event: &Event| {
        let mut bytes = event.bytes.to_vec();
        // Excluded: the order of the bytes within an event. Its type is not known, and may contain
        // a `HashMap`.
        bytes.sort_unstable();
        (event.topic.clone(), bytes)
    };
    let hash = values::hash(&events.iter().map(content).collect::<Vec<_>>())?;
    let shown = |event: &Event| json!({ event.topic.as_str(): format!("{:x}", event.bytes) });
    let json = if mode.in_detail { events.iter().map(shown).collect() } else { json!([]) };
    Ok(Part { name: "list of events", hash, snapshot: None, json })
}
