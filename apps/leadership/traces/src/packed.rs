//! A trace in the form that takes the least memory, and the steps that clean its series.

use std::time::Duration;

use paxos_core::Time;
use paxos_core::internal::LinkMeasurement;

use crate::beat::{Beat, Beats, Micros};
use crate::error::TraceError;
use crate::median::median;
use crate::trace::{Arrival, INTERVALS, Probe, Trace, TraceCounts};

/// The shortest delay is taken from this many heartbeats at a time, so that the drift of two clocks
/// does not add up.
const BLOCK: usize = 200;

/// A silence of this length, and of 100 intervals, is no mistake of a detector.
const GAP_MIN: Duration = Duration::from_secs(60);

/// The first time of each series, in microseconds. It leaves room for the longest delay.
const ORIGIN: i64 = 3_600_000_000;

/// A [`Trace`] that takes 32 bytes for each heartbeat.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PackedTrace {
    /// The time between two heartbeats.
    pub interval: Duration,
    /// The numbers of all series together.
    pub counts: TraceCounts,
    /// The median round trip, if the trace has round trips.
    pub round_trip: Option<Duration>,
    /// Whether each probe went to the peer and back, as a ping does.
    pub is_echo: bool,
    /// What the parser has assumed or left out, as sentences.
    pub notes: Vec<String>,
    beats: Beats,
}

impl PackedTrace {
    /// The trace of these series. Without `interval`, it follows from the times of sending.
    ///
    /// # Errors
    /// As [`Trace::new`].
    pub fn new(probes: Vec<Vec<Probe>>, interval: Option<Duration>) -> Result<Self, TraceError> {
        let mut beats = Beats::default();
        for series in probes {
            let start = beats.all.len();
            beats.all.extend(series.into_iter().map(Beat::from));
            beats.add_series(start..beats.all.len())?;
        }
        PackedTrace::of(beats, interval, Vec::new())
    }

    /// Each series belongs to one link and one run of its sender. It has at least two heartbeats.
    pub fn series(&self) -> impl ExactSizeIterator<Item = impl Iterator<Item = Arrival>> {
        self.beats.series().map(arrivals)
    }

    /// The length of all series together.
    pub fn duration(&self) -> Duration {
        let length = |series: &[Beat]| micros(series[series.len() - 1].arrived - series[0].arrived);
        self.beats.series().map(length).fold(Duration::ZERO, Duration::saturating_add)
    }

    /// The times between two heartbeats.
    pub fn silences(&self) -> impl Iterator<Item = Duration> {
        self.beats.pairs().map(|pair| micros(pair[1].arrived - pair[0].arrived))
    }

    pub(crate) fn of(
        mut beats: Beats,
        interval: Option<Duration>,
        mut notes: Vec<String>,
    ) -> Result<Self, TraceError> {
        let mut counts = TraceCounts::default();
        beats.spans.retain_mut(|span| {
            span.end = span.start + keep_newest(&mut beats.all[span.clone()], &mut counts);
            span.len() > 1
        });
        let step = median_step(beats.pairs()).ok_or_else(|| {
            TraceError::of_file("it has fewer than two replies, so no silence can be measured")
        })?;
        let interval = check_interval(step, interval)?;
        for series in beats.series().filter(|series| series.len() > 20) {
            let own = median_step(series.windows(2)).unwrap_or(step);
            if !(0.7..1.4).contains(&own.div_duration_f64(step)) {
                let what = format!("it mixes intervals of {own:?} and {step:?}: split the file");
                return Err(TraceError::of_file(what));
            }
        }
        notes.extend(split_at_gaps(&mut beats, GAP_MIN.max(100 * interval), &mut counts)?);
        if beats.series().all(|series| series[0].arrived == series[series.len() - 1].arrived) {
            return Err(TraceError::of_file("all its replies arrive at the same time"));
        }
        for span in &beats.spans {
            estimate_timeouts(&mut beats.all[span.clone()]);
        }
        let round_trips = beats.series().flatten().filter_map(|beat| beat.round_trip.value());
        let round_trip = median(round_trips).map(micros);
        Ok(PackedTrace { interval, counts, round_trip, is_echo: false, notes, beats })
    }
}

impl From<PackedTrace> for Trace {
    fn from(packed: PackedTrace) -> Self {
        let series = packed.series().map(Iterator::collect).collect();
        let PackedTrace { interval, counts, round_trip, is_echo, notes, .. } = packed;
        Trace { interval, series, counts, round_trip, is_echo, notes }
    }
}

/// Orders a series by arrival, and moves to its front each heartbeat that is newer than all before
/// it. Returns their number.
fn keep_newest(series: &mut [Beat], counts: &mut TraceCounts) -> usize {
    series.sort_unstable_by_key(|beat| beat.sequence);
    let (Some(first), Some(last)) = (series.first(), series.last()) else { return 0 };
    let sent = last.sequence - first.sequence + 1;
    let distinct = series.chunk_by(|one, next| one.sequence == next.sequence).count();
    counts.sent += sent;
    counts.lost += sent - distinct as u64;
    counts.duplicates += (series.len() - distinct) as u64;

    series.sort_unstable_by_key(|beat| (beat.arrived, beat.sequence));
    let mut kept = 1;
    for place in 1..series.len() {
        if series[place].sequence > series[kept - 1].sequence {
            series[kept] = series[place];
            kept += 1;
        }
    }
    counts.reordered += (distinct - kept) as u64;
    kept
}

