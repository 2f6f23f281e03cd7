//! Congestion control, and the measurement of a connection.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use paxos_core::internal::LinkMeasurement;
use quinn::Connection;
use quinn::congestion::{BbrConfig, Controller, ControllerFactory, CubicConfig, NewRenoConfig};
use quinn_proto::RttEstimator;
use serde::{Deserialize, Serialize};

use crate::transport::round_trips::{QuicEstimate, RoundTrips};

/// One lost byte is tolerated for this many acknowledged ones.
const ACKED_PER_LOST: u64 = 32;

/// Unused tolerance adds up to at least this many bytes, since random losses come in clusters.
const TOLERANCE_BYTES: u64 = 12_000;

/// How a connection finds the rate at which it may send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[doc(hidden)]
pub enum CongestionControl {
    /// `Cubic`, but it ignores up to 3 % of loss while the round trip shows no queue. Such loss is
    /// not caused by congestion (Fu & Liew, *TCP Veno*, 2003).
    #[default]
    TolerantCubic,
    /// CUBIC (RFC 9438).
    Cubic,
    /// NewReno (RFC 9002).
    NewReno,
    /// quinn's experimental BBR.
    Bbr,
}

impl fmt::Display for CongestionControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::TolerantCubic => "tolerant-cubic",
            Self::Cubic => "cubic",
            Self::NewReno => "new-reno",
            Self::Bbr => "bbr",
        })
    }
}

impl ControllerFactory for CongestionControl {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let inner = match *self {
            Self::TolerantCubic | Self::Cubic => Arc::<CubicConfig>::default().build(now, mtu),
            Self::NewReno => Arc::<NewRenoConfig>::default().build(now, mtu),
            Self::Bbr => Arc::<BbrConfig>::default().build(now, mtu),
        };
        let tolerance = (*self == Self::TolerantCubic).then_some(TOLERANCE_BYTES);
        Box::new(MeasuringController { inner, trips: RoundTrips::new(now), tolerance })
    }
}

/// The round trips and the window of a connection.
pub(crate) fn measure(connection: &Connection) -> LinkMeasurement {
    let mut link = LinkMeasurement::of_round_trip(connection.rtt());
    let controller = connection.congestion_state();
    link.window_bytes = controller.window();
    if let Ok(controller) = controller.into_any().downcast::<MeasuringController>() {
        link.round_trip = controller.trips.mean().unwrap_or(link.round_trip);
        link.variation = controller.trips.variation();
        link.base = controller.trips.base().min(link.round_trip);
    }
    link
}

/// When a packet of this connection was last acknowledged for the first time. Other packets of the
/// peer prove nothing: it repeats them if it receives none.
pub(crate) fn last_ack(connection: &Connection) -> Option<Instant> {
    let controller = connection.congestion_state().into_any();
    controller.downcast::<MeasuringController>().ok()?.trips.last_ack()
}

/// Wraps a controller of quinn. Only a controller sees each acknowledgement.
struct MeasuringController {
    inner: Box<dyn Controller>,
    trips: RoundTrips,
    /// The number of lost bytes that may be hidden from `inner`; `None`: never any.
    tolerance: Option<u64>,
}

impl Controller for MeasuringController {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.inner.on_sent(now, bytes, last_packet);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        is_idle: bool,
        rtt: &RttEstimator,
    ) {
        let quic = QuicEstimate { smoothed: rtt.get(), min: rtt.min(), latest: rtt.conservative() };
        self.trips.on_ack(now, sent, quic);
        if let Some(tolerance) = &mut self.tolerance {
            let limit = TOLERANCE_BYTES.max(self.inner.window() / ACKED_PER_LOST);
            *tolerance = limit.min(*tolerance + bytes / ACKED_PER_LOST);
        }
        self.inner.on_ack(now, sent, bytes, is_idle, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_idle: bool, largest: Option<u64>) {
        self.inner.on_end_acks(now, in_flight, is_idle, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        // Without lost bytes, a router has marked a packet (ECN).
        let is_congested = is_persistent || lost == 0 || self.trips.shows_queue();
        match self.tolerance.and_then(|tolerance| tolerance.checked_sub(lost)) {
            Some(rest) if !is_congested => self.tolerance = Some(rest),
            _ => self.inner.on_congestion_event(now, sent, is_persistent, lost),
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.inner.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.inner.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let inner = self.inner.clone_box();
        let trips = self.trips.clone();
        Box::new(MeasuringController { inner, trips, tolerance: self.tolerance })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shrinks(control: CongestionControl, is_persistent: bool, losses: &[u64]) -> bool {
        let now = Instant::now();
        let mut controller = Arc::new(control).build(now, 1200);
        for lost in losses {
            controller.on_congestion_event(now, now, is_persistent, *lost);
        }
        controller.window() < controller.initial_window()
    }

    #[test]
    fn only_a_few_losses_are_tolerated() {
        let tolerant = CongestionControl::TolerantCubic;
        assert!(!shrinks(tolerant, false, &[1200; 10]));
        assert!(shrinks(tolerant, false, &[1200; 11]));
        assert!(shrinks(tolerant, true, &[1200]));
        assert!(shrinks(tolerant, false, &[0]), "a mark of a router");
        assert!(shrinks(CongestionControl::Cubic, false, &[1200]));
    }
}
