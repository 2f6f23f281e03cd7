//! The service that the program runs: [`Counters`], and the commands of later versions.

use paxos_core::migrated::StoredPart;
use paxos_core::{Context, StateMachine};
use serde::{Deserialize, Serialize};

use super::{Answer, Command, CounterError, Counters, Query};

/// Version 2 of the counter service. It can delete counters.
///
/// [`Command`] cannot grow, because programs match on all its variants. So [`Counters`] remains
/// version 1. Its clients and nodes work in a cluster of either version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CounterService(Counters);

/// A command of [`CounterService`]. It begins with the variants of [`Command`], so both have the
/// same encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CounterCommand {
    /// See [`Command::Incr`].
    Incr {
        /// The counter.
        name: String,
        /// The amount to add.
        by: u64,
    },
    /// See [`Command::Set`].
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

impl CounterService {
    /// The counters.
    pub fn counters(&self) -> &Counters {
        &self.0
    }
}

impl StateMachine for CounterService {
    const NAME: &'static str = Counters::NAME;
    const VERSION: u32 = 2;
    type Command = CounterCommand;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &CounterCommand) -> u32 {
        if matches!(command, CounterCommand::Delete { .. }) { 2 } else { 1 }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: CounterCommand) -> Self::Reply {
        match command {
            CounterCommand::Incr { name, by } => self.0.apply(context, Command::Incr { name, by }),
            CounterCommand::Set { name, value, if_value } => {
                self.0.apply(context, Command::Set { name, value, if_value })
            }
            CounterCommand::Delete { name, if_value } => self.0.delete(context, &name, if_value),
        }
    }

    fn query(&self, query: Query) -> Answer {
        self.0.query(query)
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        Counters::migrate(part, bytes)
    }
}

#[cfg(test)]
mod tests {
    use paxos_testkit::Local;

    use super::*;

    #[test]
    fn a_deleted_counter_is_0_and_not_listed() {
        let mut service = Local::<CounterService>::new();
        let delete = |if_value| CounterCommand::Delete { name: "x".to_owned(), if_value };
        assert_eq!(service.execute(CounterCommand::Incr { name: "x".to_owned(), by: 5 }), Ok(5));
        assert_eq!(service.execute(delete(Some(4))), Err(CounterError::Differs { present: 5 }));
        assert_eq!(service.execute(delete(Some(5))), Ok(5));
        assert_eq!(service.execute(delete(None)), Ok(0));
        assert_eq!(service.query(Query::List { after: None }), Answer::Page(Vec::new()));
        assert_eq!(service.take_events::<u64>("x"), [5, 0]);
    }
}
