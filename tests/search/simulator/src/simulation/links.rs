//! Links with their own round trip, jitter, bursts of loss, rate and queue, and their measurement.

use std::time::Duration;

use paxos_core::internal::{Lane, LinkMeasurement};
use paxos_core::{Envelope, NodeId, Random, Time};
use postcard::ser_flavors::Size;
use rustc_hash::FxHashMap;

use super::adaptation::{Adaptation, AdaptationCounts};

/// What a message occupies on a link besides its content.
const HEADER_BYTES: u64 = 60;

/// A link that is silent for this long counts as down.
const DOWN_AFTER: Duration = Duration::from_secs(3);

const BURST_MAX: Duration = Duration::from_millis(300);
const BETWEEN_BURSTS_MAX: Duration = Duration::from_secs(20);

/// The links of a run. Their delays add to the latency of the plan.
#[derive(Debug)]
pub(super) struct Links {
    plan: Adaptation,
    latency: Duration,
    random: Random,
    links: FxHashMap<(NodeId, NodeId), Link>,
}

/// One direction between two nodes.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    delay: Duration,
    jitter: Duration,
    bytes_per_second: u64,
    /// The time that the link needs to empty a full queue.
    queue: Duration,
    free_at: Time,
    /// The current or next burst of loss.
    burst_from: Time,
    burst_until: Time,
    last_arrival: Time,
    /// What has arrived since the last measurement.
    carried_values: bool,
    carried_snapshot: bool,
}

impl Links {
    pub(super) fn new(plan: Adaptation, latency: Duration) -> Self {
        let random = Random::new(plan.seed.rotate_left(32));
        Links { plan, latency, random, links: FxHashMap::default() }
    }

    /// The delay of an empty link without jitter.
    pub(super) fn delay(&mut self, from: NodeId, to: NodeId) -> Duration {
        self.plan.round_trip_max.map_or(Duration::ZERO, |_| self.link(from, to).delay)
    }

    /// Puts a message on its link. Returns its delay, or `None` if it is lost.
    pub(super) fn transmit(
        &mut self,
        envelope: &Envelope,
        now: Time,
        has_bursts: bool,
        counts: &mut AdaptationCounts,
    ) -> Option<Duration> {
        if self.plan.round_trip_max.is_none() {
            return Some(Duration::ZERO);
        }
        let mut random = Random::new(self.random.draw());
        let link = self.link(envelope.from, envelope.to);
        if link.burst_until <= now {
            link.burst_from = now.after(random.duration_below(BETWEEN_BURSTS_MAX));
            link.burst_until = link.burst_from.after(random.duration_below(BURST_MAX));
        }
        if has_bursts && link.burst_from <= now {
            counts.burst_losses += 1;
            return None;
        }
        if link.free_at.since(now) > link.queue {
            counts.queue_losses += 1;
            return None;
        }
        let size = postcard::serialize_with_flavor(&envelope.message, Size::default());
        let bytes = HEADER_BYTES + size.expect("a message between nodes encodes") as u64;
        let sending = Duration::from_micros(bytes * 1_000_000 / link.bytes_per_second);
        link.free_at = link.free_at.max(now).after(sending);
        Some(link.free_at.since(now) + link.delay + random.duration_below(link.jitter))
    }

    pub(super) fn on_arrival(&mut self, envelope: &Envelope, now: Time) {
        if envelope.from != envelope.to {
            let link = self.link(envelope.from, envelope.to);
            link.last_arrival = now;
            link.carried_values |= envelope.message.lane() == Lane::Values;
            link.carried_snapshot |= envelope.message.lane() == Lane::Snapshots;
        }
    }

    /// What the transport of `node` would report about its link to `peer`.
    pub(super) fn measure(&mut self, node: NodeId, peer: NodeId, now: Time) -> LinkMeasurement {
        let latency = self.latency;
        let out = *self.link(node, peer);
        let back = self.link(peer, node);
        let mut measured = LinkMeasurement::default();
        measured.silence = now.since(back.last_arrival);
        measured.receives_values = std::mem::take(&mut back.carried_values);
        measured.receives_snapshot = std::mem::take(&mut back.carried_snapshot);
        if measured.silence < DOWN_AFTER {
            let jitter = out.jitter + latency;
            let queued = out.free_at.since(now) + back.free_at.since(now);
            measured.base = 2 * out.delay + Duration::from_micros(100);
            measured.round_trip = measured.base + jitter + queued;
            measured.variation = jitter / 3;
            let micros = measured.round_trip.as_micros() as u64;
            measured.window_bytes = out.bytes_per_second * micros / 1_000_000;
        }
        measured
    }

    fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        self.links.entry((from, to)).or_insert_with(|| {
            // Both directions are equal.
            let pair = (from.0.min(to.0) << 32) | from.0.max(to.0);
            let mut random = Random::new(self.plan.seed ^ pair);
            let round_trip_max = self.plan.round_trip_max.unwrap_or_default();
            let round_trip = match random.below(4) {
                0 => Duration::ZERO,
                1 => round_trip_max,
                _ => random.duration_below(round_trip_max),
            };
            let bytes_per_second = 64_000 << random.below(8);
            let queue_bytes = 2000 << random.below(4);
            Link {
                delay: round_trip / 2,
                jitter: random.duration_below(round_trip / 8),
                bytes_per_second,
                queue: Duration::from_micros(queue_bytes * 1_000_000 / bytes_per_second),
                ..Link::default()
            }
        })
    }
}

/// A measurement that has nothing to do with any link.
pub(super) fn arbitrary_measurement(random: &mut Random) -> LinkMeasurement {
    let mut duration = || match random.below(8) {
        0 | 1 => Duration::ZERO,
        2 => Duration::MAX,
        scale => random.duration_below(Duration::from_micros(10u64.pow(scale as u32))),
    };
    let mut link = LinkMeasurement::default();
    link.round_trip = duration();
    link.variation = duration();
    link.base = duration();
    link.silence = duration();
    link.window_bytes = random.draw() >> random.below(64);
    link.receives_values = random.below(2) == 0;
    link.receives_snapshot = random.below(2) == 0;
    link
}
