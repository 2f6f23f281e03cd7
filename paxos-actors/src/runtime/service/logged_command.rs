//! The commands in a value of the log, in a readable form.

use std::fmt;

use paxos_core::internal::{Commands, command_variants, decode_request, marks};
use paxos_core::{StateMachine, Value};
use serde::Serialize;

/// A command in the log. It prints as one line, shortened to 1,000 characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LoggedCommand {
    /// Its number within the slot: [`Context::index`](crate::Context::index).
    pub index: u32,
    /// The identity of its client.
    pub client: String,
    /// The command as JSON; `None` if it has no such form.
    pub command: Option<serde_json::Value>,
    /// Why there is no `command`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl LoggedCommand {
    /// The commands of the service `S` in a value.
    pub fn all_in<S: StateMachine>(value: &Value) -> Vec<Self> {
        Self::all_with(value, |bytes| {
            let command = decode_request::<S, S::Command>(bytes).map_err(|why| why.to_string())?;
            serde_json::to_value(command).map_err(|error| format!("it has no JSON form: {error}"))
        })
    }

    pub(super) fn at<S: StateMachine>(value: &Value, index: u32) -> Option<Self> {
        Self::all_in::<S>(value).into_iter().find(|command| command.index == index)
    }

    /// One line that has only the name of the variant, because the fields can have a password.
    pub(super) fn without_content<S: StateMachine>(&self) -> String {
        let LoggedCommand { index, client, command, .. } = self;
        let variant = match command {
            // With any other type, such as a map, the first text is data too.
            _ if command_variants::<S>().is_none() => None,
            Some(serde_json::Value::String(name)) => Some(name),
            Some(serde_json::Value::Object(fields)) if fields.len() == 1 => fields.keys().next(),
            _ => None,
        };
        let variant = variant.map(|name| format!(" ({name})")).unwrap_or_default();
        marks::printable(format_args!("command {index} of {client}{variant}"))
    }

    fn all_with(
        value: &Value,
        decode: fn(&[u8]) -> Result<serde_json::Value, String>,
    ) -> Vec<Self> {
        let Some(Commands { identities, entries, .. }) = operations(value) else {
            return Vec::new();
        };
        let commands = (0..).zip(entries).filter_map(|(index, entry)| {
            let decoded = decode(entry.operation.command()?);
            let client = identities[entry.identity as usize].clone();
            let error = decoded.as_ref().err().cloned();
            Some(LoggedCommand { index, client, command: decoded.ok(), error })
        });
        commands.collect()
    }
}

/// The operations of clients in a value.
pub(super) fn operations(value: &Value) -> Option<Commands> {
    match value {
        Value::Commands(batch) => Commands::decode(&batch.bytes),
        Value::Noop | Value::Reconfigure(_) => None,
    }
}

impl fmt::Display for LoggedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LoggedCommand { index, client, command, error } = self;
        let text = command.as_ref().map(ToString::to_string).or(error.clone()).unwrap_or_default();
        f.write_str(&marks::printable(format_args!("command {index} of {client}: {text}")))
    }
}
