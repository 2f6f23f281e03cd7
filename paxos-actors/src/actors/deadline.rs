//! The one timer of an actor that runs a pure state machine.

use std::time::Duration;

use actix::{Actor, AsyncContext, Context, SpawnHandle};
use paxos_core::Time;

use crate::runtime::clock::Clock;

/// A timer that would fire this much too early is moved, so that it does not wake an idle node.
const EARLY_MAX: Duration = Duration::from_millis(20);

/// Fires no later than a deadline. If it fires a little too early, the actor sets it again, which
/// is cheaper than moving it with every message.
#[derive(Default)]
pub(super) struct DeadlineTimer(Option<(Time, SpawnHandle)>);

impl DeadlineTimer {
    /// `on_timer` must call [`clear`](Self::clear) first.
    pub(super) fn arm<A: Actor<Context = Context<A>>>(
        &mut self,
        deadline: Time,
        clock: &Clock,
        context: &mut Context<A>,
        on_timer: fn(&mut A, &mut Context<A>),
    ) {
        if let Some((armed, handle)) = self.0 {
            if armed <= deadline && deadline < armed.after(EARLY_MAX) {
                return;
            }
            context.cancel_future(handle);
        }
        self.0 = Some((deadline, context.run_later(clock.until(deadline), on_timer)));
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }
}
