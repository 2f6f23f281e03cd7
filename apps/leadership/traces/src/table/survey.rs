//! What only all rows together show: the links, the order of dates, and how losses are written.

use std::collections::BTreeMap;

use super::columns::Columns;
use super::records::Cells;
use super::row;
use super::status::StatusColumn;
use crate::dates::{DateOrder, Moment};
use crate::limits;

const ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];

pub(super) struct RowSurvey {
    /// By the keys of their rows.
    pub(super) links: BTreeMap<String, LinkSurvey>,
    pub(super) statuses: Vec<StatusColumn>,
    /// The dates, as each of [`ORDERS`] reads them.
    dates: [Dates; 2],
    key: String,
}

/// The rows of one link.
#[derive(Default)]
pub(super) struct LinkSurvey {
    /// Links are numbered as they appear.
    pub(super) number: usize,
    pub(super) rows: usize,
    pub(super) zeros: usize,
    /// The number of round trips above 0, and of those that follow another one.
    pub(super) timed: usize,
    adjacent: usize,
    was_timed: bool,
    least: Option<i64>,
    /// The largest power of ten, up to 1 ms, that divides all round trips.
    resolution: Option<i64>,
    /// The longest round trip, and the number of its rows.
    longest: (i64, usize),
}

#[derive(Clone, Copy, Default)]
struct Dates {
    invalid: usize,
    range: Option<(i64, i64)>,
}

impl RowSurvey {
    pub(super) fn new(columns: &Columns) -> Self {
        let statuses = columns
            .statuses
            .iter()
            .map(|(place, meaning)| StatusColumn::new(*place, *meaning))
            .collect();
        RowSurvey {
            links: BTreeMap::new(),
            statuses,
            dates: Default::default(),
            key: String::new(),
        }
    }

    pub(super) fn add(&mut self, columns: &Columns, record: &Cells<'_>) -> Result<(), String> {
        // The next pass reports a value that is not understood.
        let column = if columns.are_echoes() { columns.round_trip } else { None };
        let round_trip = column.and_then(|column| row::duration(record, column).ok()?);
        for status in &mut self.statuses {
            status.add(record.line, record.cell(status.place), round_trip);
        }
        if columns.needs_order
            && let Some(text) = columns.sent_text(record)
        {
            for (dates, order) in self.dates.iter_mut().zip(ORDERS) {
                dates.add(Moment::parse(&text, order));
            }
        }
        columns.write_key(record, &mut self.key);
        match self.links.get_mut(&self.key) {
            Some(link) => link.add(round_trip),
            None => {
                limits::check_link(&self.key, self.links.len())?;
                let mut link = LinkSurvey { number: self.links.len(), ..LinkSurvey::default() };
                link.add(round_trip);
                self.links.insert(self.key.clone(), link);
            }
        }
        Ok(())
    }

    /// The order in which all dates exist and lie closest together. The wrong one turns a midnight
    /// into a month. Within one day, both give the same trace.
    pub(super) fn order(&self) -> DateOrder {
        let [day_first, month_first] =
            self.dates.map(|dates| (dates.invalid, dates.range.map(|(first, last)| last - first)));
        if month_first < day_first { DateOrder::MonthFirst } else { DateOrder::DayFirst }
    }
}

impl LinkSurvey {
    /// Whether a round trip of 0 marks a loss: the link is usually too slow for it to be rounded.
    pub(super) fn is_zero_lost(&self) -> bool {
        self.least > self.resolution.map(|resolution| 2 * resolution)
            && (self.zeros < self.timed || 2 * self.adjacent > self.timed)
    }

    /// A long round trip that recurs exactly, as the timeout of a monitor would.
    pub(super) fn recurring_maximum(&self) -> Option<i64> {
        let (time, count) = self.longest;
        (time >= 500_000 && count > 1 && self.least < Some(time / 2)).then_some(time)
    }

    fn add(&mut self, round_trip: Option<i64>) {
        self.rows += 1;
        self.zeros += usize::from(round_trip == Some(0));
        let was_timed = std::mem::replace(&mut self.was_timed, round_trip > Some(0));
        let Some(time) = round_trip.filter(|time| *time > 0) else { return };
        self.timed += 1;
        self.adjacent += usize::from(was_timed);
        self.least = Some(self.least.map_or(time, |least| least.min(time)));
        let steps = [1000, 100, 10, 1].into_iter();
        let mut steps =
            steps.filter(|step| self.resolution.is_none_or(|resolution| *step <= resolution));
        self.resolution = steps.find(|step| time % step == 0);
        if time > self.longest.0 {
            self.longest = (time, 0);
        }
        self.longest.1 += usize::from(time == self.longest.0);
    }
}

impl Dates {
    fn add(&mut self, moment: Option<Moment>) {
        let Some(Moment::SinceEpoch(time)) = moment else {
            self.invalid += 1;
            return;
        };
        let (first, last) = self.range.unwrap_or((time, time));
        self.range = Some((first.min(time), last.max(time)));
    }
}
