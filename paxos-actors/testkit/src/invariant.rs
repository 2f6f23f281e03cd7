//! A condition on the state of a service.

use std::panic::Location;

use paxos_core::StateMachine;
use paxos_core::internal::Replica;

use crate::finding::{Finding, FindingKind};
use crate::json::{json_of_state, shown};

/// A condition, and the line of the test that states it.
pub(crate) struct Condition<'a, S> {
    holds: Box<dyn Fn(&S) -> bool + 'a>,
    pub(crate) place: &'static Location<'static>,
}

impl<'a, S: StateMachine> Condition<'a, S> {
    #[track_caller]
    pub(crate) fn new(holds: impl Fn(&S) -> bool + 'a) -> Self {
        Condition { holds: Box::new(holds), place: Location::caller() }
    }

    pub(crate) fn holds(&self, state: &S) -> bool {
        (self.holds)(state)
    }
}

pub(crate) fn check_invariants<S: StateMachine>(
    invariants: &[Condition<'_, S>],
    replica: &mut Replica<S>,
) -> Result<(), Finding> {
    let state = replica.machine();
    let Some(broken) = invariants.iter().find(|invariant| !invariant.holds(state)) else {
        return Ok(());
    };
    let state = shown(&json_of_state(replica));
    let problem = format!("The invariant at {} is broken.\n  state: {state}", broken.place);
    Err(Finding::new(FindingKind::Invariant, problem))
}
