//! The replies, divided into the runs of the program.

use std::time::Duration;

use super::line::STEPS;
use super::stamp::Stamp;
use crate::beat::{Beat, Beats, Micros};
use crate::error::TraceError;
use crate::numbering::Numbering;
use crate::packed::PackedTrace;

/// The interval of `ping` without `-i`.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);

/// Stamps in whole seconds show the interval once they cover this many microseconds.
const PACE_MIN: i64 = 10_000_000;

pub(super) struct Runs {
    interval: Option<Duration>,
    beats: Beats,
    open: Run,
    /// The requests before the first and after the last reply of their runs.
    left_out: u64,
    lacks_stamps: bool,
    lacks_interval: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Echo {
    pub(super) sequence: u64,
    pub(super) round_trip: i64,
    pub(super) stamp: Option<Stamp>,
    pub(super) is_duplicate: bool,
}

#[derive(Clone, Copy, Default)]
struct Run {
    /// The place of its first reply among all replies.
    start: usize,
    numbering: Numbering,
    /// The last reply, with its number without wraps.
    last: Option<Echo>,
    /// The number of replies that directly follow their predecessors, and the time that they took.
    steps: i64,
    elapsed: i64,
}

impl Runs {
    /// Reserves the memory for `capacity` replies.
    pub(super) fn new(capacity: usize, interval: Option<Duration>) -> Self {
        Runs {
            interval,
            beats: Beats { all: Vec::with_capacity(capacity), spans: Vec::new() },
            open: Run::default(),
            left_out: 0,
            lacks_stamps: false,
            lacks_interval: false,
        }
    }

    /// Whether the current run has passed this number.
    pub(super) fn has_passed(&self, sequence: u64) -> bool {
        let run = &self.open;
        run.last.is_some_and(|last| run.numbering.nearest(sequence) <= last.sequence)
    }

    pub(super) fn add(&mut self, echo: Echo, line: usize) -> Result<(), TraceError> {
        if self.open.ends_before(&echo).map_err(|what| TraceError::at(line, what))? {
            self.end(None, None)?;
        }
        let run = &mut self.open;
        let echo = Echo { sequence: run.numbering.extend(echo.sequence), ..echo };
        if let Some(last) = run.last.replace(echo).filter(|last| last.sequence + 1 == echo.sequence)
            && let Some((from, to)) = last.stamp.zip(echo.stamp)
            && STEPS.contains(&(to.micros - from.micros))
        {
            run.steps += 1;
            run.elapsed += to.micros - from.micros;
        }
        let arrived = echo.arrival().unwrap_or(0);
        self.beats.all.push(Beat {
            sequence: echo.sequence,
            sent: arrived - echo.round_trip,
            arrived,
            round_trip: Micros::new(Some(echo.round_trip)),
            timeout: Micros::new(None),
        });
        Ok(())
    }

    /// Follows the numbers through an outage, in which they can wrap.
    pub(super) fn add_failure(&mut self, sequence: u64) {
        let numbering = &mut self.open.numbering;
        if !numbering.ends_before(sequence) {
            numbering.extend(sequence);
        }
    }

    /// Ends a run, with the number of its requests and the time between them if they are known.
    pub(super) fn end(
        &mut self,
        requests: Option<u64>,
        step: Option<i64>,
    ) -> Result<(), TraceError> {
        let end = self.beats.all.len();
        let run = std::mem::replace(&mut self.open, Run { start: end, ..Run::default() });
        let beats = &mut self.beats.all[run.start..];
        let numbers = || beats.iter().map(|beat| beat.sequence);
        let span = numbers().max().zip(numbers().min()).map_or(0, |(last, first)| last - first + 1);
        self.left_out += requests.unwrap_or(0).saturating_sub(span);
        if run.last.is_some_and(|last| last.arrival().is_none()) {
            let pace = (run.elapsed >= PACE_MIN).then(|| run.elapsed / run.steps);
            let step = step.or(pace).or(self.interval.map(|interval| interval.as_micros() as i64));
            self.lacks_stamps = true;
            self.lacks_interval |= step.is_none();
            for beat in beats {
                let round_trip = beat.arrived - beat.sent;
                beat.sent =
                    beat.sequence as i64 * step.unwrap_or(DEFAULT_INTERVAL.as_micros() as i64);
                beat.arrived = beat.sent + round_trip;
            }
        }
        self.beats.add_series(run.start..end)
    }

    pub(super) fn into_trace(mut self, mut notes: Vec<String>) -> Result<PackedTrace, TraceError> {
        self.end(None, None)?;
        if self.beats.spans.is_empty() {
            return Err(TraceError::of_file(
                "it has no line with a reply: check that the host answers, and leave out -q and -f",
            ));
        }
        if self.left_out > 0 {
            notes.push(format!(
                "Requests before the first or after the last reply do not count: {}.",
                self.left_out
            ));
        }
        if self.lacks_stamps {
            notes.push("Without -D, all requests count as sent on time.".to_owned());
        }
        if self.lacks_interval {
            let note = "The file does not state its interval, so it is taken as 1 s. If ping ran \
                        with another one, give that value to --interval.";
            notes.push(note.to_owned());
        }
        let mut trace = PackedTrace::of(self.beats, self.interval, notes)?;
        trace.is_echo = true;
        Ok(trace)
    }
}

impl Echo {
    fn arrival(&self) -> Option<i64> {
        self.stamp.filter(|stamp| stamp.is_exact).map(|stamp| stamp.micros)
    }
}

impl Run {
    /// Whether a reply belongs to another process, or the clock was set back before it.
    fn ends_before(&self, echo: &Echo) -> Result<bool, &'static str> {
        let Some(last) = self.last else { return Ok(false) };
        if !echo.is_duplicate && self.numbering.ends_before(echo.sequence) {
            return Ok(true);
        }
        if last.arrival().is_some() != echo.arrival().is_some() {
            return Err("some replies of this run have the time of -D, and others do not");
        }
        Ok(echo.arrival() < last.arrival() && echo.sequence > last.sequence % (1 << 16))
    }
}
