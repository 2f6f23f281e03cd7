//! Counts the turns of the scheduler. In each turn, the thread runs its other tasks and reads its
//! socket. Commands and reads wait for turns so that more of them share a batch or a round.

use std::cell::Cell;
use std::rc::Rc;

use paxos_core::Time;
use tokio::task::{JoinHandle, yield_now};

use crate::runtime::clock::Clock;

/// A wait for some turns. The busier the thread is, the longer they take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TurnWait {
    pub(super) turns: usize,
    /// The wait ends at this time, even if turns remain.
    pub(super) until: Option<Time>,
}

/// Counts for one wait at a time.
#[derive(Debug, Default)]
pub(super) struct TurnCounter {
    /// The wait of the task that counts, until [`TurnCounter::reset`].
    wait: Rc<Cell<Option<TurnWait>>>,
}

impl TurnWait {
    pub(super) const ONE: TurnWait = TurnWait { turns: 1, until: None };

    /// What remains of this wait after some turns. Only a wait with a time limit reads the clock.
    pub(super) fn after(self, turns: usize, now: impl FnOnce() -> Time) -> Option<TurnWait> {
        let remains = turns < self.turns && self.until.is_none_or(|until| now() < until);
        remains.then(|| TurnWait { turns: self.turns - turns, ..self })
    }
}

impl TurnCounter {
    /// Starts a task that returns the number of turns when the wait is over. If a task runs
    /// already, this wait replaces its own. So commands need not wait for all the turns of reads.
    pub(super) fn count(&self, wait: TurnWait, clock: &Clock) -> Option<JoinHandle<usize>> {
        if self.wait.replace(Some(wait)).is_some() {
            return None;
        }
        let wait = self.wait.clone();
        let clock = clock.clone();
        // Only a task of its own is sure to yield. An actor polls its own futures after each input,
        // so their yields would end before the thread has read its socket.
        Some(actix_rt::spawn(async move {
            let mut turns = 0;
            while wait.get().and_then(|wait| wait.after(turns, || clock.now())).is_some() {
                yield_now().await;
                turns += 1;
            }
            turns
        }))
    }

    /// The actor has received the result of the task.
    pub(super) fn reset(&self) {
        self.wait.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_wait_ends_the_task_of_a_longer_one() {
        actix_rt::System::new().block_on(async {
            let clock = Clock::Machine;
            let counter = TurnCounter::default();
            let long = TurnWait { turns: 1000, until: None };
            assert_eq!(counter.count(long, &clock).unwrap().await.unwrap(), long.turns);
            counter.reset();
            let task = counter.count(long, &clock).unwrap();
            yield_now().await;
            assert!(counter.count(TurnWait::ONE, &clock).is_none());
            assert!((1..long.turns).contains(&task.await.unwrap()));
        });
    }
}
