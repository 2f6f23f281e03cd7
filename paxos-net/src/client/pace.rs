//! Time limits that follow the speed of the cluster.
//!
//! A command needs round trips and one sync. A change of the membership or a transfer also waits
//! for earlier commands and for heartbeats. Only the nodes know how long these take, and report it
//! as their [pace](crate::NodeStatus::pace).

use std::time::Duration;

use super::Client;

impl Client {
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
