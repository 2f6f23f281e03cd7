//! The counter service: named counters as a deterministic state machine.

mod legacy;
mod service;

use std::collections::BTreeMap;
use std::ops::Bound;

use paxos_core::migrated::StoredPart;
use paxos_core::{Context, ServiceVisitor, StateMachine};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::service::{CounterCommand, CounterService};

#[doc(hidden)]
pub use crate::compat::in_machine::*;

/// Maximum length of a counter name, in bytes.
pub const NAME_MAX: usize = 256;

/// Maximum number of counters. Together with [`NAME_MAX`] it limits the size of the state.
pub const COUNTERS_MAX: usize = 1_000_000;

/// Maximum number of counters in one answer to [`Query::List`].
pub const PAGE_MAX: usize = 1_000;

/// Named counters. A counter that does not exist yet has the value 0. Each change publishes one
/// event: its topic is the counter's name, its content the new value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    values: BTreeMap<String, u64>,
}

/// A command that changes a counter. The reply is the new value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds to a counter.
    Incr {
        /// The counter.
        name: String,
        /// The amount to add.
        by: u64,
    },
    /// Sets a counter.
    Set {
        /// The counter.
        name: String,
        /// The new value.
        value: u64,
        /// If given, the command applies only while the counter has this value.
        if_value: Option<u64>,
    },
}

/// A query about counters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The value of one counter; the answer is [`Answer::Value`].
    Get {
        /// The counter.
        name: String,
    },
    /// Up to [`PAGE_MAX`] counters, ordered by name; the answer is [`Answer::Page`], which is empty
    /// after the last counter.
    List {
        /// If given, only counters with greater names.
        after: Option<String>,
    },
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The value of a counter.
    Value(u64),
    /// Names and values of counters.
    Page(Vec<(String, u64)>),
}

/// Why a command was rejected. It changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum CounterError {
    /// The counter does not have the expected value.
    #[error("the value is {present}, not the expected one")]
    Differs {
        /// The current value.
        present: u64,
    },
    /// The sum exceeds the maximum of `u64`.
    #[error("adding {by} to {present} exceeds the maximum, {}: set a lower value first", u64::MAX)]
    Overflow {
        /// The current value.
        present: u64,
        /// The amount to add.
        by: u64,
    },
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] CounterNameError),
    /// [`COUNTERS_MAX`] counters exist already.
    #[error("the limit of {COUNTERS_MAX} counters is reached: use an existing one, or delete one")]
    TooMany,
}

/// Why a counter name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum CounterNameError {
    /// The name is empty or too long.
    #[error("a counter name must have 1 to {NAME_MAX} bytes, not {bytes}")]
    Length {
        /// The length of the name.
        bytes: u64,
    },
    /// The name contains control characters, which would corrupt printed output.
    #[error("a counter name must not contain control characters such as line breaks")]
    Control,
}

/// Checks a counter name.
///
/// # Errors
/// [`CounterNameError`] if the name is invalid.
pub fn check_name(name: &str) -> Result<(), CounterNameError> {
    if name.is_empty() || name.len() > NAME_MAX {
        return Err(CounterNameError::Length { bytes: name.len() as u64 });
    }
    if name.chars().any(char::is_control) {
        return Err(CounterNameError::Control);
    }
    Ok(())
}

impl StateMachine for Counters {
    const NAME: &'static str = "counter";
    type Command = Command;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Result<u64, CounterError> {
        match command {
            Command::Incr { name, by } => {
                let present = self.value(&name);
                let sum = present.checked_add(by).ok_or(CounterError::Overflow { present, by })?;
                self.store(context, name, sum)
            }
            Command::Set { name, value, if_value } => {
                self.value_if(&name, if_value)?;
                self.store(context, name, value)
            }
        }
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Get { name } => Answer::Value(self.value(&name)),
            Query::List { after } => Answer::Page(self.page(after.as_deref())),
        }
    }

    fn with_newest<V: ServiceVisitor>(visitor: V) -> V::Output {
        visitor.visit::<CounterService>()
    }
}

impl Counters {
    /// The value of a counter.
    pub fn value(&self, name: &str) -> u64 {
        self.values.get(name).copied().unwrap_or(0)
    }

    /// Removes a counter, and returns its last value.
    fn delete(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
        if_value: Option<u64>,
    ) -> Result<u64, CounterError> {
        check_name(name)?;
        let present = self.value_if(name, if_value)?;
        self.values.remove(name);
        if present != 0 {
            context.publish(name, &0u64);
        }
        Ok(present)
    }

    fn value_if(&self, name: &str, expected: Option<u64>) -> Result<u64, CounterError> {
        match self.value(name) {
            present if expected.is_none_or(|expected| expected == present) => Ok(present),
            present => Err(CounterError::Differs { present }),
        }
    }

    /// Sets a counter, and publishes the new value if it differs.
    fn store(
        &mut self,
        context: &mut Context<'_>,
        name: String,
        value: u64,
    ) -> Result<u64, CounterError> {
        check_name(&name)?;
        if let Some(stored) = self.values.get_mut(&name) {
            if std::mem::replace(stored, value) != value {
                context.publish(&name, &value);
            }
            return Ok(value);
        }
        if self.values.len() >= COUNTERS_MAX {
            return Err(CounterError::TooMany);
        }
        if value != 0 {
            context.publish(&name, &value);
        }
        self.values.insert(name, value);
        Ok(value)
    }

