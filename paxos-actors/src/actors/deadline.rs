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

    /// A timer that is due when it is cancelled still fires. It must not clear its successor:
    /// the actor would set a second timer, and each of the two would renew itself for ever.
    pub(super) fn clear<A: Actor<Context = Context<A>>>(&mut self, context: &Context<A>) {
        self.0.take_if(|(_, handle)| *handle == context.handle());
    }
}

#[cfg(test)]
mod tests {
    use actix::{Handler, Message};
    use tokio::time::{Instant, pause, sleep};

    use super::*;
    use crate::runtime::clock::RuntimeClock;

    const INTERVAL: Duration = Duration::from_millis(50);

    /// Has a deadline after each interval, like a role that sends heartbeats.
    struct Beater {
        clock: Clock,
        timer: DeadlineTimer,
        due: Time,
        firings: u32,
    }

    /// Moves the deadline, and takes the number of firings since the last such message.
    #[derive(Message)]
    #[rtype(u32)]
    struct Postpone;

    impl Beater {
        fn on_timer(&mut self, context: &mut Context<Self>) {
            self.timer.clear(context);
            self.firings += 1;
            if self.due <= self.clock.now() {
                self.due = self.due.after(INTERVAL);
            }
            self.timer.arm(self.due, &self.clock, context, Self::on_timer);
        }
    }

    impl Actor for Beater {
        type Context = Context<Self>;
    }

    impl Handler<Postpone> for Beater {
        type Result = u32;

        fn handle(&mut self, _: Postpone, context: &mut Context<Self>) -> u32 {
            self.due = self.clock.now().after(INTERVAL);
            self.timer.arm(self.due, &self.clock, context, Self::on_timer);
            std::mem::take(&mut self.firings)
        }
    }

    #[actix_rt::test]
    async fn a_timer_that_is_moved_while_it_is_due_does_not_multiply() {
        pause();
        let clock = Clock::Runtime(RuntimeClock::new(Instant::now(), 1000));
        let beater = Beater { clock, timer: DeadlineTimer::default(), due: Time(0), firings: 0 };
        let beater = beater.start();
        for _ in 0..20 {
            beater.send(Postpone).await.unwrap();
            // The test wakes first, so the actor finds both a message and a timer that is due.
            sleep(INTERVAL).await;
        }
        beater.send(Postpone).await.unwrap();
        sleep(10 * INTERVAL + INTERVAL / 2).await;
        // Ten deadlines, and the timer that the last message has cancelled too late.
        assert_eq!(beater.send(Postpone).await.unwrap(), 10 + 1);
    }
}
