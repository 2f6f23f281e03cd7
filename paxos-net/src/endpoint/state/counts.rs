//! Counters for everything that an endpoint refuses or drops.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::{debug, warn};

use crate::wire::protocol::{ClientResponse, Refused, Response};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::counts";

/// The number of connections, frames and requests that an endpoint has refused or dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointReport {
    /// Connections that failed before the hello, or exceeded a limit.
    pub handshakes_refused: u64,
    /// Connections with a certificate for another protocol or cluster.
    pub roles_refused: u64,
    /// Frames that could not be decoded.
    pub undecodable: u64,
    /// Frames longer than the limit.
    pub too_large: u64,
    /// Connections closed because incomplete requests took too much memory.
    pub incomplete: u64,
    /// Clients that read their responses too slowly.
    pub slow_clients: u64,
    /// Requests that were answered "busy", by the endpoint or by its node.
    pub busy: u64,
}

/// The counters behind an [`EndpointReport`].
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) handshakes_refused: Count,
    pub(crate) roles_refused: Count,
    pub(crate) undecodable: Count,
    pub(crate) too_large: Count,
    pub(crate) incomplete: Count,
    pub(crate) slow_clients: Count,
    pub(crate) busy: Count,
}

/// A counter.
#[derive(Default)]
pub(crate) struct Count(AtomicU64);

impl Counts {
    /// Counts the "busy" responses among those of the node.
    pub(crate) fn add_busy(&self, responses: &[ClientResponse]) {
        for ClientResponse { response, .. } in responses {
            if matches!(response, Response::Refused(Refused::Busy)) {
                self.busy.add();
            }
        }
    }

    pub(crate) fn report(&self) -> EndpointReport {
        EndpointReport {
            handshakes_refused: self.handshakes_refused.read(),
            roles_refused: self.roles_refused.read(),
            undecodable: self.undecodable.read(),
            too_large: self.too_large.read(),
            incomplete: self.incomplete.read(),
            slow_clients: self.slow_clients.read(),
            busy: self.busy.read(),
        }
    }
}

impl Count {
    /// Counts an event without logging it.
    pub(crate) fn add(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Counts an event and logs it. Only the 1st, 2nd, 4th, 8th and so on is logged as a warning,
    /// so that a peer cannot flood the log.
    pub(crate) fn warn(&self, source: &dyn Display, what: &dyn Display) {
        let times = self.add();
        if times.is_power_of_two() {
            warn!(target: LOG_TARGET, %source, times, "{what}");
        } else {
            debug!(target: LOG_TARGET, %source, times, "{what}");
        }
    }

    fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
