//! The commands in a value of the log, in a readable form.

use std::fmt;

use paxos_core::internal::{
    Commands, PendingEntry, PendingOrder, Replica, command_variants, decode_request, marks,
};
use paxos_core::{StateMachine, Value};
use serde::Serialize;
use serde_json::json;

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

/// The commands of a slot, and the scheduled messages that follow them.
pub(super) struct SlotCalls {
    value: Value,
    messages: Vec<(u32, PendingEntry)>,
}

impl LoggedCommand {
    /// The commands of the service `S` in a value.
    pub fn all_in<S: StateMachine>(value: &Value) -> Vec<Self> {
        Self::all_with(value, json_of::<S>)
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

    fn new(index: u32, client: String, decoded: Result<serde_json::Value, String>) -> Self {
        let error = decoded.as_ref().err().cloned();
        LoggedCommand { index, client, command: decoded.ok(), error }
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
            Some(Self::new(index, identities[entry.identity as usize].clone(), decoded))
        });
        commands.collect()
    }
}

impl SlotCalls {
    /// Only a replica that is about to apply the slot knows its messages.
    pub(super) fn before<S: StateMachine>(replica: &Replica<S>, value: &Value) -> Self {
        let messages = replica.messages_in(value).into_iter();
        let messages = messages.map(|(index, message)| (index, message.clone())).collect();
        SlotCalls { value: value.clone(), messages }
    }

    pub(super) fn at<S: StateMachine>(&self, index: u32) -> Option<LoggedCommand> {
        let Some((_, message)) = self.messages.iter().find(|(own, _)| *own == index) else {
            return LoggedCommand::at::<S>(&self.value, index);
        };
        Some(LoggedCommand::new(
            index,
            message.identity.to_string(),
            json_of::<S>(&message.content),
        ))
    }
}

fn json_of<S: StateMachine>(command: &[u8]) -> Result<serde_json::Value, String> {
    let json = match PendingOrder::decode(command) {
        Some(order) => serde_json::to_value(order).map(|order| json!({ "Pending": order })),
        None => {
            let command = decode_request::<S, S::Command>(command).map_err(|why| why.to_string());
            serde_json::to_value(command?)
        }
    };
    json.map_err(|error| format!("it has no JSON form: {error}"))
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
