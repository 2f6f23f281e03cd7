//! Finds a hook of a ready store that returns an error, which no client would see.

use paxos_actors::internal::take_failed_hook;
use paxos_core::StateMachine;
use paxos_core::internal::Replica;

use crate::finding::{Finding, FindingKind};
use crate::json::{json_of_state, shown};

/// Call it after each slot.
pub(crate) fn check_hooks<S: StateMachine>(replica: &mut Replica<S>) -> Result<(), Finding> {
    // A node asks for the deadline after each slot, and that hook can fail too.
    replica.machine().next_deadline();
    let Some(failed) = take_failed_hook(replica) else { return Ok(()) };
    let effect = match failed.hook {
        "on_timer" => "Its changes are rolled back, so its deadline stays and blocks later timers.",
        "next_deadline" => "No timer fires in this state.",
        _ => "Its changes are rolled back, and the call is not repeated.",
    };
    let state = shown(&json_of_state(replica));
    let problem = format!(
        "`{}` has failed: {}\n  state: {state}\n{effect} Handle the error within the hook.",
        failed.hook, failed.reason
    );
    Err(Finding::new(FindingKind::NoProgress, problem))
}
