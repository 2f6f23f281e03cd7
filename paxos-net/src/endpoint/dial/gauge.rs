//! Turns the counters of a link into measurements.

use std::time::Duration;

use paxos_core::internal::{LinkMeasurement, Measurements};
use quinn::{Connection, ConnectionStats};
use tokio::time::Instant;

use crate::transport::congestion;
use crate::wire::frame::{RELAY, SNAPSHOTS, VALUES};
use crate::wire::receipts::LaneBytes;

/// After this time, a packet has half its weight in the share of lost ones.
const LOSS_HALF_LIFE: Duration = Duration::from_secs(15);

/// The share is taken of at least this many packets, so that one early loss does not dominate it.
const LOSS_PACKETS_MIN: u64 = 500;

/// The counters at the last measurement.
#[derive(Default)]
pub(super) struct Gauge {
    at: Option<Instant>,
    stats: ConnectionStats,
    last_ack: Option<std::time::Instant>,
    read: LaneBytes,
    relayed: u64,
    silence: Duration,
    loss: RecentLoss,
    /// Whether the peer is near and acknowledges packets. On a far link, probes that begin only
    /// after a missing heartbeat would delay an election by a round trip.
    pub(super) is_responsive: bool,
}

#[derive(Default)]
struct RecentLoss {
    sent: u64,
    lost: u64,
    since_halved: Duration,
}

impl Gauge {
    /// The gauge of a new connection. Losses of the handshake do not count.
    pub(super) fn of(connection: &Connection) -> Self {
        Gauge { stats: connection.stats(), ..Gauge::default() }
    }

    /// `read`: the bytes from the peer. `relayed`: the bytes of relays that have reached it.
    pub(super) fn measure(
        &mut self,
        now: Instant,
        connection: Option<&Connection>,
        read: LaneBytes,
        relayed: u64,
    ) -> LinkMeasurement {
        // A longer time is a pause of this process, and not the fault of the peer.
        let passed = (now - self.at.replace(now).unwrap_or(now)).min(2 * Measurements::INTERVAL);
        let stats = connection.map_or(self.stats, Connection::stats);
        let last_ack = connection.map_or(self.last_ack, congestion::last_ack);
        let has_heard = last_ack != self.last_ack;
        self.silence = if has_heard { Duration::ZERO } else { self.silence + passed };
        self.loss.add(passed, &self.stats, &stats);

        let has_read = |lane: u8| read[usize::from(lane)] != self.read[usize::from(lane)];
        let mut link = connection.map(congestion::measure).unwrap_or_default();
        link.silence = self.silence;
        link.loss_ppm = self.loss.ppm();
        link.receives_values = has_read(VALUES);
        link.receives_snapshot = has_read(SNAPSHOTS);
        link.carries_relays = has_read(RELAY) || relayed > self.relayed;

        self.is_responsive = !link.is_far() && self.silence < 2 * Measurements::INTERVAL;
        self.stats = stats;
        self.last_ack = last_ack;
        self.read = read;
        self.relayed = relayed;
        link
    }
}

impl RecentLoss {
    fn add(&mut self, passed: Duration, before: &ConnectionStats, after: &ConnectionStats) {
        self.sent += after.path.sent_packets.saturating_sub(before.path.sent_packets);
        self.lost += after.path.lost_packets.saturating_sub(before.path.lost_packets);
        self.since_halved += passed;
        if self.since_halved >= LOSS_HALF_LIFE {
            *self = RecentLoss { sent: self.sent / 2, lost: self.lost / 2, ..Self::default() };
        }
    }

    fn ppm(&self) -> u32 {
        (self.lost.min(self.sent) * 1_000_000 / self.sent.max(LOSS_PACKETS_MIN)) as u32
    }
}
