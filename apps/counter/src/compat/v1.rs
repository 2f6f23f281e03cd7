//! Version 1 of the service. [`Command`] cannot grow, because programs match on all its variants.
//! So [`Counters`] remains that version, and runs its commands as those of [`CounterService`].
//! Both have the same encoding, so its clients and nodes work in a cluster of any version.

use load::CountingService;
use paxos_actors::service::migrated::StoredPart;
use paxos_core::service::state_machine::ServiceVisitor;
use paxos_core::{Context, StateMachine};
use serde::{Deserialize, Serialize};

use crate::machine::{Answer, CounterCommand, CounterError, CounterService, Counters, Query};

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

impl StateMachine for Counters {
    const NAME: &'static str = CounterService::NAME;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = Command;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Result<u64, CounterError> {
        let command = match command {
            Command::Incr { name, by } => CounterCommand::Incr { name, by },
            Command::Set { name, value, if_value } => CounterCommand::Set { name, value, if_value },
        };
        as_newest(self, |service| service.apply(context, command))
    }

    fn query(&self, query: Query) -> Answer {
        self.answer(query)
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        CounterService::migrate(part, bytes)
    }

    fn with_newest<V: ServiceVisitor>(visitor: V) -> V::Output {
        visitor.visit::<CounterService>()
    }
}

impl CountingService for Counters {
    fn increment(counter: &str) -> Command {
        Command::Incr { name: counter.to_owned(), by: 1 }
    }

    fn new_value(reply: Result<u64, CounterError>) -> Option<u64> {
        CounterService::new_value(reply)
    }

    fn read(counter: &str) -> Query {
        CounterService::read(counter)
    }

    fn read_value(answer: Answer) -> Option<u64> {
        CounterService::read_value(answer)
    }
}

fn as_newest<T>(state: &mut Counters, call: impl FnOnce(&mut CounterService) -> T) -> T {
    let mut service = CounterService(std::mem::take(state));
    let result = call(&mut service);
    *state = service.0;
    result
}
