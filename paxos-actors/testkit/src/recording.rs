//! The log, the replies and the snapshots of an earlier program, as JSON with one object per line.

use std::fs;
use std::io;
use std::path::Path;

use bytes::Bytes;
use paxos_actors::internal::{LoggedCommand, MethodNames};
use paxos_core::internal::{Commands, Outcome, Replica, payload};
use paxos_core::{StateMachine, Value};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::command_forms::{CommandForms, check_defaults, check_new_forms, forms_of};
use crate::driver::empty_replica;
use crate::finding::{Finding, FindingKind, expect};
use crate::json::{contrast, json_of, json_of_state, shown};
use crate::panics;
use crate::values::{self, hash};

/// The version of the file format.
const FORMAT: u32 = 1;

/// A recording has a snapshot after this many slots, and after its last one.
const SNAPSHOT_INTERVAL: usize = 50;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Start {
        format: u32,
        service: String,
        version: u32,
        /// Empty before release 0.5.0.
        #[serde(default)]
        forms: CommandForms,
        /// Only for an actor.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        names: Option<MethodNames>,
    },
    /// `commands` is for people and reports.
    Slot {
        commands: Vec<Json>,
        replies: Vec<RecordedReply>,
        value: Value,
    },
    Snapshot(#[serde(with = "payload")] Bytes),
    End,
}

#[derive(Serialize, Deserialize)]
struct RecordedReply {
    json: Json,
    #[serde(with = "payload")]
    bytes: Bytes,
}

/// Checks that the data in a file of [`ServiceCheck::record`](crate::ServiceCheck::record) still
/// means the same to the service `S`. Its types must fit, each command must give the recorded
/// reply, and each recorded snapshot must restore the state that the commands give. A reply may
/// have gained fields. An actor must still have all recorded names.
///
/// The commands run in the recorded [version](paxos_core::Context::version), as they do while a
/// cluster is upgraded.
///
/// The recorded program must also be able to read what `S` writes meanwhile: new fields need an
/// empty default, and commands with a new variant or a filled new field need
/// [`introduced_in`](StateMachine::introduced_in). The check of `introduced_in` needs a recording
/// of release 0.5.0 or later, and does not see into tagged or untagged enums.
///
/// # Panics
/// With the first difference, or if the file cannot be read.
#[track_caller]
pub fn compatible<S: StateMachine>(path: impl AsRef<Path>) {
    expect(try_compatible::<S>(path));
}

/// Like [`compatible`], but returns the finding.
///
/// # Errors
/// The first difference, or why the file cannot be read.
#[doc(hidden)]
pub fn try_compatible<S: StateMachine>(path: impl AsRef<Path>) -> Result<(), Finding> {
    let path = path.as_ref();
    let mut last_commands = Vec::new();
    let checked = panics::catch(|| {
        let lines = read(path).map_err(incompatible)?;
        let mut replica = start::<S>(&lines).map_err(incompatible)?;
        lines.iter().try_for_each(|line| match line {
            Line::Slot { commands, replies, value } => {
                last_commands = commands.iter().map(shown).collect();
                check_slot(&mut replica, value, replies)?;
                check_commands::<S>(value, commands).map_err(incompatible)
            }
            Line::Snapshot(bytes) => {
                last_commands.clear();
                check_snapshot(&mut replica, bytes)
            }
            Line::Start { .. } | Line::End => Ok(()),
        })?;
        let Some(Line::Start { version, forms, .. }) = lines.first() else { return Ok(()) };
        check_new_forms::<S>(forms, *version).map_err(incompatible)
    });
    checked.map_err(|finding| Finding {
        problem: format!("{}: {}", path.display(), finding.problem),
        steps: last_commands,
        ..finding
    })
}

/// Records values that the service has applied without a finding.
pub(crate) fn write<'a, S: StateMachine>(
    path: &Path,
    values: impl Iterator<Item = &'a Value>,
) -> io::Result<()> {
    let mut replica = empty_replica::<S>(S::VERSION);
    let forms = forms_of::<S>();
    let names = S::ACTOR.map(MethodNames::of);
    let service = S::NAME.into();
    let mut lines =
        vec![Line::Start { format: FORMAT, service, version: S::VERSION, forms, names }];
    for (count, value) in (1..).zip(values) {
        let applied = replica.apply(replica.next(), value).map_err(io::Error::other)?;
        let recorded = |bytes: &Bytes| {
            let reply = values::result::<S, S::Reply>("reply", bytes).map_err(io::Error::other)?;
            Ok(RecordedReply { json: json_of(&reply), bytes: bytes.clone() })
        };
        let replies = replies_in(&applied.outcomes).map(recorded).collect::<io::Result<_>>()?;
        lines.push(Line::Slot { commands: commands_in::<S>(value), replies, value: value.clone() });
        if count % SNAPSHOT_INTERVAL == 0 {
            lines.push(Line::Snapshot(replica.snapshot()));
        }
    }
    lines.extend([Line::Snapshot(replica.snapshot()), Line::End]);
    let text: Result<Vec<_>, _> = lines.iter().map(serde_json::to_string).collect();
    path.parent().map(fs::create_dir_all).transpose()?;
    fs::write(path, text?.join("\n") + "\n")
}

fn read(path: &Path) -> Result<Vec<Line>, String> {
    let text = fs::read_to_string(path).map_err(|error| {
        format!(
            "{error}. Create it with `check().commands(..).record(path)` of the earlier program"
        )
    })?;
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').trim_end().lines()) {
        let line = serde_json::from_str(line);
        match line.map_err(|error| format!("line {number} is damaged: {error}"))? {
            Line::Start { format, .. } if format != FORMAT => {
                return Err(format!("it has format {format}, and this test kit reads {FORMAT}"));
            }
            line => lines.push(line),
        }
    }
    Ok(lines)
}

