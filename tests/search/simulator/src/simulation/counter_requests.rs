//! Requests to the counter service and its replies, encoded as numbers: the commands and replies of
//! [`Services`](super::services::Services).

use counter::{CounterCommand, CounterError};
use paxos_core::Random;

/// Commands from this number up to twice it are requests to the counter service.
pub const COUNTER_REQUESTS: u64 = 1 << 61;

/// The names of the counters. The last one is invalid.
// Excluded: the limit of a million counters. Every snapshot would have megabytes.
pub const COUNTER_NAMES: [&str; 4] = ["a", "b", "c", ""];

/// All values are multiples of this, so that conditions often hold and sums often overflow.
pub const UNIT: u64 = 1 << 61;

/// The number of different values.
pub const VALUES: u64 = 8;

/// A request to the counter service. No two requests are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterRequest(u64);

/// What a request does, with values in [`UNIT`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds this amount.
    Add(u64),
    /// Stores the first value, if the counter has the second one.
    Set(u64, Option<u64>),
    /// Deletes the counter, if it has this value.
    Delete(Option<u64>),
}

/// A reply of the counter service, with values in [`UNIT`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterReply {
    /// The new value, or the last one of a deleted counter.
    Value(u64),
    /// The counter has this value instead of the expected one.
    Differs(u64),
    /// The sum with this value is too large.
    Overflow(u64),
    /// The name is invalid.
    InvalidName,
    /// Any other rejection. It must not occur.
    Refused,
}

impl CounterRequest {
    /// Draws the request that a client sends with this number, in this version of the service.
    pub fn draw(client: u64, number: u64, version: u32, random: &mut Random) -> Self {
        let counter = if random.below(32) == 0 { 3 } else { random.below(3) };
        // Excluded: a deletion in version 1. The gateway refuses it before it reaches the log.
        let kind = random.below(if version >= 2 { 4 } else { 3 });
        let value = random.below(VALUES);
        let condition = random.below(2 * VALUES);
        let change = counter << 12 | kind << 8 | value << 4 | condition;
        CounterRequest(COUNTER_REQUESTS | client << 48 | number << 16 | change)
    }

    /// Encodes the request.
    pub fn encode(self) -> u64 {
        self.0
    }

    /// Decodes a request. Returns `None` if the command is not for the counter service.
    pub fn decode(encoded: u64) -> Option<Self> {
        (encoded / COUNTER_REQUESTS == 1).then_some(CounterRequest(encoded))
    }

    /// The index of its counter in [`COUNTER_NAMES`].
    pub fn counter(self) -> usize {
        (self.0 >> 12 & 3) as usize
    }

    /// What it does.
    pub fn change(self) -> Change {
        let value = self.0 >> 4 & 7;
        let condition = Some(self.0 & 0xf).filter(|expected| *expected < VALUES);
        match self.0 >> 8 & 3 {
            0 | 1 => Change::Add(value / 2),
            2 => Change::Set(value, condition),
            _ => Change::Delete(condition),
        }
    }

    /// Converts to a command of the counter service.
    pub fn to_command(self) -> CounterCommand {
        let name = COUNTER_NAMES[self.counter()].to_owned();
        let scaled = |value: Option<u64>| value.map(|value| value * UNIT);
        match self.change() {
            Change::Add(by) => CounterCommand::Incr { name, by: by * UNIT },
            Change::Set(value, expected) => {
                CounterCommand::Set { name, value: value * UNIT, if_value: scaled(expected) }
            }
            Change::Delete(expected) => CounterCommand::Delete { name, if_value: scaled(expected) },
        }
    }
}

impl CounterReply {
    /// Converts a reply of the counter service.
    pub fn from_service(result: Result<u64, CounterError>) -> Self {
        match result {
            Ok(value) if value.is_multiple_of(UNIT) => CounterReply::Value(value / UNIT),
            Err(CounterError::Differs { present }) => CounterReply::Differs(present / UNIT),
            Err(CounterError::Overflow { present, .. }) => CounterReply::Overflow(present / UNIT),
            Err(CounterError::Name(_)) => CounterReply::InvalidName,
            Ok(_) | Err(CounterError::TooMany) => CounterReply::Refused,
        }
    }

    /// Encodes the reply.
    pub fn encode(self) -> u64 {
        match self {
            CounterReply::Value(value) => value,
            CounterReply::Differs(value) => 10 + value,
            CounterReply::Overflow(value) => 20 + value,
            CounterReply::InvalidName => 30,
            CounterReply::Refused => 31,
        }
    }
}

/// The answer to a read: one digit for each counter, which is 0 if the counter does not exist.
pub fn encode_counters(values: [Option<u64>; 3]) -> u64 {
    values.iter().fold(0, |digits, value| 10 * digits + value.map_or(0, |value| value + 1))
}
