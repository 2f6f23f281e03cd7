//! Measures the calls into a service, and logs slow ones.

use std::any::type_name;
use std::time::Duration;

use paxos_core::{AccessContext, Context, SessionId, StateMachine, Time, forward_state_machine};
use serde::de::value::Error as Stopped;
use serde::de::{DeserializeOwned, Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize, forward_to_deserialize_any};

use super::current_call::ServiceCall;
use super::panics;
use crate::database::Database;
use crate::runtime::system::coarse_time;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::timed";

/// A call into the service that takes at least this long is logged as a warning, because all later
/// commands and queries have to wait for it.
pub const SLOW: Duration = Duration::from_millis(100);

/// A service with measured calls. Its commands, queries and snapshots are those of the inner
/// service.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Timed<S: StateMachine>(S);

impl<S: StateMachine> StateMachine for Timed<S> {
    forward_state_machine! {
        self.0: S,
        except try_apply, try_query_for, allows_command,
        next_deadline, on_timer, on_session_end, on_leader_change, on_upgrade
    }

    fn try_apply(&mut self, context: &mut Context<'_>, command: S::Command) -> Option<S::Reply> {
        let head = Head::of(&command);
        let name = || format!("command {}", head.name());
        let reply = measured(|| self.0.try_apply(context, command), name);
        self.note_failure();
        reply
    }

    fn try_query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: S::Query,
    ) -> Option<S::Answer> {
        let head = Head::of(&query);
        measured(|| self.0.try_query_for(caller, now, query), || format!("query {}", head.name()))
    }

    fn allows_command(&mut self, context: &Context<'_>, command: &S::Command) -> bool {
        panics::begin(ServiceCall::Command(context.index));
        let is_allowed = self.0.allows_command(context, command);
        if !is_allowed {
            self.note_failure();
        }
        is_allowed
    }

    fn next_deadline(&self) -> Option<Time> {
        panics::begin(ServiceCall::Hook("next_deadline"));
        self.0.next_deadline()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.hook("on_timer", |service| service.on_timer(context));
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) {
        self.hook("on_session_end", |service| service.on_session_end(context, session));
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.hook("on_leader_change", |service| service.on_leader_change(context));
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        self.hook("on_upgrade", |service| service.on_upgrade(context, to));
    }
}

impl<S: StateMachine> Timed<S> {
    fn hook(&mut self, name: &'static str, run: impl FnOnce(&mut S)) {
        panics::begin(ServiceCall::Hook(name));
        measured(|| run(&mut self.0), || format!("call {}::{name}", type_name::<S>()));
        self.note_failure();
    }

    /// The rest of a slot runs after a database has failed, but its error names the first call.
    fn note_failure(&mut self) {
        let database = self.0.external_state().and_then(|state| state.downcast_ref::<Database>());
        if let Some(error) = database.and_then(Database::error) {
            panics::keep_call(error);
        }
    }
}

fn measured<T>(run: impl FnOnce() -> T, name: impl FnOnce() -> String) -> T {
    let begun = coarse_time();
    let done = run();
    let took = coarse_time().saturating_sub(begun);
    if took >= SLOW {
        let name = name();
        let took_ms = took.as_millis() as u64;
        tracing::warn!(
            target: LOG_TARGET,
            took_ms,
            "slow {name}: later commands and queries of this node waited for it"
        );
    }
    done
}

/// The first encoded bytes of a command or query. If it is an enum, they identify the variant. They
/// are copied in advance, because the value is consumed by the call.
struct Head<T> {
    bytes: [u8; 5],
    of: std::marker::PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> Head<T> {
    fn of(value: &T) -> Self {
        let mut bytes = [0; 5];
        // Encoding fails when the buffer is full, which leaves the first bytes in it.
        postcard::to_slice(value, &mut bytes).ok();
        Head { bytes, of: std::marker::PhantomData }
    }

    /// The name of the type, and of the variant if there is one.
    fn name(&self) -> String {
        let mut variants: &[&str] = &[];
        T::deserialize(Variants(&mut variants)).err();
        let index = postcard::take_from_bytes::<u32>(&self.bytes).map(|(index, _)| index as usize);
        let variant = index.ok().and_then(|index| variants.get(index));
        match variant {
            Some(variant) => format!("{}::{variant}", type_name::<T>()),
            None => type_name::<T>().to_owned(),
        }
    }
}

/// A deserializer that only records the names of an enum's variants.
struct Variants<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Variants<'_> {
    type Error = Stopped;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Stopped> {
        Err(Stopped::custom("not an enum"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Stopped> {
        *self.0 = variants;
        Err(Stopped::custom("the names are enough"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Command {
        Reset,
        Add(u64),
        Rename { from: String, to: String },
    }

    #[test]
    fn a_command_is_named_by_its_type_and_variant() {
        let rename = Command::Rename { from: "a long name".to_owned(), to: String::new() };
        let commands = [Command::Reset, Command::Add(u64::MAX), rename];
        let names = commands.map(|command| Head::of(&command).name());
        for (name, variant) in names.iter().zip(["Reset", "Add", "Rename"]) {
            assert!(name.ends_with(&format!("::Command::{variant}")), "{name}");
        }
        assert_eq!(Head::of(&7u64).name(), "u64");
    }
}
