//! The timers of the election role that follow the network and the disks.

use std::time::Duration;

use super::Election;
use crate::base::ids::{NodeId, Time};
use crate::cluster::measurements::{LinkMeasurement, Measurements, PROMISE_WRITES};

impl Election {
    pub(super) fn on_measured(&mut self, measured: &Measurements) {
        self.measured.clone_from(measured);
        let interval = self.options.heartbeat_interval;
        let links = measured.links().iter();
        self.peers.gaps = links.map(|(peer, link)| (*peer, link.heartbeat_gap(interval))).collect();
    }

    /// Before this time, the link explains the silence of a peer, and no detector is believed.
    pub(super) fn excused_until(&self, peer: NodeId) -> Time {
        match (self.peers.last_heartbeat(peer), self.peers.gaps.get(&peer)) {
            (Some(last), Some(gap)) if !self.detector_decides_alone => last.after(*gap),
            _ => Time(0),
        }
    }

    /// How long the campaign of another node may take until its first heartbeat as leader arrives.
    pub(super) fn campaign_time(&self) -> Duration {
        self.network_time() + self.promise_time()
    }

    /// The part of a campaign that its messages may take.
    pub(super) fn network_time(&self) -> Duration {
        self.options.suspect_after.max(3 * self.slowest_voter().timeout())
    }

    /// The part of a campaign that the disks may take.
    pub(super) fn promise_time(&self) -> Duration {
        self.write_time.saturating_mul(PROMISE_WRITES)
    }

    /// The time after which all voters have heard of a campaign that another node has begun.
    pub(super) fn notice_time(&self) -> Duration {
        2 * self.slowest_voter().distance()
    }

    pub(super) fn spread(&self) -> Duration {
        self.options.spread.max(self.notice_time())
    }

    /// Heartbeats report the progress of the successor, and trigger each extension.
    pub(super) fn transfer_timeout(&self) -> Duration {
        let floor = self.options.transfer_timeout.max(4 * self.options.heartbeat_interval);
        floor.max(6 * self.slowest_voter().timeout())
    }

    /// The slowest link to a node that votes or can lead. Read replicas delay no election.
    fn slowest_voter(&self) -> LinkMeasurement {
        let membership = self.peers.membership();
        self.measured.slowest(membership.quorums.acceptors().chain(membership.candidates()))
    }
}
