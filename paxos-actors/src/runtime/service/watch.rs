//! Finds the command or the hook in which a slot fails.

use std::rc::Rc;

use paxos_core::internal::{Applied, Replica, Undecodable, marks};
use paxos_core::{Slot, StateMachine, Value};

use super::current_call::ServiceCall;
use super::logged_command::{LoggedCommand, SlotCalls};
use super::panics::{self, HookReport};
use crate::database::{Database, is_of_disk};

/// Follows the calls of one slot.
pub struct SlotWatch<'a> {
    /// Gets the index of each command before it runs, and `None` after it, unless it has failed.
    pub on_command: &'a mut dyn FnMut(Option<u32>),
    /// Gets a command with the message of its panic, or with the error of its database.
    pub on_failure: Rc<FailureSink>,
    /// Gets the name of each hook before it runs, and again with the cause if it fails.
    pub on_hook: HookReport,
}

type FailureSink = dyn Fn(LoggedCommand, &str);

impl SlotWatch<'_> {
    pub(super) fn apply<S: StateMachine>(
        self,
        replica: &mut Replica<S>,
        slot: Slot,
        value: &Value,
    ) -> Result<Applied, Undecodable> {
        let calls = Rc::new(SlotCalls::before(replica, value));
        let reporter = |index: u32| -> panics::CauseReport {
            let calls = calls.clone();
            let on_failure = self.on_failure.clone();
            Box::new(move |cause| {
                if let Some(command) = calls.at::<S>(index) {
                    on_failure(command, cause);
                }
            })
        };
        panics::watch_hooks(self.on_hook.clone());
        let mut has_failed = false;
        replica.apply_watched(slot, value, &mut |machine, index| {
            // A slot runs on after an error of its database. Only the first call is at fault.
            if has_failed {
                return;
            }
            let database =
                machine.external_state().and_then(|state| state.downcast_ref::<Database>());
            let Some(error) = database.and_then(Database::error) else {
                // A scheduled message is decoded before its first call, and no hook is at fault.
                if let Some(index) = index {
                    panics::begin(ServiceCall::Command(index));
                }
                panics::replace_report(index.map(reporter));
                return (self.on_command)(index);
            };
            has_failed = true;
            match panics::replace_report(None) {
                Some(report) if !is_of_disk(error) => report(&marks::printable(error)),
                _ => (self.on_command)(None),
            }
        })
    }
}
