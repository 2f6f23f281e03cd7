//! Finds the commands that a program can send, and that an earlier program cannot read.

use std::collections::BTreeSet;

use paxos_core::StateMachine;
use serde_json::Value as Json;

use crate::json::{json_of, shown};
use crate::samples::{Sample, samples};

/// What the commands of a program can contain: the positions of variants in the compact encoding,
/// and otherwise paths of names.
pub(crate) type CommandForms = BTreeSet<String>;

/// The check sees a recursive type once within itself. A recording has one more level, so that a
/// change of the outer types reveals no old form as new.
const CHECKED_LEVELS: usize = 2;

pub(crate) fn forms_of<S: StateMachine>() -> CommandForms {
    samples::<S::Command>(CHECKED_LEVELS + 1).iter().flat_map(forms_in::<S>).collect()
}

/// Checks that `introduced_in` keeps every command with a new form from a cluster in the version
/// that has only the `recorded` forms.
pub(crate) fn check_new_forms<S: StateMachine>(
    recorded: &CommandForms,
    version: u32,
) -> Result<(), String> {
    // Positions and names cannot be compared, and a change of the encoding changes no type.
    let Some(first) = recorded.first() else { return Ok(()) };
    if first.starts_with('[') != S::ENCODING.is_compact() {
        return Ok(());
    }
    let is_forgotten = |sample: &Sample<S::Command>| {
        let is_declared =
            (version.saturating_add(1)..=S::VERSION).contains(&S::introduced_in(&sample.value));
        !is_declared && !forms_in::<S>(sample).is_subset(recorded)
    };
    let Some(sample) = samples(CHECKED_LEVELS).into_iter().find(is_forgotten) else {
        return Ok(());
    };
    let remedy = match S::ACTOR {
        Some(_) => format!(
            "Raise `version` above {version}, and write `since` on the new command or argument. A \
             new field or variant within an argument needs a new argument or command."
        ),
        None => format!(
            "For such commands, `introduced_in` must return a version above {version} and at most \
             `VERSION`."
        ),
    };
    Err(format!(
        "the recorded program cannot read the command {}, and would stop at it. {remedy}",
        shown(&sample.value)
    ))
}

/// Checks that a recorded command gains no content when this program reads and writes it.
pub(crate) fn check_defaults(recorded: &Json, now: &Json) -> Result<(), String> {
    match filled_paths(now).difference(&filled_paths(recorded)).next() {
        Some(path) => Err(format!(
            "a new field of a command has a default that is not empty, at {}. Old nodes would stop \
             at every such command of a new client. Use an `Option`.",
            shown(path)
        )),
        None => Ok(()),
    }
}

fn forms_in<S: StateMachine>(sample: &Sample<S::Command>) -> CommandForms {
    if S::ENCODING.is_compact() {
        return [format!("{:?}", sample.variant)].into();
    }
    let value = json_of(&sample.value);
    // A variant such as `Reset {}` has no filled path.
    let variants = sample.names.iter().filter(|name| has_key(&value, name));
    variants.map(|name| format!(":{name}")).chain(filled_paths(&value)).collect()
}

fn has_key(value: &Json, name: &str) -> bool {
    match value {
        Json::Object(fields) => fields.iter().any(|(key, part)| key == name || has_key(part, name)),
        Json::Array(parts) => parts.iter().any(|part| has_key(part, name)),
        _ => false,
    }
}

/// The paths to all that is not empty. A text ends its path, because it may name a variant.
fn filled_paths(value: &Json) -> CommandForms {
    let within = |step: &str, part| {
        Vec::from_iter(filled_paths(part).into_iter().map(|rest| format!(".{step}{rest}")))
    };
    match value {
        Json::Object(fields) => fields.iter().flat_map(|(key, part)| within(key, part)).collect(),
        Json::Array(parts) => parts.iter().flat_map(|part| within("*", part)).collect(),
        Json::String(text) if !text.is_empty() => [format!("={text}")].into(),
        Json::Number(number) if number.as_f64() != Some(0.0) => [String::new()].into(),
        Json::Bool(true) => [String::new()].into(),
        _ => CommandForms::new(),
    }
}
