//! Commands with padding, to measure the cost of large commands.
//!
//! `bench --payload` starts nodes that serve [`Padded`] instead of the service itself, so that the
//! service needs no command for benchmarks. An environment variable selects it: nodes inherit it
//! from the command that starts them.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::LazyLock;
use std::{env, io};

use bytes::Bytes;
use paxos_core::{Access, AccessContext, Context, StateMachine, forward_state_machine};
use serde::{Deserialize, Serialize};

/// Nodes and clients with this environment variable use padded commands.
pub const VARIABLE: &str = "PAXOS_PADDED_COMMANDS";

/// The service `S`, whose commands carry padding. It is sent and logged, but not stored in the
/// state.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Padded<S>(S);

impl<S: StateMachine> StateMachine for Padded<S> {
    forward_state_machine!(self.0: S, except Command, introduced_in, apply, allows, migrate);

    type Command = (S::Command, Bytes);

    fn introduced_in((command, _): &Self::Command) -> u32 {
        S::introduced_in(command)
    }

    fn apply(&mut self, context: &mut Context<'_>, (command, _): Self::Command) -> S::Reply {
        self.0.apply(context, command)
    }

    fn allows(
        &self,
        caller: AccessContext<'_>,
        access: Access<'_, Self::Command, S::Query>,
    ) -> bool {
        match access {
            Access::Command((command, _)) => self.0.allows(caller, Access::Command(command)),
            Access::Query(query) => self.0.allows(caller, Access::Query(query)),
            Access::Watch(topics) => self.0.allows(caller, Access::Watch(topics)),
            _ => false,
        }
    }
}

/// Whether this process uses padded commands.
pub fn is_enabled() -> bool {
    static IS_ENABLED: LazyLock<bool> = LazyLock::new(|| env::var_os(VARIABLE).is_some());
    *IS_ENABLED
}

/// Replaces this process by one with the same command line that uses padded commands.
///
/// # Errors
/// If the program cannot be started again. Otherwise this function does not return.
pub fn restart_enabled() -> io::Result<Infallible> {
    let program = env::current_exe()?;
    Err(Command::new(program).args(env::args_os().skip(1)).env(VARIABLE, "1").exec())
}

#[cfg(test)]
#[path = "../../../paxos-core/tests/support/sum.rs"]
mod sum;

#[cfg(test)]
mod tests {
    use super::sum::Sum;
    use super::*;
    use paxos_core::{SessionId, Slot, Time};

    #[test]
    fn padding_enlarges_the_command_but_not_the_state() {
        let mut padded = Padded::<Sum>::default();
        let mut events = Vec::new();
        let command = (7, Bytes::from(vec![1; 1000]));
        assert!(postcard::to_stdvec(&command).unwrap().len() > 1000);
        let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/ada", &mut events);
        assert_eq!(padded.apply(&mut context, command), 7);
        assert_eq!((padded.query(()), padded.snapshot(1)), (7, padded.0.snapshot(1)));
    }
}
