//! A trace, as a failure detector would see it.

use std::ops::RangeInclusive;
use std::time::Duration;

use paxos_core::Time;

/// The intervals between heartbeats that a trace can have.
pub const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(60);

/// A heartbeat or ping that has arrived. All times are in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Probe {
    /// Its number, without wraps.
    pub sequence: u64,
    /// When it was sent, by the clock of the sender.
    pub sent: i64,
    /// When it arrived, by the clock of the receiver.
    pub arrived: i64,
    /// A round trip on its link at that time.
    pub round_trip: Option<i64>,
    /// The timeout of that link, if a node has measured it.
    pub timeout: Option<i64>,
}

/// A heartbeat that is newer than all earlier ones. A node passes only these to its detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Its number.
    pub sequence: u64,
    /// When it was sent, by the clock of the sender.
    pub sent: Time,
    /// The same by the clock of the receiver, estimated from the shortest delay and round trip.
    pub left: Time,
    /// When it arrived.
    pub arrived: Time,
    /// The timeout of the link; zero without round trips.
    pub timeout: Duration,
}

/// What has happened to the heartbeats from the first to the last one that arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TraceCounts {
    /// All heartbeats.
    pub sent: u64,
    /// Those that never arrived.
    pub lost: u64,
    /// Those that arrived after a newer one.
    pub reordered: u64,
    /// Further copies.
    pub duplicates: u64,
}

/// The heartbeats of one or more links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// The time between two heartbeats.
    pub interval: Duration,
    /// Each series belongs to one link and one run of its sender. It has at least two heartbeats.
    pub series: Vec<Vec<Arrival>>,
    /// The numbers of all series together.
    pub counts: TraceCounts,
    /// The median round trip, if the trace has round trips.
    pub round_trip: Option<Duration>,
    /// Whether each probe went to the peer and back, as a ping does.
    pub is_echo: bool,
    /// What the parser has assumed or left out, as sentences.
    pub notes: Vec<String>,
}

impl Trace {
    /// The length of all series together.
    pub fn duration(&self) -> Duration {
        self.silences().fold(Duration::ZERO, Duration::saturating_add)
    }

    /// The times between two heartbeats.
    pub fn silences(&self) -> impl Iterator<Item = Duration> {
        let pairs = self.series.iter().flat_map(|series| series.windows(2));
        pairs.map(|pair| pair[1].arrived.since(pair[0].arrived))
    }
}