    fn page(&self, after: Option<&str>) -> Vec<(String, u64)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.values
            .range::<str, _>((from, Bound::Unbounded))
            .take(PAGE_MAX)
            .map(|(name, value)| (name.clone(), *value))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_testkit::Local;
    use proptest::prelude::*;

    fn incr(name: &str, by: u64) -> Command {
        Command::Incr { name: name.to_owned(), by }
    }

    fn set(name: &str, value: u64, if_value: Option<u64>) -> Command {
        Command::Set { name: name.to_owned(), value, if_value }
    }

    #[test]
    fn increments_add_up_and_a_new_counter_is_0() {
        let mut counters = Local::<Counters>::new();
        assert_eq!(counters.state().value("hits"), 0);
        assert_eq!(counters.execute(incr("hits", 2)), Ok(2));
        assert_eq!(counters.execute(incr("hits", 3)), Ok(5));
        assert_eq!(counters.query(Query::Get { name: "hits".into() }), Answer::Value(5));
        assert_eq!(counters.query(Query::Get { name: "other".into() }), Answer::Value(0));
    }

    #[test]
    fn an_overflow_is_rejected_and_changes_nothing() {
        let mut counters = Local::<Counters>::new();
        counters.execute(set("x", u64::MAX, None)).unwrap();
        let error = CounterError::Overflow { present: u64::MAX, by: 1 };
        assert_eq!(counters.execute(incr("x", 1)), Err(error));
        assert_eq!(counters.execute(incr("x", 0)), Ok(u64::MAX));
    }

    #[test]
    fn set_checks_the_expected_value() {
        let mut counters = Local::<Counters>::new();
        assert_eq!(counters.execute(set("x", 5, Some(0))), Ok(5));
        let error = Err(CounterError::Differs { present: 5 });
        assert_eq!(counters.execute(set("x", 9, Some(4))), error);
        assert_eq!(counters.execute(set("x", 9, Some(5))), Ok(9));
        assert_eq!(counters.execute(set("x", 1, None)), Ok(1));
    }

    #[test]
    fn each_change_publishes_one_event() {
        let mut counters = Local::<Counters>::new();
        for command in [incr("x", 2), incr("x", 0), set("x", 2, None), set("x", 9, Some(1))] {
            let _ = counters.execute(command);
        }
        counters.execute(set("x", 1, None)).unwrap();
        assert_eq!(counters.take_events::<u64>("x"), [2, 1]);
        assert_eq!(counters.driver().events, []);
    }

    #[test]
    fn invalid_names_are_rejected() {
        let mut counters = Local::<Counters>::new();
        let long = "x".repeat(NAME_MAX + 1);
        let refused = CounterError::Name(CounterNameError::Length { bytes: NAME_MAX as u64 + 1 });
        assert_eq!(counters.execute(incr(&long, 1)), Err(refused));
        assert!(counters.execute(incr(&long[1..], 1)).is_ok());
        assert!(counters.execute(incr("", 1)).is_err());
        assert_eq!(counters.execute(incr("a\nb", 1)), Err(CounterNameError::Control.into()));
        assert_eq!(counters.state().page(None).len(), 1);
    }

    #[test]
    fn list_returns_pages_ordered_by_name() {
        let mut counters = Local::<Counters>::new();
        for number in 0..PAGE_MAX + 2 {
            counters.execute(incr(&format!("c{number:06}"), 1)).unwrap();
        }
        let first = counters.state().page(None);
        assert_eq!(first.len(), PAGE_MAX);
        let second = counters.state().page(first.last().map(|(name, _)| name.as_str()));
        assert_eq!(second[0].0, format!("c{PAGE_MAX:06}"));
        assert_eq!(second.len(), 2);
        assert!(counters.state().page(Some("d")).is_empty());
    }

    fn any_command() -> impl Strategy<Value = Command> {
        let name = || "[a-c]{0,2}";
        prop_oneof![
            (name(), any::<u64>()).prop_map(|(name, by)| Command::Incr { name, by }),
            (name(), 0u64..9, proptest::option::of(0u64..9))
                .prop_map(|(name, value, if_value)| Command::Set { name, value, if_value }),
        ]
    }

    proptest! {
        #[test]
        fn a_snapshot_restores_the_state_after_any_commands(
            commands in proptest::collection::vec(any_command(), 0..40)
        ) {
            let mut counters = Local::<Counters>::new();
            for command in commands {
                if let Ok(value) = counters.execute(command.clone()) {
                    let (Command::Incr { name, .. } | Command::Set { name, .. }) = command;
                    prop_assert_eq!(counters.state().value(&name), value);
                }
            }
            let before = counters.state().clone();
            counters.restart();
            prop_assert_eq!(counters.state(), &before);
        }
    }

    #[test]
    fn replicas_agree() {
        paxos_testkit::check::<Counters>()
            .commands(|random, counters| {
                let name = random.pick(["a", "b", ""]).unwrap();
                match random.below(2) {
                    0 => incr(name, random.draw()),
                    _ => set(name, random.below(9), Some(counters.value(name))),
                }
            })
            .queries(|_, _| Query::List { after: None })
            .invariant(|counters| counters.values.keys().all(|name| check_name(name).is_ok()))
            .seeds(0..40)
            .run();
    }
}
