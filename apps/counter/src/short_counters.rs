//! The type that the program of release 0.3.0 ran.

use paxos_actors::service::migrated::StoredPart;
use paxos_core::{Context, StateMachine};
use serde::{Deserialize, Serialize};

use crate::machine::{Answer, CounterCommand, CounterError, CounterService, Query};

/// Works like [`CounterService`]. Nodes and clients of both types work in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ShortCounters(CounterService);

impl StateMachine for ShortCounters {
    const NAME: &'static str = CounterService::NAME;
    const VERSION: u32 = CounterService::VERSION;
    const HAS_SHORT_CALLS: bool = true;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = CounterCommand;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &CounterCommand) -> u32 {
        CounterService::introduced_in(command)
    }

    fn is_short_query(query: &Query) -> bool {
        matches!(query, Query::Get { .. })
    }

    fn apply(&mut self, context: &mut Context<'_>, command: CounterCommand) -> Self::Reply {
        self.0.apply(context, command)
    }

    fn query(&self, query: Query) -> Answer {
        self.0.query(query)
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        CounterService::migrate(part, bytes)
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::Replica;

    use super::*;

    #[test]
    fn its_replicas_compare_their_states_with_those_of_the_plain_service() {
        assert_eq!(Replica::<ShortCounters>::family(), Replica::<CounterService>::family());
    }
}
