//! What the code of `#[actor]` and `#[data]` uses. It can change in any release.
#![allow(missing_docs, reason = "only generated code names these items")]

use std::fmt::{Debug, Display};
use std::marker::PhantomData;

pub use schemars;
use schemars::{JsonSchema, Schema, SchemaGenerator};
pub use serde;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::base::ids::Time;
pub use crate::encoding::Encoding;
pub use crate::service::access::{Access, AccessContext};
pub use crate::service::actor_message::{ActorMessage, ActorRequest, ActorResponse};
pub use crate::service::actor_table::{
    ActorGauge, ActorMethod, ActorTable, ActorTopic, MethodArgument, MethodError, MethodKind,
};
use crate::service::actor_table::{ErrorText, SchemaSource};
pub use crate::service::context::Context;
pub use crate::service::events::TopicFilter;
pub use crate::service::scheduled::CommandMessage;
pub use crate::service::state_machine::StateMachine;

/// The status of an error without `#[status]`.
const CONFLICT: u16 = 409;

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be part of the state, an argument or a result of an actor",
    label = "this needs `#[data]`",
    note = "write `#[data]` on each type of your own within it",
    note = "a type of another crate needs serde, and `JsonSchema` of the crate schemars"
)]
pub trait ActorData {}

#[diagnostic::do_not_recommend]
impl<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + JsonSchema> ActorData for T {}

pub const fn require_data<T: ActorData>() {}

pub fn schema_of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

#[diagnostic::on_unimplemented(
    message = "a gauge cannot return `{Self}`",
    note = "return a number such as `u64`, `usize` or `f64`"
)]
pub trait GaugeValue {
    fn into_f64(self) -> f64;
}

macro_rules! gauge_values {
    ($($number:ty)*) => {$(
        #[diagnostic::do_not_recommend]
        impl GaugeValue for $number {
            fn into_f64(self) -> f64 {
                self as f64
            }
        }
    )*};
}

gauge_values!(u8 u16 u32 u64 usize i8 i16 i32 i64 isize f32 f64);

/// `#[data]` implements this for a type with `#[status]`.
pub trait ErrorStatus {
    const STATUSES: &'static [u16];

    fn status(&self) -> u16;
}

/// Asks questions about a type that a macro knows only by its spelling, which can be an alias.
///
/// Rust prefers an inherent item to that of a trait, if the type meets its bounds. So the inherent
/// items answer for the special types, and the three traits below for all others.
pub struct TypeProbe<T>(PhantomData<T>);

impl<T> TypeProbe<Option<T>> {
    pub const IS_OPTION: bool = true;
}

impl<T: JsonSchema, E: JsonSchema> TypeProbe<Result<T, E>> {
    pub const RESULT_SCHEMA: SchemaSource = schema_of::<T>;
    pub const ERROR_SCHEMA: Option<SchemaSource> = Some(schema_of::<E>);
    pub const ERROR_TYPE: TypeProbe<E> = TypeProbe(PhantomData);

    #[inline]
    pub fn error_in(result: &Result<T, E>) -> Option<&E> {
        result.as_ref().err()
    }
}

impl<E: ErrorStatus> TypeProbe<E> {
    pub fn statuses(&self) -> &'static [u16] {
        E::STATUSES
    }

    pub fn status_of(&self, error: &E) -> u16 {
        error.status()
    }
}

impl<E: Display> TypeProbe<E> {
    pub fn text_of<'a>(&self, error: &'a E) -> ErrorText<'a> {
        ErrorText::Display(error)
    }
}

pub trait PlainType<T: JsonSchema> {
    const IS_OPTION: bool = false;
    const RESULT_SCHEMA: SchemaSource = schema_of::<T>;
    const ERROR_SCHEMA: Option<SchemaSource> = None;
    const ERROR_TYPE: TypeProbe<()> = TypeProbe(PhantomData);

    #[inline]
    fn error_in(_: &T) -> Option<&()> {
        None
    }
}

impl<T: JsonSchema> PlainType<T> for TypeProbe<T> {}

pub trait PlainStatus<E> {
    fn statuses(&self) -> &'static [u16] {
        &[CONFLICT]
    }

    fn status_of(&self, _: &E) -> u16 {
        CONFLICT
    }
}

impl<E> PlainStatus<E> for TypeProbe<E> {}

pub trait PlainText<E: Debug> {
    fn text_of<'a>(&self, error: &'a E) -> ErrorText<'a> {
        ErrorText::Debug(error)
    }
}

impl<E: Debug> PlainText<E> for TypeProbe<E> {}

/// Runs a command of an actor in memory. After an `Err`, its events are gone.
#[inline]
pub fn roll_back_errors<S: StateMachine>(
    context: &mut Context<'_>,
    run: impl FnOnce(&mut Context<'_>) -> S::Reply,
) -> S::Reply {
    let savepoint = context.savepoint();
    let reply = run(context);
    if S::ACTOR.is_some_and(|actor| actor.is_error(&reply)) {
        context.roll_back(savepoint);
    }
    reply
}

/// `==` for constants.
pub const fn is_same_text(left: &str, right: &str) -> bool {
    let mut left = left.as_bytes();
    let mut right = right.as_bytes();
    while let ([first, left_rest @ ..], [second, right_rest @ ..]) = (left, right)
        && *first == *second
    {
        left = left_rest;
        right = right_rest;
    }
    left.is_empty() && right.is_empty()
}

/// The index of the longest prefix that a topic has, and the rest of that topic.
pub fn longest_prefix<'a>(prefixes: &[&str], topic: &'a str) -> Option<(usize, &'a str)> {
    let keys = prefixes.iter().enumerate();
    let keys = keys.filter_map(|(index, prefix)| Some((index, topic.strip_prefix(prefix)?)));
    keys.min_by_key(|(_, key)| key.len())
}
