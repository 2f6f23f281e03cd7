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
use paxos_core::{Access, AccessContext, Context, Encoding, StateMachine, Time};
use paxos_net::Variables;
use serde::{Deserialize, Serialize};

/// Nodes and clients with this environment variable use padded commands.
pub const VARIABLE: &str = "PAXOS_PADDED_COMMANDS";

/// The service `S`, whose commands carry padding. It is sent and logged, but not stored in the
/// state. The service must not depend on timers, sessions or leader changes.
#[derive(Default, Serialize, Deserialize)]
pub struct Padded<S>(S);

impl<S: StateMachine> StateMachine for Padded<S> {
    const NAME: &'static str = S::NAME;
    const ENCODING: Encoding = S::ENCODING;
    const VERSION: u32 = S::VERSION;
    const STREAMS_SNAPSHOTS: bool = S::STREAMS_SNAPSHOTS;
    type Command = (S::Command, Bytes);
    type Reply = S::Reply;
    type Query = S::Query;
    type Answer = S::Answer;

    fn introduced_in((command, _): &Self::Command) -> u32 {
        S::introduced_in(command)
    }

    fn apply(&mut self, context: &mut Context<'_>, (command, _): Self::Command) -> S::Reply {
        self.0.apply(context, command)
    }

    fn query(&self, query: S::Query) -> S::Answer {
        self.0.query(query)
    }

    fn query_at(&self, now: Time, query: S::Query) -> S::Answer {
        self.0.query_at(now, query)
    }

    fn query_for(&self, caller: AccessContext<'_>, now: Time, query: S::Query) -> S::Answer {
        self.0.query_for(caller, now, query)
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

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        self.0.on_upgrade(context, to);
    }

    fn on_restore(&mut self, first_number: u64) {
        self.0.on_restore(first_number);
    }
}

/// Whether this process uses padded commands.
pub fn is_enabled() -> bool {
    static IS_ENABLED: LazyLock<bool> =
        LazyLock::new(|| Variables::ENVIRONMENT.text(VARIABLE).is_some());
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
    use paxos_core::{SessionId, Slot};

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