/// The typical time between the sending of two heartbeats.
fn median_step<'a>(pairs: impl Iterator<Item = &'a [Beat]> + Clone) -> Option<Duration> {
    let steps = pairs
        .map(|pair| (pair[1].sent - pair[0].sent) / (pair[1].sequence - pair[0].sequence) as i64);
    median(steps).map(micros)
}

/// Ends a series at each longer silence: the peer was down, or the recording had a pause. Returns
/// a note if there was such a gap.
fn split_at_gaps(
    beats: &mut Beats,
    gap: Duration,
    counts: &mut TraceCounts,
) -> Result<Option<String>, TraceError> {
    let is_continuous = |one: &Beat, next: &Beat| micros(next.arrived - one.arrived) <= gap;
    let mut gaps = 0;
    for pair in beats.pairs().filter(|pair| !is_continuous(&pair[0], &pair[1])) {
        let missing = (pair[1].sequence - pair[0].sequence - 1).min(counts.lost);
        counts.sent -= missing;
        counts.lost -= missing;
        gaps += 1;
    }
    let mut parts = Beats::default();
    for (span, series) in beats.spans.iter().zip(beats.series()) {
        let mut start = span.start;
        for part in series.chunk_by(is_continuous) {
            if part.len() > 1 {
                parts.add_series(start..start + part.len())?;
            }
            start += part.len();
        }
    }
    beats.spans = parts.spans;
    let note =
        format!("Gaps of more than {} s are left out, as real outages: {gaps}.", gap.as_secs());
    Ok((gaps > 0).then_some(note))
}

/// Gives a timeout to each heartbeat for which no node has measured one.
fn estimate_timeouts(series: &mut [Beat]) {
    let mut estimator = RoundTripEstimator::default();
    for beat in series {
        let estimate = estimator.timeout_after(beat.round_trip.value()).as_micros() as i64;
        beat.timeout = Micros::new(beat.timeout.value().or(Some(estimate)));
    }
}

fn arrivals(series: &[Beat]) -> impl Iterator<Item = Arrival> {
    let first = series[0];
    let time = |since_first: i64| Time(ORIGIN.saturating_add(since_first).max(0) as u64);
    series.chunks(BLOCK).flat_map(move |block| {
        let fastest = block.iter().map(|beat| beat.arrived - beat.sent).min().unwrap_or(0);
        let distance = block.iter().filter_map(|beat| beat.round_trip.value()).min().unwrap_or(0);
        block.iter().map(move |beat| Arrival {
            sequence: beat.sequence,
            sent: time(beat.sent - first.sent),
            left: time(beat.sent + fastest - distance / 2 - first.arrived),
            arrived: time(beat.arrived - first.arrived),
            timeout: micros(beat.timeout.value().unwrap_or(0)),
        })
    })
}

/// The estimate of QUIC (RFC 9002, section 5.3). As in a node, the variation begins at zero.
#[derive(Default)]
struct RoundTripEstimator(Option<LinkMeasurement>);

impl RoundTripEstimator {
    fn timeout_after(&mut self, sample: Option<i64>) -> Duration {
        if let Some(sample) = sample.map(micros) {
            let link = self.0.get_or_insert(LinkMeasurement::of_round_trip(sample));
            link.variation = (3 * link.variation + link.round_trip.abs_diff(sample)) / 4;
            link.round_trip = (7 * link.round_trip + sample) / 8;
        }
        self.0.map_or(Duration::ZERO, |link| link.timeout())
    }
}

/// The interval that the sender has intended. Timers fire late, so a measured 51 ms means 50 ms.
fn check_interval(measured: Duration, stated: Option<Duration>) -> Result<Duration, TraceError> {
    let ratio = |intended: Duration| measured.div_duration_f64(intended);
    let millis = measured.as_secs_f64() * 1000.0;
    let usual = [1, 10, 100, 1000, 10_000].into_iter().flat_map(|unit| [unit, 2 * unit, 5 * unit]);
    let mut usual = usual.map(Duration::from_millis).chain([*INTERVALS.end()]);
    let usual = usual.find(|interval| (0.98..1.15).contains(&ratio(*interval)));
    let interval = stated.or(usual).unwrap_or(Duration::from_millis(millis.round() as u64));
    let what = if !INTERVALS.contains(&interval) {
        "but the interval must be from 1 ms to 60 s: check the units, and that the times \
         are fine enough"
    } else if stated.is_some() && !(0.8..1.25).contains(&ratio(interval)) {
        "which contradicts --interval: leave it out"
    } else {
        return Ok(interval);
    };
    Err(TraceError::of_file(format!("its heartbeats were sent {millis:.3} ms apart, {what}")))
}

fn micros(value: i64) -> Duration {
    Duration::from_micros(value.max(0) as u64)
}
