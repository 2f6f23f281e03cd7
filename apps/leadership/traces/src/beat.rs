//! The heartbeats of a trace in memory.
//!
//! Invariant: a parser allocates one vector for all links, and all later steps work in place.
//! A copy or a growing vector would break the promise of [`crate::limits`].

use std::ops::Range;

use crate::error::TraceError;
use crate::limits::{BEAT_BYTES, SERIES_MAX};
use crate::trace::Probe;

/// A [`Probe`] in 32 bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Beat {
    pub(crate) sequence: u64,
    pub(crate) sent: i64,
    pub(crate) arrived: i64,
    pub(crate) round_trip: Micros,
    pub(crate) timeout: Micros,
}

const _: () = assert!(size_of::<Beat>() as u64 == BEAT_BYTES);

impl From<Probe> for Beat {
    fn from(Probe { sequence, sent, arrived, round_trip, timeout }: Probe) -> Self {
        Beat {
            sequence,
            sent,
            arrived,
            round_trip: Micros::new(round_trip),
            timeout: Micros::new(timeout),
        }
    }
}

/// An optional duration of up to 71 minutes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Micros(u32);

impl Micros {
    pub(crate) fn new(micros: Option<i64>) -> Self {
        Micros(micros.map_or(u32::MAX, |micros| micros.clamp(0, i64::from(u32::MAX) - 1) as u32))
    }

    pub(crate) fn value(self) -> Option<i64> {
        if self.0 == u32::MAX { None } else { Some(self.0 as i64) }
    }
}

/// The heartbeats of all links, and their division into series.
#[derive(Clone, Debug, Default)]
pub(crate) struct Beats {
    pub(crate) all: Vec<Beat>,
    /// The place of each series in `all`.
    pub(crate) spans: Vec<Range<usize>>,
}

impl Beats {
    /// Makes a series of these heartbeats, if there are any.
    pub(crate) fn add_series(&mut self, range: Range<usize>) -> Result<(), TraceError> {
        if range.is_empty() {
            return Ok(());
        }
        if self.spans.len() >= SERIES_MAX {
            let what = format!("it has more than {SERIES_MAX} series: replay a part of it");
            return Err(TraceError::of_file(what));
        }
        self.spans.push(range);
        Ok(())
    }

    pub(crate) fn series(&self) -> impl ExactSizeIterator<Item = &[Beat]> + Clone {
        self.spans.iter().map(|span| &self.all[span.clone()])
    }

    /// Each two neighbours in a series.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = &[Beat]> + Clone {
        self.series().flat_map(|series| series.windows(2))
    }
}
