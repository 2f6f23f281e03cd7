//! The type that the program of release 0.3.0 ran.

use paxos_core::{StateMachine, forward_state_machine};
use serde::{Deserialize, Serialize};

use crate::machine::{Answer, CounterCommand, CounterError, CounterService, Query};

/// Works like [`CounterService`]. Nodes and clients of both types work in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ShortCounters(CounterService);

impl StateMachine for ShortCounters {
    forward_state_machine! {
        self.0: CounterService,
        except Command, Reply, Query, Answer, HAS_SHORT_CALLS, is_short_query
    }

    // The check of the released API compares these types as text, so they are not forwarded.
    type Command = CounterCommand;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    const HAS_SHORT_CALLS: bool = true;

    fn is_short_query(query: &Query) -> bool {
        matches!(query, Query::Get { .. })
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
