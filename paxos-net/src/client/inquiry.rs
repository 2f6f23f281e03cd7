//! Finds out whether a call may have ended the two nodes that have vanished with it.
//!
//! A silence proves nothing: the node may be paused or cut off. A node has died if its port is
//! closed, or if it has started after it got the call. Even two deaths have another cause if the
//! replicas have failed in a slot meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{NodeId, Slot};
use tokio::time::{Instant, sleep};

use super::Client;
use super::calls::{ALL_NODES_TIMEOUT, Boxed, MovingLimit};
use super::cluster::details_over;
use super::delays::within_moving;
use super::error::ClientError;
use super::losses::{Losses, LostCopy};
use super::retries::RETRY_DELAY_MAX;
use crate::transport::dial::DialError;

const SILENT: &str = "it fell silent with this call, which may have ended it and another node, so \
                      no further node got the call";

const UNDECIDED: &str = "it died with this call, and it is not known yet whether this call or a \
                         failing command has ended it, so no further node got the call";

/// The last sighting of each node. Calls share them, because many calls are lost together and
/// each sighting costs a handshake.
#[derive(Default)]
pub(super) struct Sightings(Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<Option<Sighting>>>>>);

#[derive(Clone, Copy)]
struct Sighting {
    asked: Instant,
    answered: Instant,
    state: NodeState,
}

#[derive(Clone, Copy)]
enum NodeState {
    Unreachable,
    /// It is no member any more.
    Removed,
    /// Its port is closed.
    Down,
    Running {
        uptime: Duration,
        since_hold: Option<Duration>,
        /// The first slot that it has not applied.
        next: Slot,
    },
}

impl Client {
    /// Returns as soon as the call may be sent again, and forgets the losses that do not count.
    ///
    /// # Errors
    /// If both were deaths without another cause, or if the `limit` comes first.
    pub(super) fn inquire<'a>(
        &'a self,
        losses: &'a mut Losses,
        limit: MovingLimit<'a>,
    ) -> Boxed<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let Some([first, second]) = losses.pair() else { return Ok(()) };
            let both = async {
                tokio::try_join!(
                    biased;
                    async { self.has_died(&first).await.then_some(()).ok_or(0) },
                    async { self.has_died(&second).await.then_some(()).ok_or(1) },
                )
            };
            let nodes = [first.node, second.node];
            match within_moving(limit, both).await {
                Some(Ok(_)) => {}
                Some(Err(index)) => {
                    losses.dismiss(index);
                    return Ok(());
                }
                None => return Err(unreachable(nodes, SILENT)),
            }
            match within_moving(limit, self.has_held_slot_since(first.sent)).await {
                Some(Ok(true)) => {
                    *losses = Losses::default();
                    Ok(())
                }
                Some(Ok(false)) => Err(ClientError::Suspected { nodes }),
                Some(Err(closed)) => Err(closed),
                None => Err(unreachable(nodes, UNDECIDED)),
            }
        })
    }

    /// Waits until it is known whether a loss was a death. A closed client gives up with `false`.
    async fn has_died(&self, loss: &LostCopy) -> bool {
        loop {
            let changed = self.inner.nodes.dialer().changed.notified();
            if !loss.awaits_connection() {
                break;
            }
            changed.await;
        }
        let mut since = loss.noticed;
        while !loss.is_refuted() && !self.inner.closed.load(Ordering::Relaxed) {
            let sighting = self.sighting(loss.node, since).await;
            match sighting.state {
                NodeState::Unreachable => {}
                NodeState::Removed => return false,
                NodeState::Down => return true,
                NodeState::Running { uptime, .. } => {
                    return sighting.is_after(uptime, loss.sent);
                }
            }
            since = Instant::now();
            sleep(RETRY_DELAY_MAX).await;
        }
        false
    }

    /// Waits until the leader has applied every slot that is chosen by now. A slot that ends
    /// replicas gets there only through a [hold](paxos_core::internal::SlotHold).
    async fn has_held_slot_since(&self, moment: Instant) -> Result<bool, ClientError> {
        let mut first_index = None;
        while !self.inner.closed.load(Ordering::Relaxed) {
            // Each answer also names the present leader.
            if let Ok(index) = self.read_index().await
                && let Some(leader) = self.inner.nodes.leader()
            {
                let needed = *first_index.get_or_insert(index);
                let sighting = self.sighting(leader, Instant::now()).await;
                if let NodeState::Running { since_hold, next, .. } = sighting.state
                    && next >= needed
                {
                    return Ok(since_hold.is_some_and(|ago| sighting.is_after(ago, moment)));
                }
            }
            sleep(RETRY_DELAY_MAX).await;
        }
        Err(ClientError::Closed)
    }

    /// What a node was doing at `since` or later.
    async fn sighting(&self, node: NodeId, since: Instant) -> Sighting {
        let shared = self.inner.sightings.0.lock().entry(node).or_default().clone();
        let mut last = shared.lock().await;
        if let Some(recent) = last.filter(|sighting| sighting.asked >= since) {
            return recent;
        }
        let asked = Instant::now();
        let state = self.state_of(node).await;
        *last.insert(Sighting { asked, answered: Instant::now(), state })
    }

    async fn state_of(&self, node: NodeId) -> NodeState {
        // The client of a node learns of new members only here. It would take them for removed.
        self.inner.nodes.addresses();
        let wire = match self.inner.nodes.dial(node, None, None).await {
            Ok(wire) => wire,
            Err(DialError::Closed { .. }) => return NodeState::Down,
            Err(DialError::Unknown(_)) => return NodeState::Removed,
            Err(_) => return NodeState::Unreachable,
        };
        let deadline = self.answer_deadline(&wire, Instant::now() + ALL_NODES_TIMEOUT);
        match details_over(&wire, deadline).await {
            Ok(details) => NodeState::Running {
                uptime: details.uptime,
                since_hold: details.since_hold,
                next: details.network.lease_next,
            },
            Err(_) => NodeState::Unreachable,
        }
    }
}

/// The error of an inquiry that has no result at the timeout of its call.
fn unreachable(nodes: [NodeId; 2], why: &str) -> ClientError {
    let reasons = BTreeMap::from(nodes.map(|node| (node, why.to_owned())));
    ClientError::Unreachable { total: reasons.len(), reasons }
}

impl Sighting {
    /// Whether an event that the node has reported as `ago` happened after this moment.
    fn is_after(&self, ago: Duration, moment: Instant) -> bool {
        ago <= self.answered.saturating_duration_since(moment)
    }
}
