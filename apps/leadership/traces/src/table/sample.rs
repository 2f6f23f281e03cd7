//! The form of the values in a column, from the first rows. It helps where the title does not.

use crate::dates::{self, DateOrder, Moment};
use crate::fields;

/// The number of rows in a sample.
pub(super) const ROWS: usize = 10_000;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// A date with a time of day.
    DateTime,
    Date,
    Clock,
    UnixTime,
    Number,
    /// A number with a unit, such as `12 ms`.
    Duration,
    #[default]
    Other,
}

#[derive(Clone, Default)]
pub(super) struct Sample {
    /// The form of the first value with a digit.
    pub(super) form: Form,
    /// The start of that value.
    first: Option<String>,
    pub(super) varies: bool,
    last: Option<f64>,
    rises: usize,
    falls: usize,
}

impl Sample {
    pub(super) fn add(&mut self, cell: &str) {
        if !fields::has_digit(cell) {
            return;
        }
        let start: String = cell.chars().take(64).collect();
        match &self.first {
            Some(first) => self.varies |= *first != start,
            None => {
                self.form = Form::of(cell);
                self.first = Some(start);
            }
        }
        let Some(number) = fields::number(cell) else { return };
        if let Some(last) = self.last.replace(number) {
            self.rises += usize::from(number > last);
            self.falls += usize::from(number < last);
        }
    }

    /// Whether the numbers move in one direction with few exceptions, as a clock or a counter does.
    pub(super) fn is_monotonic(&self) -> bool {
        let fewer = self.rises.min(self.falls);
        let more = self.rises.max(self.falls);
        more >= 3 && fewer <= more / 20
    }

    /// Whether the values are dates of a spreadsheet. A counter would rise by a day in each row.
    pub(super) fn has_serial_dates(&self) -> bool {
        let first = self.first.as_deref().filter(|text| dates::serial_date(text).is_some());
        let days = first.and_then(fields::number).zip(self.last).map(|(first, last)| last - first);
        self.is_monotonic()
            && days.is_some_and(|days| days.abs() < (self.rises + self.falls) as f64 / 100.0)
    }

    /// Whether the values are words, or numbers that are no clock.
    pub(super) fn is_count_or_flag(&self) -> bool {
        self.first.is_none() || (self.form == Form::Number && !self.is_monotonic())
    }

    /// Whether the first date begins with its day or its month.
    pub(super) fn needs_order(&self) -> bool {
        let has_year_first = |text: &String| fields::split_digits(text).0.len() >= 4;
        matches!(self.form, Form::Date | Form::DateTime)
            && !self.first.as_ref().is_some_and(has_year_first)
    }
}

impl Form {
    pub(super) fn of(cell: &str) -> Form {
        let orders = [DateOrder::DayFirst, DateOrder::MonthFirst];
        let number = cell.trim_end_matches(char::is_alphabetic);
        if let Some(number) = fields::number(cell) {
            return if fields::unix_time(number).is_some() { Form::UnixTime } else { Form::Number };
        }
        if fields::unit(&cell[number.len()..]).is_some()
            && fields::number(number.trim_start_matches('<').trim()).is_some()
        {
            return Form::Duration;
        }
        match orders.into_iter().find_map(|order| Moment::parse(cell, order)) {
            Some(Moment::SinceEpoch(_)) => Form::DateTime,
            Some(Moment::SinceMidnight(_)) => Form::Clock,
            None if orders.into_iter().any(|order| dates::midnight(cell, order).is_some()) => {
                Form::Date
            }
            None => Form::Other,
        }
    }
}
