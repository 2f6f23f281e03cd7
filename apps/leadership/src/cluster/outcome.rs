//! The result of a run, from the events of its nodes and the history of its clients.

use std::ops::Range;
use std::time::Duration;

use paxos_checkers::counter_history::{Action, Call};
use paxos_core::NodeId;
use paxos_net::ClientConfig;

use super::observer::Observations;

/// The parts of an outage, from the failure of the leader to the first answer of the next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// Until another node suspected the leader.
    pub detection: Duration,
    /// From then on, until the lease of the leader expired.
    pub lease: Duration,
    /// From then on, until another node was elected.
    pub election: Duration,
    /// From then on, until its first slot was chosen.
    pub commit: Duration,
    /// From then on, until a client received an answer.
    pub client: Duration,
}

impl Outage {
    /// The names of the parts.
    pub const PARTS: [&str; 5] = ["detection", "lease", "election", "commit", "client"];

    /// The parts of the outage in these observations; `None` if no other node was elected.
    /// `answers` are the times at which clients received answers, in order.
    fn of(observed: &Observations, lease: Duration, answers: &[Duration]) -> Option<Self> {
        let (failed, began) = observed.failed?;
        let replaced = observed.replaced?;
        let ready = observed.ready?;
        let suspected = observed.suspected.unwrap_or(replaced).min(replaced);
        let leased = observed.leased.get(&failed).copied().unwrap_or_default();
        let free = (leased + lease).clamp(suspected, replaced);
        let answered = answers.iter().find(|at| **at >= ready)?;
        Some(Outage {
            detection: suspected.saturating_sub(began),
            lease: free - suspected,
            election: replaced - free,
            commit: ready - replaced,
            client: *answered - ready,
        })
    }

    /// The time from the failure to the first answer of the next leader.
    pub fn total(&self) -> Duration {
        self.parts().into_iter().sum()
    }

    /// The parts, in order.
    pub fn parts(&self) -> [Duration; 5] {
        [self.detection, self.lease, self.election, self.commit, self.client]
    }
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrialOutcome {
    /// The hash of the trace. The same trial and build always produce the same hash.
    pub hash: u64,
    /// The leader at the start of the scenario.
    pub led_first: NodeId,
    /// The longest time between two answered commands.
    pub longest_outage: Duration,
    /// Whether this time had not ended when the measurement ended.
    pub censored: bool,
    /// The parts of the outage; `None` if the leader did not fail, or was not replaced.
    pub outage: Option<Outage>,
    /// From the fault until another node suspected the leader.
    pub detected: Option<Duration>,
    /// From the fault until another node was elected.
    pub replaced: Option<Duration>,
    /// False suspicions: a healthy node suspected a healthy leader.
    pub false_suspicions: u64,
    /// Leaderships that have ended, by a resignation or by an election.
    pub changes: u64,
    /// Those of a healthy leader.
    pub false_changes: u64,
    /// Messages between nodes.
    pub messages: u64,
    /// Commands answered during the measurement.
    pub answered: usize,
    /// Changes in which the leader resigned before another election.
    pub resignations: u64,
    /// Heartbeats and the messages of campaigns.
    pub election_messages: u64,
    /// The longest time for which a client waited for one answer. It excludes their pauses.
    pub longest_wait: Duration,
    /// The duration of the measurement.
    pub watched: Duration,
}

impl TrialOutcome {
    /// The result of a measurement in this period, with leases of this length.
    pub(super) fn of(
        observed: &Observations,
        calls: &[Call],
        period: Range<Duration>,
        led_first: NodeId,
        lease: Duration,
    ) -> Self {
        let answers = answers(calls);
        let service = Service::of(&answers, period.start, period.end);
        let since_fault = |at: Duration| Some(at.saturating_sub(observed.failed?.1));
        TrialOutcome {
            hash: 0,
            led_first,
            longest_outage: service.longest_gap,
            censored: service.censored,
            outage: Outage::of(observed, lease, &answers),
            detected: observed.suspected.and_then(since_fault),
            replaced: observed.replaced.and_then(since_fault),
            false_suspicions: observed.false_suspicions,
            changes: observed.changes,
            false_changes: observed.false_changes,
            messages: observed.messages,
            answered: service.answered,
            resignations: observed.resignations,
            election_messages: observed.election_messages,
            longest_wait: longest_wait(calls, &period),
            watched: period.end - period.start,
        }
    }
}

/// Only the part of a call within the period counts. A call without an answer has timed out.
fn longest_wait(calls: &[Call], period: &Range<Duration>) -> Duration {
    let wait = |call: &Call| {
        let start = Duration::from_micros(call.invoked);
        let end = call.answered.map_or(start + ClientConfig::TIMEOUT, Duration::from_micros);
        end.min(period.end).saturating_sub(start.max(period.start))
    };
    calls.iter().map(wait).max().unwrap_or_default()
}

/// When increments were answered, in order.
fn answers(calls: &[Call]) -> Vec<Duration> {
    let increments = calls.iter().filter(|call| matches!(call.action, Action::Increment { .. }));
    let mut answers: Vec<_> =
        increments.filter_map(|call| call.answered).map(Duration::from_micros).collect();
    answers.sort_unstable();
    answers
}

/// The service that the clients experienced.
#[derive(Debug, PartialEq, Eq)]
struct Service {
    longest_gap: Duration,
    censored: bool,
    answered: usize,
}

impl Service {
    /// The longest time between two answers to any clients, from `since` to `until`. A gap that
    /// started earlier counts in full. A gap that has not ended at `until` is censored.
    fn of(answers: &[Duration], since: Duration, until: Duration) -> Self {
        let (before, within): (Vec<_>, Vec<_>) =
            answers.iter().copied().filter(|at| *at <= until).partition(|at| *at <= since);
        let mut last = before.last().copied().unwrap_or(since);
        let mut longest_gap = Duration::ZERO;
        for at in &within {
            longest_gap = longest_gap.max(*at - last);
            last = *at;
        }
        let censored = until - last > longest_gap;
        longest_gap = longest_gap.max(until - last);
        Service { longest_gap, censored, answered: within.len() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(at: u64) -> Call {
        let action = Action::Increment { by: 1, became: Some(at) };
        Call { invoked: at - 1, answered: Some(at), action }
    }

    #[test]
    fn a_call_that_failed_before_the_measurement_is_no_wait() {
        let calls = [Call { answered: None, ..answered(1) }, answered(30_000_000)];
        let period = Duration::from_secs(20)..Duration::from_secs(40);
        assert_eq!(longest_wait(&calls, &period), Duration::from_micros(1));
    }

    #[test]
    fn gap_starts_at_the_last_earlier_answer_and_is_censored_at_the_end() {
        let of = |calls: &[Call]| {
            let Service { longest_gap, censored, answered } = Service::of(
                &answers(calls),
                Duration::from_micros(100),
                Duration::from_micros(200),
            );
            (longest_gap.as_micros(), censored, answered)
        };
        let calls = [90, 130, 160, 210].map(answered);
        assert_eq!(of(&calls), (40, false, 2));
        assert_eq!(of(&calls[..2]), (70, true, 1));
        assert_eq!(of(&[]), (100, true, 0));
        let read = Call { action: Action::Read(3), ..answered(110) };
        assert_eq!(of(&[read, answered(95), answered(199)]), (104, false, 1));
    }
}
