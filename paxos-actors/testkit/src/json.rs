//! Shows the values of a service in reports.

use paxos_actors::internal::Database;
use paxos_core::StateMachine;
use paxos_core::internal::{Replica, printable};
use serde::Serialize;
use serde_json::Value;

/// Values that print shorter than this are contrasted as a whole.
const SHORT: usize = 60;

const UNSEEN: &str =
    "\nThis form hides the difference, such as the order of a map within a stored value.";

/// A value as JSON; a text with the reason if it has no such form.
pub(crate) fn json_of(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_else(|why| format!("it has no JSON form: {why}").into())
}

/// The state as JSON. A ready store gives its keys or rows, and another database its export.
pub(crate) fn json_of_state<S: StateMachine>(replica: &mut Replica<S>) -> Value {
    match Database::of(replica).map(Database::readable_data) {
        Some(Ok(Some(data))) => data,
        Some(Err(error)) => format!("the database cannot be read: {error}").into(),
        Some(Ok(None)) | None => json_of(replica.machine()),
    }
}

/// A value as one line, shortened to 1,000 characters.
pub(crate) fn shown(value: &impl Serialize) -> String {
    printable(json_of(value))
}

/// One labelled line for each of two values. Of long values, it has the first part that differs.
pub(crate) fn contrast<'a>(labels: [&str; 2], mut one: &'a Value, mut other: &'a Value) -> String {
    let mut path = String::new();
    while one.to_string().len().max(other.to_string().len()) > SHORT
        && let Some((key, part, other_part)) = differing_part(one, other)
    {
        path = format!("{path}.{key}");
        one = part;
        other = other_part;
    }
    let place = if path.is_empty() { path } else { printable(format_args!("{path} = ")) };
    let width = labels[0].len().max(labels[1].len()) + 1;
    let line = |label, value: &Value| {
        format!("\n  {:width$} {place}{}", format!("{label}:"), printable(value))
    };
    let note = if one == other { UNSEEN } else { "" };
    line(labels[0], one) + &line(labels[1], other) + note
}

/// Prefers a part with other elements: a `HashSet` has its own order in each replica.
fn differing_part<'a>(one: &'a Value, other: &'a Value) -> Option<(String, &'a Value, &'a Value)> {
    let mut parts: Vec<_> = match (one, other) {
        (Value::Object(one), Value::Object(other)) if one.len() == other.len() => {
            let pair =
                |(key, part): (&'a String, &'a Value)| Some((key.clone(), part, other.get(key)?));
            one.iter().map(pair).collect::<Option<_>>()?
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => (0..)
            .zip(one.iter().zip(other))
            .map(|(at, (one, other))| (at.to_string(), one, other))
            .collect(),
        _ => return None,
    };
    parts.retain(|(_, one, other)| one != other);
    let has_other_elements =
        parts.iter().position(|&(_, one, other)| sorted_text(one) != sorted_text(other));
    parts.into_iter().nth(has_other_elements.unwrap_or(0))
}

fn sorted_text(value: &Value) -> Vec<u8> {
    let mut bytes = value.to_string().into_bytes();
    bytes.sort_unstable();
    bytes
}
