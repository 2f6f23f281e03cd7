//! Reads the values of a row.

use std::collections::BTreeSet;

use super::columns::{Column, Columns};
use super::records::Cells;
use super::status::{Fate, StatusColumn, fate_of};
use crate::beat::{Beat, Micros};
use crate::dates::{Calendar, DateOrder, Moment};
use crate::error::quote;
use crate::fields::{self, MILLISECOND, is_among};

/// These values, in any case, mean that a heartbeat did not arrive.
const LOST: [&str; 9] = ["", "-", "-1", "lost", "timeout", "na", "n/a", "nan", "null"];

/// These values mean the same in a column with an unknown title.
const FAILURES: [&str; 8] = [
    "lost",
    "timeout",
    "timedout",
    "timed out",
    "request timed out",
    "request timeout",
    "unreachable",
    "destination host unreachable",
];

pub(super) struct RowReader<'a> {
    columns: &'a Columns,
    statuses: &'a [StatusColumn],
    order: DateOrder,
    /// For the times of sending and of arrival.
    calendars: [Calendar; 2],
    /// The first of the unusual values that have counted as losses.
    losses: BTreeSet<String>,
    has_bounds: bool,
    /// The number of round trips such as `1.200`, and of those without a point.
    grouped: usize,
    without_point: usize,
}

impl<'a> RowReader<'a> {
    pub(super) fn new(
        columns: &'a Columns,
        statuses: &'a [StatusColumn],
        order: DateOrder,
    ) -> Self {
        let (calendars, losses) = Default::default();
        RowReader {
            columns,
            statuses,
            order,
            calendars,
            losses,
            has_bounds: false,
            grouped: 0,
            without_point: 0,
        }
    }

    /// `None` if the heartbeat of this row did not arrive. Without a column for the sequence number
    /// it gets `place`, and a time that the file does not imply is 0.
    pub(super) fn read(
        &mut self,
        record: &Cells<'_>,
        place: u64,
        is_zero_lost: bool,
    ) -> Result<Option<Beat>, String> {
        if self.is_lost(record, is_zero_lost)? {
            return Ok(None);
        }
        if self.columns.has_partial_loss(record) {
            return Err("this row sums up several pings: record one row for each ping".to_owned());
        }
        let Columns { sequence, sent, received, round_trip, timeout, .. } = *self.columns;
        let optional =
            |column: Option<Column>| column.map_or(Ok(None), |column| duration(record, column));
        self.has_bounds |=
            round_trip.is_some_and(|column| record.cell(column.place).starts_with('<'));
        match round_trip.map(|column| record.cell(column.place)).filter(|text| text.contains('.')) {
            Some(text) => self.grouped += usize::from(fields::may_have_thousands(text, '.')),
            None => self.without_point += 1,
        }
        let sequence =
            sequence.map_or(Ok(place), |column| fields::sequence(record.cell(column.place)))?;
        let sent = sent.zip(self.columns.sent_text(record));
        let sent = sent.map(|(column, text)| self.time(&text, column, 0)).transpose()?;
        let received =
            received.map(|column| self.time(record.cell(column.place), column, 1)).transpose()?;
        let round_trip = optional(round_trip)?;
        let sent = sent.or_else(|| Some(received? - round_trip?)).unwrap_or(0);
        Ok(Some(Beat {
            sequence,
            sent,
            arrived: received.unwrap_or(sent + round_trip.unwrap_or(0)),
            round_trip: Micros::new(round_trip),
            timeout: Micros::new(optional(timeout)?),
        }))
    }

    pub(super) fn notes(self) -> impl Iterator<Item = String> {
        let losses = Vec::from_iter(self.losses).join(", ");
        let losses =
            (!losses.is_empty()).then(|| format!("These values count as losses: {losses}."));
        let bounds = "A time such as <1 counts as half of that bound.";
        let points = "A point as in 1.200 counts as decimal. If it groups thousands, remove it.";
        let points = (1..self.without_point).contains(&self.grouped).then(|| points.to_owned());
        losses.into_iter().chain(self.has_bounds.then(|| bounds.to_owned())).chain(points)
    }

    fn is_lost(&mut self, record: &Cells<'_>, is_zero_lost: bool) -> Result<bool, String> {
        let columns = self.columns;
        let fate = self.statuses.iter().map(|status| status.fate(record.cell(status.place))).max();
        let arrival = if columns.are_echoes() { columns.round_trip } else { columns.received };
        let Some(arrival) = arrival else { return Ok(true) };
        let text = record.cell(arrival.place);
        if fate == Some(Fate::Lost) || is_among(text, &LOST) {
            return Ok(true);
        }
        let mut unused = columns.unused.iter().map(|place| record.cell(*place));
        let cause = match unused.find(|cell| is_among(cell.trim_end_matches('.'), &FAILURES)) {
            Some(cell) if fate != Some(Fate::Reply) => cell,
            _ if !columns.are_echoes() => return Ok(false),
            _ => match duration(record, arrival)? {
                None => text,
                Some(0) if is_zero_lost && fate != Some(Fate::Reply) => text,
                Some(_) => return Ok(false),
            },
        };
        if self.losses.len() < 5 {
            self.losses.insert(quote(cause));
        }
        Ok(true)
    }

    fn time(&mut self, text: &str, column: Column, calendar: usize) -> Result<i64, String> {
        if text.is_empty() {
            return Err("this row has no time: if it is a sum, begin it with Total".to_owned());
        }
        if let Some(unit) = column.unit {
            return fields::time(text, unit);
        }
        let moment = Moment::parse(text, self.order).ok_or_else(|| {
            format!(
                "{} is neither a Unix time nor a date with a time of day: for other times, name \
                 the column with its unit, such as sent_ms",
                quote(text)
            )
        })?;
        Ok(self.calendars[calendar].place(moment))
    }
}

/// A round trip or a timeout, such as `12`, `12 ms` or `<1`. `None` for -1, and for a message in
/// its place.
pub(super) fn duration(record: &Cells<'_>, column: Column) -> Result<Option<i64>, String> {
    let text = record.cell(column.place);
    let number = text.trim_end_matches(char::is_alphabetic);
    let own_unit = fields::unit(&text[number.len()..]);
    let number = if own_unit.is_some() { number.trim_end() } else { text };
    let bound = number.strip_prefix('<').map(str::trim_start);
    let number = bound.unwrap_or(number);
    let is_lost = match fields::number(number) {
        Some(number) => number == -1.0,
        None if fields::unit(text.trim_matches(['(', ')', '[', ']'])).is_some() => {
            return Err(format!("move the unit {} into the header, as in rtt_ms", quote(text)));
        }
        None => match fate_of(text) {
            Some(Fate::Lost) => true,
            Some(Fate::Reply) => false,
            Some(Fate::Open) | None => !text.contains(char::is_numeric),
        },
    };
    if is_lost {
        return Ok(None);
    }
    let micros = fields::round_trip(number, own_unit.or(column.unit).unwrap_or(MILLISECOND))?;
    Ok(Some(if bound.is_some() { micros / 2 } else { micros }))
}
