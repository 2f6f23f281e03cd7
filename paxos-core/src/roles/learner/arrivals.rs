//! Whether a missing value is lost or still under way. The news that a slot is chosen overtakes its
//! value, and a fetch would then put a second copy on a link that is already slow.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, Slot, Time};
use crate::cluster::measurements::{LinkMeasurement, Measurements};

/// What a learner knows about the values on its links. It stays empty without measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct ValueArrivals {
    measured: Measurements,
    /// When bytes of values last arrived from each peer.
    received: BTreeMap<NodeId, Time>,
    /// The sender and the slot of the last value from a leader.
    last: Option<(NodeId, Slot)>,
}

impl ValueArrivals {
    pub(super) fn on_measured(&mut self, now: Time, measured: &Measurements) {
        let links = measured.links();
        self.received.retain(|peer, _| links.contains_key(peer));
        let receiving = links.iter().filter(|(_, link)| link.receives_values);
        self.received.extend(receiving.map(|(peer, _)| (*peer, now)));
        self.measured.clone_from(measured);
    }

    pub(super) fn on_value(&mut self, leader: NodeId, slot: Slot) {
        if !self.measured.links().is_empty() {
            self.last = Some((leader, slot));
        }
    }

    pub(super) fn link(&self, peer: NodeId) -> LinkMeasurement {
        self.measured.link(peer)
    }

    /// Whether values have arrived from a peer after this time.
    pub(super) fn has_received(&self, peer: NodeId, since: Time) -> bool {
        self.received.get(&peer).is_some_and(|at| *at > since)
    }

    /// When a slot that has been missing since `since` is no longer expected from the leader.
    pub(super) fn overdue(&self, missing: Slot, since: Time) -> Time {
        let Some((leader, last)) = self.last else { return since };
        // The link needs this long to repeat a packet twice.
        let repair = 3 * self.link(leader).timeout();
        // Values arrive in the order of their slots.
        if last >= missing {
            return since.after(repair);
        }
        let received = self.received.get(&leader).map_or(since, |at| since.max(*at));
        received.after(repair + 2 * Measurements::INTERVAL)
    }
}
