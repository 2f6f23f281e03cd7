//! The counter service: named counters as a deterministic state machine.

#[cfg(test)]
mod delete_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound;

use paxos_actors::service::migrated::StoredPart;
use paxos_actors::{Context, Topic, actor, data};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::{
    CounterServiceAnswer as Answer, CounterServiceCommand as CounterCommand,
    CounterServiceQuery as Query,
};
use crate::legacy;

/// Maximum length of a counter name, in bytes.
pub const NAME_MAX: usize = 256;

/// Maximum number of counters. Together with [`NAME_MAX`] it limits the size of the state.
pub(crate) const COUNTERS_MAX: usize = 1_000_000;

/// Maximum number of counters in one answer to [`calls::List`].
pub const PAGE_MAX: usize = 1_000;

/// The service: named counters. A counter that does not exist yet has the value 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// Snapshots contain this name.
#[serde(rename = "Counters")]
pub struct CounterService {
    values: BTreeMap<String, u64>,
}

/// Why a command was rejected. It changed nothing.
#[data]
#[derive(Eq, Error)]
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
    #[status(400)]
    Name(#[from] CounterNameError),
    /// A million counters exist already.
    #[error("the limit of {COUNTERS_MAX} counters is reached: use an existing one, or delete one")]
    TooMany,
}

/// Why a counter name is invalid.
#[data]
#[derive(Eq, Error)]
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

// Clusters and clients of earlier releases have these bytes, so the order of the methods and of
// their arguments is the protocol.
#[actor(
    name = "counter",
    version = 2,
    allow = true,
    encoding = Compact,
    reply = Result<u64, CounterError>
)]
impl CounterService {
    /// The new value after each change. The key is the name of the counter.
    #[topic]
    pub const CHANGED: Topic<u64> = Topic::new("");

    #[hook]
    const STREAMS_SNAPSHOTS: bool = true;

    /// Adds to a counter, and returns its new value.
    #[command]
    fn incr(&mut self, context: &mut Context, name: String, by: u64) -> Result<u64, CounterError> {
        let present = self.value(&name);
        let sum = present.checked_add(by).ok_or(CounterError::Overflow { present, by })?;
        self.store(context, name, sum)
    }

    /// Sets a counter, and returns its new value.
    #[command]
    fn set(
        &mut self,
        context: &mut Context,
        name: String,
        value: u64,
        /// If given, the command applies only while the counter has this value.
        if_value: Option<u64>,
    ) -> Result<u64, CounterError> {
        self.value_if(&name, if_value)?;
        self.store(context, name, value)
    }

    /// Deletes a counter, and returns its last value. It then has the value 0.
    #[command(since = 2)]
    fn delete(
        &mut self,
        context: &mut Context,
        name: String,
        /// If given, the command applies only while the counter has this value.
        if_value: Option<u64>,
    ) -> Result<u64, CounterError> {
        check_name(&name)?;
        let present = self.value_if(&name, if_value)?;
        self.values.remove(&name);
        if present != 0 {
            Self::CHANGED.publish(context, &name, &0);
        }
        Ok(present)
    }

    /// Returns the value of a counter.
    #[query(answer = Value)]
    fn get(&self, name: String) -> u64 {
        self.value(&name)
    }

    /// Returns the names and values of up to 1,000 counters, ordered by name.
    #[query(answer = Page)]
    fn list(
        &self,
        /// If given, only counters with greater names.
        after: Option<String>,
    ) -> Vec<(String, u64)> {
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        self.values
            .range::<str, _>((from, Bound::Unbounded))
            .take(PAGE_MAX)
            .map(|(name, value)| (name.clone(), *value))
            .collect()
    }

    /// The number of counters.
    #[gauge]
    fn counters(&self) -> usize {
        self.values.len()
    }

    #[hook]
    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }

    /// The value of a counter.
    pub fn value(&self, name: &str) -> u64 {
        self.values.get(name).copied().unwrap_or(0)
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
                Self::CHANGED.publish(context, &name, &value);
            }
            return Ok(value);
        }
        if self.values.len() >= COUNTERS_MAX {
            return Err(CounterError::TooMany);
        }
        if value != 0 {
            Self::CHANGED.publish(context, &name, &value);
        }
        self.values.insert(name, value);
        Ok(value)
    }
}
