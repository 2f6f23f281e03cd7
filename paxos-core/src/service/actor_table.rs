//! What `#[actor]` knows about the methods of an actor. HTTP, the command line, the metrics and the
//! guard against renames all follow from this table.

use std::any::Any;
use std::fmt;

use schemars::{Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::enum_variant::EnumVariant;
use crate::encoding::json::to_json;
use crate::encoding::{Encoding, EncodingError};
use crate::service::topic::Topic;

/// Gives the schema of a type, and adds the named types within it to the generator.
pub type SchemaSource = fn(&mut SchemaGenerator) -> Schema;

/// Gives the JSON of an encoded event.
pub type EventJson = fn(&[u8]) -> Result<serde_json::Result<String>, EncodingError>;

/// The items of an actor. Its functions take `Any`, so that their callers are compiled once and
/// not for each actor.
#[derive(Debug)]
pub struct ActorTable {
    /// The version of the package that defines the actor.
    pub program_version: Option<&'static str>,
    /// Whether an earlier version of the service had the compact encoding.
    pub was_compact: bool,
    /// Invariant: the methods of one kind have the order of their variants.
    pub methods: &'static [ActorMethod],
    /// The names of queries that have ended on purpose.
    pub removed: &'static [&'static str],
    /// The declared topics.
    pub topics: &'static [ActorTopic],
    /// The names of the declared outboxes.
    pub outboxes: &'static [&'static str],
    /// In the order of [`StateMachine::read_gauges`](crate::StateMachine::read_gauges).
    pub gauges: &'static [ActorGauge],
    /// The error in a reply or an answer, if its method has returned `Err`.
    pub error_in: fn(&dyn Any) -> Option<MethodError<'_>>,
    /// The first version that has this query.
    pub query_since: fn(&dyn Any) -> u32,
}

/// Whether a method may change the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodKind {
    /// It goes through the log.
    Command,
    /// It only reads.
    Query,
}

/// A command or a query.
#[derive(Debug)]
pub struct ActorMethod {
    /// The name in paths, subcommands and metrics.
    pub name: &'static str,
    /// Its kind.
    pub kind: MethodKind,
    /// Its doc comment.
    pub doc: &'static str,
    /// The first version that has it.
    pub since: u32,
    /// Whether only the actor itself calls it, by a scheduled message.
    pub is_internal: bool,
    /// Whether the leader refuses it while there is no room.
    pub adds_data: bool,
    /// The name of its variant among the commands or queries.
    pub tag: &'static str,
    /// The name of its variant among the replies or answers; `None` if those are no enum.
    pub result_tag: Option<&'static str>,
    /// False for a unit variant.
    pub has_braces: bool,
    /// A further HTTP method and path.
    pub route: Option<(&'static str, &'static str)>,
    /// The fields of its message.
    pub arguments: &'static [MethodArgument],
    /// Its result. For a `Result`, this is the type within `Ok`.
    pub result: SchemaSource,
    /// The type within `Err`; `None` if it returns no `Result`.
    pub error: Option<SchemaSource>,
    /// The HTTP statuses of its errors.
    pub statuses: fn() -> &'static [u16],
}

/// An argument of a method.
#[derive(Debug)]
pub struct MethodArgument {
    /// Its name for callers.
    pub name: &'static str,
    /// Its doc comment.
    pub doc: &'static str,
    /// Its type in Rust.
    pub type_name: &'static str,
    /// Whether a caller may omit it.
    pub is_optional: bool,
    /// Its schema.
    pub schema: SchemaSource,
}

/// The topics with one prefix.
#[derive(Clone, Copy, Debug)]
pub struct ActorTopic {
    /// The beginning of each topic.
    pub prefix: &'static str,
    /// Decodes an event with the declared type.
    pub json: EventJson,
}

/// A figure of the state.
#[derive(Debug)]
pub struct ActorGauge {
    /// The end of the name of its metric.
    pub name: &'static str,
    /// Its doc comment.
    pub doc: &'static str,
}

/// The `Err` of a method.
pub struct MethodError<'a> {
    /// Its HTTP status.
    pub status: u16,
    /// Its text.
    pub text: ErrorText<'a>,
}

/// An error prints with `Display` if its type has that.
pub enum ErrorText<'a> {
    /// The type has a text of its own.
    Display(&'a dyn fmt::Display),
    /// The text is that of `#[data]`.
    Debug(&'a dyn fmt::Debug),
}

impl ActorTable {
    /// The commands or the queries.
    pub fn methods_of(&self, kind: MethodKind) -> impl Iterator<Item = &'static ActorMethod> {
        self.methods.iter().filter(move |method| method.kind == kind)
    }

    /// The commands and queries that callers can reach.
    pub fn public_methods(&self) -> impl Iterator<Item = &'static ActorMethod> + use<> {
        self.methods.iter().filter(|method| !method.is_internal)
    }

    /// The command or query with this name, if callers can reach it.
    pub fn method(&self, kind: MethodKind, name: &str) -> Option<&'static ActorMethod> {
        self.public_methods().find(|method| method.kind == kind && method.name == name)
    }

    /// The method that runs a command of this actor.
    pub fn method_of_command(&self, command: &impl Serialize) -> Option<&'static ActorMethod> {
        self.methods_of(MethodKind::Command).nth(EnumVariant::of(command)?.index as usize)
    }

    /// The table, if it has an internal method. So other services pay for no check.
    pub(crate) const fn if_any_internal(table: Option<&Self>) -> Option<&Self> {
        let Some(ActorTable { methods, .. }) = table else { return None };
        let mut index = 0;
        while index < methods.len() && !methods[index].is_internal {
            index += 1;
        }
        if index < methods.len() { table } else { None }
    }

    /// Whether a reply or an answer is an `Err`.
    #[inline]
    pub fn is_error(&self, result: &dyn Any) -> bool {
        (self.error_in)(result).is_some()
    }
}

impl MethodKind {
    /// `command` or `query`.
    pub fn name(self) -> &'static str {
        match self {
            MethodKind::Command => "command",
            MethodKind::Query => "query",
        }
    }
}

impl ActorTopic {
    /// The entry for a topic with events of the type `E`.
    pub const fn of<E: Serialize + DeserializeOwned>(topic: &Topic<E>) -> Self {
        ActorTopic { prefix: topic.prefix(), json: json_of_event::<E> }
    }
}

impl fmt::Display for ErrorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ErrorText::Display(error) => error.fmt(f),
            ErrorText::Debug(error) => error.fmt(f),
        }
    }
}

/// The [`EventJson`] for events of the type `E`.
///
/// # Errors
/// If the bytes are no value of `E`.
pub fn json_of_event<E: Serialize + DeserializeOwned>(
    bytes: &[u8],
) -> Result<serde_json::Result<String>, EncodingError> {
    Ok(to_json(&Encoding::decode_known::<E>(bytes)?))
}
