//! The counter service: named counters as a deterministic state machine.

#[cfg(test)]
mod delete_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound;

use paxos_actors::service::migrated::StoredPart;
use paxos_actors::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::legacy;

/// Maximum length of a counter name, in bytes.
pub const NAME_MAX: usize = 256;

/// Maximum number of counters. Together with [`NAME_MAX`] it limits the size of the state.
pub(crate) const COUNTERS_MAX: usize = 1_000_000;

/// Maximum number of counters in one answer to [`Query::List`].
pub const PAGE_MAX: usize = 1_000;

/// The service: named counters. A counter that does not exist yet has the value 0. Each change
/// publishes one event: its topic is the counter's name, its content the new value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// Snapshots contain this name.
#[serde(rename = "Counters")]
pub struct CounterService {
    values: BTreeMap<String, u64>,
}

/// A command that changes a counter. The reply is the new value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CounterCommand {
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
    /// Deletes a counter, which then has the value 0 like every other name. The reply is its last
    /// value. Since version 2.
    Delete {
        /// The counter.
        name: String,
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
    /// A million counters exist already.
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

impl StateMachine for CounterService {
    const NAME: &'static str = "counter";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = 2;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = CounterCommand;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &CounterCommand) -> u32 {
        if matches!(command, CounterCommand::Delete { .. }) { 2 } else { 1 }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: CounterCommand) -> Self::Reply {
        match command {
            CounterCommand::Incr { name, by } => {
                let present = self.value(&name);
                let sum = present.checked_add(by).ok_or(CounterError::Overflow { present, by })?;
                self.store(context, name, sum)
            }
            CounterCommand::Set { name, value, if_value } => {
                self.value_if(&name, if_value)?;
                self.store(context, name, value)
            }
            CounterCommand::Delete { name, if_value } => self.delete(context, &name, if_value),
        }
    }

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Get { name } => Answer::Value(self.value(&name)),
            Query::List { after } => Answer::Page(self.page(after.as_deref())),
        }
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }
}

impl CounterService {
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
