//! The round trips that a client has measured. Its timers follow them.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::NodeId;
use paxos_core::internal::LinkMeasurement;
use tokio::time::{Instant, timeout_at};

/// No node lets a command wait longer, so a slower cluster serves none.
const PACE_MAX: Duration = Duration::from_secs(60);

/// A reported pace counts for this long. A procedure that then runs out of time measures again.
const PACE_KEPT: Duration = Duration::from_secs(60);

/// The delays between a client and the nodes, and within the cluster.
#[derive(Default)]
pub(crate) struct Delays {
    /// The last [`LinkMeasurement::timeout`] of the link to each node.
    links: Mutex<BTreeMap<NodeId, Duration>>,
    /// The longest of them.
    slowest_link: SharedDuration,
    /// The time that the cluster needs to choose a small command.
    commit: SharedDuration,
    /// The [pace](crate::NodeStatus::pace) that each node has reported last, and when.
    paces: Mutex<BTreeMap<NodeId, (Duration, Instant)>>,
}

impl Delays {
    /// The slowest round trip that a call may need; zero before the first handshake.
    pub(crate) fn round_trip(&self) -> Duration {
        self.slowest_link.load().max(self.commit.load())
    }

    pub(crate) fn record_link(&self, node: NodeId, timeout: Duration) {
        let mut links = self.links.lock();
        links.insert(node, timeout);
        self.slowest_link.store(links.values().copied().fold(timeout, Duration::max));
    }

    /// The slowest pace of a node; zero if none was asked recently.
    pub(crate) fn pace(&self) -> Duration {
        let mut paces = self.paces.lock();
        paces.retain(|_, (_, reported)| reported.elapsed() < PACE_KEPT);
        paces.values().map(|(pace, _)| *pace).max().unwrap_or_default()
    }

    pub(crate) fn record_pace(&self, node: NodeId, pace: Duration) {
        self.paces.lock().insert(node, (pace.min(PACE_MAX), Instant::now()));
    }

    /// Forgets removed nodes.
    pub(crate) fn retain(&self, is_member: impl Fn(&NodeId) -> bool) {
        self.links.lock().retain(|node, _| is_member(node));
        self.paces.lock().retain(|node, _| is_member(node));
    }

    /// The estimate falls at once and rises slowly, because an election also delays commands.
    pub(crate) fn record_commit(&self, took: Duration) {
        let took = took.min(LinkMeasurement::TIMEOUT_MAX);
        self.commit.store(took.min((3 * self.commit.load() + took) / 4));
    }
}

/// Waits for a future until a deadline that can move to a later time. `None`: it has passed.
pub(super) async fn within_moving<T>(
    deadline: impl Fn() -> Instant,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    loop {
        match timeout_at(deadline(), &mut future).await {
            Ok(output) => return Some(output),
            Err(_) if deadline() <= Instant::now() => return None,
            Err(_) => {}
        }
    }
}

/// A duration that every call can read without a lock.
#[derive(Default)]
pub(super) struct SharedDuration(AtomicU64);

impl SharedDuration {
    pub(super) fn load(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }

    pub(super) fn store(&self, duration: Duration) {
        self.0.store(duration.as_micros() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_pace_ends_with_its_node_or_after_a_while() {
        let delays = Delays::default();
        let fast = Duration::from_millis(100);
        let slow = Duration::from_secs(20);
        delays.record_pace(NodeId(1), fast);
        delays.record_pace(NodeId(2), slow);
        assert_eq!(delays.pace(), slow);
        delays.retain(|node| *node == NodeId(1));
        assert_eq!(delays.pace(), fast);
        tokio::time::advance(PACE_KEPT).await;
        assert_eq!(delays.pace(), Duration::ZERO);
    }
}
