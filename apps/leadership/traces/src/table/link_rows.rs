//! The rows of one link in a CSV file, and the numbers and times that they leave out.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use super::columns::Columns;
use crate::beat::{Beat, Beats};
use crate::dates::MINUTE;
use crate::error::TraceError;
use crate::median::median;
use crate::numbering::Numbering;

/// Local time steps back by this much between two rows when summer time ends.
const END_OF_SUMMER: RangeInclusive<i64> = 58 * MINUTE..=60 * MINUTE;

/// Divides the rows of links into series.
pub(super) struct LinkRows {
    has_sequence: bool,
    has_sent: bool,
    has_received: bool,
    interval: Option<Duration>,
    /// The heartbeats that the times imply, but that have no row.
    pub(super) missing: u64,
}

impl LinkRows {
    pub(super) fn new(columns: &Columns, interval: Option<Duration>) -> Self {
        let has_received = columns.received.is_some();
        let has_sent = columns.sent.is_some() || (has_received && columns.round_trip.is_some());
        let has_sequence = columns.sequence.is_some();
        LinkRows { has_sequence, has_sent, has_received, interval, missing: 0 }
    }

    /// Adds one series for each run of the sender.
    pub(super) fn add_series(
        &mut self,
        beats: &mut Beats,
        link: Range<usize>,
    ) -> Result<(), TraceError> {
        self.sort(&mut beats.all[link.clone()]);
        let mut start = link.start;
        while start < link.end {
            let rows = &mut beats.all[start..link.end];
            let length = self.number_first_run(rows);
            self.complete(&mut rows[..length])?;
            beats.add_series(start..start + length)?;
            start += length;
        }
        Ok(())
    }

    /// Sorts the rows by time, unless they follow one of their times with few exceptions.
    fn sort(&self, rows: &mut [Beat]) {
        let is_ascending = |time: fn(&Beat) -> i64| {
            rows.windows(2).filter(|pair| time(&pair[1]) < time(&pair[0])).count() <= rows.len() / 4
        };
        if self.has_received && is_ascending(|row| row.arrived) {
            return;
        }
        if self.has_sent && !is_ascending(|row| row.sent) {
            rows.sort_unstable_by_key(|row| (row.sent, row.sequence));
        } else if !self.has_sent && self.has_received {
            rows.sort_unstable_by_key(|row| (row.arrived, row.sequence));
        }
    }

    /// Removes the wraps from the numbers of the first run. Returns its length.
    fn number_first_run(&self, rows: &mut [Beat]) -> usize {
        let mut numbering = Numbering::default();
        let mut last = None::<Beat>;
        for (place, row) in rows.iter_mut().enumerate() {
            if last.is_some_and(|last| END_OF_SUMMER.contains(&(last.sent - row.sent))) {
                return place;
            }
            if self.has_sequence {
                // A late heartbeat has a lower number too, but it was sent earlier.
                let contradicts = |last: Beat| {
                    numbering.nearest(row.sequence) < last.sequence && row.sent > last.sent
                };
                if numbering.ends_before(row.sequence) || last.is_some_and(contradicts) {
                    return place;
                }
                row.sequence = numbering.extend(row.sequence);
            }
            last = Some(*row);
        }
        rows.len()
    }

    /// Derives the times from the numbers, or the numbers from the times.
    fn complete(&mut self, rows: &mut [Beat]) -> Result<(), TraceError> {
        if self.has_sent {
            return if self.has_sequence { Ok(()) } else { self.number_by_time(rows) };
        }
        let stated = self.interval.map(|interval| interval.as_micros() as f64);
        let of_arrivals = if self.has_received { arrival_step(rows) } else { None };
        let step = of_arrivals.or(stated).ok_or_else(|| {
            TraceError::of_file("it has no times: add a column sent_ms, or use --interval")
        })?;
        for row in rows {
            row.sent = (row.sequence as f64 * step).min(1e18) as i64;
            if !self.has_received {
                row.arrived += row.sent;
            }
        }
        Ok(())
    }

    /// Numbers rows by their times of sending, because the file may lack the rows of lost ones.
    fn number_by_time(&mut self, rows: &mut [Beat]) -> Result<(), TraceError> {
        rows.sort_unstable_by_key(|row| (row.sent, row.sequence));
        let steps =
            rows.windows(2).map(|pair| pair[1].sent - pair[0].sent).filter(|step| *step > 0);
        if rows.len() - steps.clone().count() > 1 + rows.len() / 4 {
            return Err(TraceError::of_file(
                "many rows have the same time: write finer times, or leave them out and use \
                 --interval",
            ));
        }
        let step = median(steps).unwrap_or(1);
        let places = rows[0].sequence.abs_diff(rows[rows.len() - 1].sequence);
        // A monitor that writes rows for its losses has sent nothing between two rows: it has
        // waited for a reply, or its loop has drifted.
        let has_all_rows = places >= rows.len() as u64
            && (rows.is_sorted_by_key(|row| row.sequence)
                || rows.iter().rev().is_sorted_by_key(|row| row.sequence));
        let mut sequence = 0;
        let mut last = rows[0];
        for row in rows {
            if has_all_rows {
                sequence += row.sequence.abs_diff(last.sequence);
            } else if row.sent > last.sent {
                sequence += ((row.sent - last.sent + step / 2) / step).max(1) as u64;
            }
            last = *row;
            row.sequence = sequence;
        }
        self.missing = self.missing.saturating_add(sequence.saturating_sub(places));
        Ok(())
    }
}

/// The mean time between two heartbeats, from their arrivals.
fn arrival_step(rows: &[Beat]) -> Option<f64> {
    let first = rows.first()?;
    let last = rows.last()?;
    let time = (last.arrived - first.arrived).max(0);
    Some(time as f64 / last.sequence.abs_diff(first.sequence).max(1) as f64)
}
