//! The timers of a proposer that follow the network.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Proposer;
use crate::cluster::measurements::{LinkMeasurement, Measurements};

/// What a proposer has derived from the last measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct ProposerTimers {
    /// The timeout and the distance of the slowest acceptor. Any of them can become necessary for
    /// a quorum at any moment.
    timeout: Duration,
    distance: Duration,
    /// The time between two rounds with reads; `None`: one round at a time.
    pub(super) read_spacing: Option<Duration>,
}

impl Proposer {
    pub(super) fn on_measured(&mut self, measured: &Measurements) {
        let governing = self.configurations.from(self.next);
        let slowest = measured.slowest(governing.flat_map(|it| it.quorums.acceptors()));
        let quorum = measured.to_quorum(self.me, &self.configurations.at(self.next).quorums);
        self.timers = ProposerTimers {
            timeout: slowest.timeout(),
            distance: slowest.distance(),
            read_spacing: quorum.filter(LinkMeasurement::is_far).map(|link| link.distance() / 12),
        };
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
}
