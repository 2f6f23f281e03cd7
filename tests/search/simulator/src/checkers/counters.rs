//! Checks the counter service against its log: each reply follows from the commands before it, and
//! each change of a value publishes one event.

use paxos_core::Event;

use crate::simulation::counter_requests::{
    COUNTER_NAMES, Change, CounterReply, CounterRequest, UNIT, VALUES, encode_counters,
};

/// The values of the counters that exist.
#[derive(Debug, Default)]
pub struct Counters([Option<u64>; 3]);

impl Counters {
    /// Checks the reply and the events of the next command.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(
        &mut self,
        request: CounterRequest,
        reply: u64,
        events: &[Event],
    ) -> Result<(), String> {
        let counter = request.counter();
        let change = request.change();
        let stored = self.0.get(counter).copied().flatten();
        let old = stored.unwrap_or(0);
        let (expected, stored) = match change {
            // The service checks the condition of `Set` before the name.
            Change::Set(_, Some(value)) if value != old => (CounterReply::Differs(old), stored),
            _ if counter >= self.0.len() => (CounterReply::InvalidName, None),
            Change::Delete(Some(value)) if value != old => (CounterReply::Differs(old), stored),
            Change::Add(by) if old + by >= VALUES => (CounterReply::Overflow(old), stored),
            Change::Add(by) => (CounterReply::Value(old + by), Some(old + by)),
            Change::Set(value, _) => (CounterReply::Value(value), Some(value)),
            Change::Delete(_) => (CounterReply::Value(old), None),
        };
        self.0.get_mut(counter).into_iter().for_each(|value| *value = stored);
        let name = COUNTER_NAMES[counter];
        let new = stored.unwrap_or(0);
        let published =
            events.iter().map(|event| (&*event.topic, postcard::from_bytes(&event.bytes).ok()));
        if reply == expected.encode()
            && published.eq((new != old).then_some((name, Some(new * UNIT))))
        {
            return Ok(());
        }
        Err(format!(
            "counters: {change:?} of {name:?} at {old} returns {reply} and publishes {events:?}, \
             expected {expected:?}"
        ))
    }

    /// The answer to a read.
    pub fn answer(&self) -> u64 {
        encode_counters(self.0)
    }
}
