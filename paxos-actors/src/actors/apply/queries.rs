//! Answers queries as soon as the slots that they must see are applied.

use std::time::Duration;

use actix::{AsyncContext, Context};
use paxos_core::Time;

use super::ApplyActor;
use crate::actors::state::OfferedQueries;
use crate::runtime::messages::{GatewayInput, QueryGroup};
use crate::runtime::service::ApplyError;

/// Answers are sent in batches. An answer waits at most this long while later queries are answered.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(10);

impl ApplyActor {
    pub(super) fn query(
        &mut self,
        group: QueryGroup,
        context: &mut Context<Self>,
    ) -> Result<(), ApplyError> {
        if group.next <= self.replica.next() {
            return self.answer_all(vec![group], context);
        }
        self.waiting.entry(group.next).or_default().push(group);
        Ok(())
    }

    /// Answers the waiting queries that need no further slot.
    pub(super) fn answer_ready(&mut self, context: &mut Context<Self>) -> Result<(), ApplyError> {
        let later = self.waiting.split_off(&self.replica.next().next());
        let ready = std::mem::replace(&mut self.waiting, later);
        if ready.is_empty() {
            return Ok(());
        }
        self.answer_all(ready.into_values().flatten().collect(), context)
    }

    fn answer_all(
        &mut self,
        groups: Vec<QueryGroup>,
        context: &mut Context<Self>,
    ) -> Result<(), ApplyError> {
        let time = self.replicated_time(self.router.clock.now());
        match self.store.offer_queries(&mut *self.replica, time, groups)? {
            OfferedQueries::Taken => {}
            OfferedQueries::Returned(groups) => {
                for group in groups {
                    self.answer(&group)?;
                }
            }
            OfferedQueries::Postponed(groups, at) => self.answer_later(groups, at, context),
        }
        Ok(())
    }

    fn answer_later(&mut self, groups: Vec<QueryGroup>, at: Time, context: &mut Context<Self>) {
        self.waiting.entry(self.replica.next()).or_default().extend(groups);
        if !std::mem::replace(&mut self.will_answer, true) {
            context.run_later(at.since(self.router.clock.now()), |actor, context| {
                actor.will_answer = false;
                actor.guard(context, Self::answer_ready);
            });
        }
    }

    fn answer(&mut self, group: &QueryGroup) -> Result<(), ApplyError> {
        let mut since = self.router.clock.now();
        if group.until <= since {
            // The gateway has already refused these requests.
            return Ok(());
        }
        self.router.backpressure.set_answering(group.ticket);
        let mut answers = Vec::new();
        for (index, (identity, query)) in group.queries.iter().enumerate() {
            self.router.upkeep.begin_step();
            answers.push(self.replica.query_for(identity, self.replicated_time(since), query));
            self.check_store()?;
            let now = self.router.clock.now();
            if index + 1 == group.queries.len() || now.since(since) >= ANSWER_DELAY_MAX {
                self.router.actors.gateway.do_send(GatewayInput::Answered {
                    ticket: group.ticket,
                    next: self.replica.next(),
                    answers: std::mem::take(&mut answers),
                });
                since = now;
            }
        }
        Ok(())
    }

    /// The time of the replica, advanced by the local time since its last slot.
    fn replicated_time(&self, now: Time) -> Time {
        let (time, reached) = self.advanced;
        time.after(now.since(reached))
    }
}
