//! Time limits that follow the speed of the cluster.
//!
//! A command needs round trips and one sync. A change of the membership or a transfer also waits
//! for earlier commands and for heartbeats. Only the nodes know how long these take, and report it
//! as their [pace](crate::NodeStatus::pace).

use std::time::Duration;

use tokio::time::Instant;

use super::Client;
use super::retries::{CallResult, FailedCall};
use crate::wire::protocol::Call;

impl Client {
    /// Sends a change of the membership or a transfer. If it fails, and the cluster turns out to be
    /// much slower than known, an adaptive timeout grows and the call is repeated.
    pub(super) async fn ask_with_growing_timeout(&self, call: &Call) -> CallResult {
        let mut earlier_doubt = None;
        loop {
            let began = Instant::now();
            let allowed = self.timeout();
            let FailedCall { error, doubt } = match self.ask(call, self.deadline()).await {
                Ok((response, doubt)) => return Ok((response, doubt.or(earlier_doubt))),
                Err(failed) => failed,
            };
            earlier_doubt = doubt.or(earlier_doubt);
            let has_waited = began.elapsed() >= allowed / 4;
            if !has_waited || measured_timeout(self).await < 2 * allowed {
                return Err(FailedCall { error, doubt: earlier_doubt });
            }
        }
    }

    /// Whether the timeout of this client follows the speed of the cluster.
    pub(crate) fn has_adaptive_timeout(&self) -> bool {
        self.timeout_round_trips > 0
    }

    /// The least time that an adaptive timeout allows; zero if the timeout is exact.
    pub(super) fn adaptive_timeout(&self) -> Duration {
        // This runs for every call, and reading the pace takes a lock.
        if self.timeout_round_trips == 0 {
            return Duration::ZERO;
        }
        let pace = self.inner.nodes.dialer().delays.pace();
        self.round_trip().max(pace) * self.timeout_round_trips
    }
}

/// Measures the cluster again, and returns the least time that the adaptive timeout of the client
/// then allows. If its timeout is exact, returns zero at once.
pub async fn measured_timeout(client: &Client) -> Duration {
    if client.has_adaptive_timeout() {
        client.diagnoses().await;
    }
    client.adaptive_timeout()
}