fn start<S: StateMachine>(lines: &[Line]) -> Result<Replica<S>, String> {
    let [Line::Start { service, version, names, .. }, .., Line::End] = lines else {
        return Err("it is not a complete recording".to_owned());
    };
    if service != S::NAME || *version > S::VERSION {
        return Err(format!(
            "it belongs to version {version} of {service}, and this is version {} of {}",
            S::VERSION,
            S::NAME
        ));
    }
    if let Some((names, actor)) = names.as_ref().zip(S::ACTOR)
        && let Some(lost) = names.lost_in(&MethodNames::of(actor), actor.removed)
    {
        return Err(lost);
    }
    Ok(empty_replica(*version))
}

fn check_slot<S: StateMachine>(
    replica: &mut Replica<S>,
    value: &Value,
    recorded: &[RecordedReply],
) -> Result<(), Finding> {
    let applied = replica.apply(replica.next(), value).map_err(|error| {
        let why = explain(replica, value).unwrap_or_else(|| error.to_string());
        incompatible(format!("a recorded command cannot be read: {why}"))
    })?;
    if let Some(conflict) = replica.type_conflict() {
        return Err(incompatible(format!("the types have changed: {conflict}")));
    }
    for (old, new) in recorded.iter().zip(replies_in(&applied.outcomes)) {
        let new = values::result::<S, S::Reply>("reply", new)?;
        let read = values::result::<S, S::Reply>("recorded reply", &old.bytes)?;
        if hash(&read)? != hash(&new)?
            && !differ_in_new_fields(&json_of(&read), &json_of(&new), &old.json)
        {
            let values = contrast(["recorded", "now"], &old.json, &json_of(&new));
            return Err(incompatible(format!(
                "a command has another reply.{values}\n{NEW_VERSION}"
            )));
        }
    }
    Ok(())
}

fn commands_in<S: StateMachine>(value: &Value) -> Vec<Json> {
    LoggedCommand::all_in::<S>(value).into_iter().filter_map(|logged| logged.command).collect()
}

fn check_commands<S: StateMachine>(value: &Value, recorded: &[Json]) -> Result<(), String> {
    // Names may change in the compact encoding, and fields cannot be added.
    if S::ENCODING.is_compact() {
        return Ok(());
    }
    let now = commands_in::<S>(value);
    recorded.iter().zip(&now).try_for_each(|(recorded, now)| check_defaults(recorded, now))
}

fn check_snapshot<S: StateMachine>(replica: &mut Replica<S>, bytes: &[u8]) -> Result<(), Finding> {
    let mut restored = Replica::<S>::restore_verified(bytes).map_err(|error| {
        incompatible(format!("a recorded snapshot cannot be read: {}", error.0))
    })?;
    let old = restored.machine();
    let new = replica.machine();
    if hash(old)? == hash(new)? || old.snapshot(S::VERSION) == new.snapshot(S::VERSION) {
        if replica.adds_to_snapshot(bytes) {
            return Err(incompatible(FILLED_FIELD.to_owned()));
        }
        return Ok(());
    }
    let values =
        contrast(["snapshot", "commands"], &json_of_state(&mut restored), &json_of_state(replica));
    let problem = "the recorded commands give another state than the recorded snapshot.";
    Err(incompatible(format!("{problem}{values}\n{NEW_VERSION} {EMPTY_DEFAULT}")))
}

const EMPTY_DEFAULT: &str = "If a new field differs, give it an empty default.";

const FILLED_FIELD: &str = "a new field of the state is not empty in the recorded version. Old \
    nodes could not read the snapshots of new ones, and no node could go back. Give it an empty \
    default such as `None` and fill it in `on_upgrade`, or write the old form in `snapshot`.";

const NEW_VERSION: &str = "Old and new nodes would differ during an upgrade. Raise `VERSION`, and \
    keep the old behaviour while `context.version` is lower.";

fn explain<S: StateMachine>(replica: &Replica<S>, value: &Value) -> Option<String> {
    let Value::Commands(batch) = value else { return None };
    let entries = Commands::<Bytes>::decode(&batch.bytes)?.entries;
    entries.iter().find_map(|entry| replica.explain(entry.operation.command()?))
}

fn replies_in(outcomes: &[Outcome]) -> impl Iterator<Item = &Bytes> {
    outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Replied(bytes) => Some(bytes),
        _ => None,
    })
}

/// Whether two values of the present type differ, but only in fields that `old` lacks. `read` is
/// `old` with the defaults of those fields.
fn differ_in_new_fields(read: &Json, new: &Json, old: &Json) -> bool {
    let fits = |read: &Json, new: &Json, old| read == new || differ_in_new_fields(read, new, old);
    let is_explained = match (read, new, old) {
        (Json::Object(read), Json::Object(new), Json::Object(old)) => {
            read.keys().eq(new.keys())
                && old.iter().all(|(key, old)| {
                    read.get(key).is_some_and(|value| fits(value, &new[key], old))
                })
        }
        (Json::Array(read), Json::Array(new), Json::Array(old)) => {
            read.len() == new.len()
                && read.iter().zip(new).zip(old).all(|((read, new), old)| fits(read, new, old))
        }
        _ => false,
    };
    is_explained && read != new
}

fn incompatible(problem: String) -> Finding {
    Finding::new(FindingKind::Incompatible, problem)
}
