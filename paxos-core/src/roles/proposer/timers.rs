//! The timers of a proposer that follow the network and the disks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Proposer;
use crate::base::ids::Time;
use crate::cluster::measurements::{LinkMeasurement, Measurements, PROMISE_WRITES};
use crate::protocol::effect::Effect;
use crate::roles::lease;

/// What a proposer has derived from the last measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct ProposerTimers {
    /// The timeout and the distance of the slowest acceptor. Any of them can become necessary for
    /// a quorum at any moment.
    timeout: Duration,
    distance: Duration,
    /// The time between two rounds with reads; `None`: one round at a time.
    pub(super) read_spacing: Option<Duration>,
    /// Whether the links to a quorum are measured, and are not far.
    #[serde(default)]
    pub(super) has_near_quorum: bool,
    /// See [`Input::WriteTime`](crate::Input::WriteTime).
    #[serde(default)]
    pub(super) write_time: Duration,
}

impl Proposer {
    pub(super) fn on_measured(&mut self, measured: &Measurements) {
        let governing = self.configurations.from(self.next);
        let slowest =
            measured.slowest(governing.flat_map(|membership| membership.quorums.acceptors()));
        let quorum = measured.to_quorum(self.me, &self.configurations.at(self.next).quorums);
        self.timers = ProposerTimers {
            timeout: slowest.timeout(),
            distance: slowest.distance(),
            read_spacing: quorum.filter(LinkMeasurement::is_far).map(|link| link.distance() / 12),
            has_near_quorum: quorum.is_some_and(|link| !link.is_far()),
            ..self.timers
        };
    }

    /// Lets `Confirm` share the packets of the heartbeats, if the quorum is near and the lease has
    /// time to spare. Otherwise the rounds keep their own timer.
    pub(super) fn on_beat(&mut self, now: Time, out: &mut Vec<Effect>) {
        let wait = Effect::beat_timeout(self.options.confirm_every);
        let lease = lease::held_duration(self.lease, self.configurations.at(self.next));
        let lease_lasts = lease.is_zero() || wait + self.timers.timeout.max(lease / 3) <= lease;
        let may_share = lease_lasts && self.timers.read_spacing.is_none();
        let Some(leadership) = self.leadership.as_mut().filter(|leadership| leadership.elected)
        else {
            return;
        };
        // A transfer sends many more heartbeats, and load can delay a round.
        if !may_share || now < leadership.paused_until || !leadership.in_flight.is_empty() {
            return;
        }
        leadership.rounds.due = now;
        self.on_time(now, out);
        let Some(leadership) = self.leadership.as_mut().filter(|leadership| leadership.elected)
        else {
            return;
        };
        leadership.rounds.due = now.after(wait);
        let mut acceptors = self
            .configurations
            .from(self.next)
            .flat_map(|membership| membership.quorums.acceptors());
        if acceptors.all(|acceptor| leadership.next_page(acceptor).is_none()) {
            leadership.prepare_at = leadership.prepare_at.max(leadership.rounds.due);
        }
    }

    /// See [`ProposerOptions::retransmit`](super::ProposerOptions::retransmit).
    pub(super) fn retransmit(&self) -> Duration {
        self.options.retransmit.max(2 * self.timers.timeout)
    }

    /// See [`ProposerOptions::quorum_timeout`](super::ProposerOptions::quorum_timeout). Each lost
    /// packet stops a stream for a round trip, and a packet can be lost several times.
    pub(super) fn quorum_timeout(&self) -> Duration {
        (self.options.quorum_timeout + 3 * self.timers.distance).max(4 * self.timers.timeout)
    }

    /// How long a promise may wait for the disk of its acceptor.
    pub(super) fn promise_time(&self) -> Duration {
        self.timers.write_time.saturating_mul(PROMISE_WRITES)
    }
}
