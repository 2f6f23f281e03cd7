//! Answers queries as soon as the slots that they must see are applied.

use std::time::Duration;

use paxos_core::Time;

use super::Applier;
use super::host::{ApplyHost, ApplyOutput, ApplyTimer};
use super::store::OfferedQueries;
use crate::runtime::messages::{QueryGroup, QueryRequest};
use crate::runtime::service::ApplyError;

/// Answers are sent in batches. An answer waits at most this long while later queries are answered.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(10);

impl Applier {
    /// Answers the queries of a caller without an identity, as soon as the state is new enough.
    ///
    /// # Errors
    /// If the store fails.
    pub fn query_anonymously(
        &mut self,
        request: QueryRequest,
        host: &mut dyn ApplyHost,
    ) -> Result<(), ApplyError> {
        self.query(QueryGroup::anonymous(request), host)
    }

    /// Answers queries now, or keeps them until the state is new enough.
    pub(crate) fn query(
        &mut self,
        group: QueryGroup,
        host: &mut dyn ApplyHost,
    ) -> Result<(), ApplyError> {
        if group.next <= self.replica.next() {
            return self.answer_all(vec![group], host);
        }
        self.waiting.entry(group.next).or_default().push(group);
        Ok(())
    }

    /// Removes the waiting queries that the gateway has refused by now.
    pub(crate) fn remove_expired_queries(&mut self, now: Time) {
        self.waiting.retain(|_, requests| {
            requests.retain(|request| request.until > now);
            !requests.is_empty()
        });
    }

    /// Answers the waiting queries that need no further slot.
    pub(super) fn answer_ready(&mut self, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        let later = self.waiting.split_off(&self.replica.next().next());
        let ready = std::mem::replace(&mut self.waiting, later);
        if ready.is_empty() {
            return Ok(());
        }
        self.answer_all(ready.into_values().flatten().collect(), host)
    }

    fn answer_all(
        &mut self,
        groups: Vec<QueryGroup>,
        host: &mut dyn ApplyHost,
    ) -> Result<(), ApplyError> {
        let time = self.replicated_time(host.now());
        match host.store().offer_queries(&mut *self.replica, time, groups)? {
            OfferedQueries::Taken => {}
            OfferedQueries::Returned(groups) => {
                for group in groups {
                    self.answer(&group, host)?;
                }
            }
            OfferedQueries::Postponed(groups, at) => {
                self.waiting.entry(self.replica.next()).or_default().extend(groups);
                self.start_timer(ApplyTimer::AnswerQueries, at.since(host.now()), host);
            }
        }
        Ok(())
    }

    fn answer(&mut self, group: &QueryGroup, host: &mut dyn ApplyHost) -> Result<(), ApplyError> {
        let mut since = host.now();
        if group.until <= since {
            // The gateway has already refused these requests.
            return Ok(());
        }
        host.send(ApplyOutput::Answering(group.ticket));
        let mut answers = Vec::new();
        for (index, (identity, query)) in group.queries.iter().enumerate() {
            host.begin_call();
            answers.push(self.replica.query_for(identity, self.replicated_time(since), query));
            self.check_store(host)?;
            let now = host.now();
            if index + 1 == group.queries.len() || now.since(since) >= ANSWER_DELAY_MAX {
                host.send(ApplyOutput::Answers {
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
