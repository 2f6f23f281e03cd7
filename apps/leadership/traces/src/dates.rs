//! Dates and times of day, in the forms of RFC 3339 and of the common locales.

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::Date;

use crate::fields::{self, TIME_MAX, split_digits};

pub(crate) const MINUTE: i64 = 60_000_000;
const DAY: i64 = 24 * 60 * MINUTE;

/// The years 2000 to 2099, and the day 1970-01-01, as a spreadsheet counts days.
const SERIAL_DATES: Range<f64> = 36_526.0..73_051.0;
const SERIAL_EPOCH: f64 = 25_569.0;

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];

/// The meaning of a date such as `01/03/2026`.
#[derive(Clone, Copy, Default)]
pub(crate) enum DateOrder {
    #[default]
    DayFirst,
    MonthFirst,
}

/// A time in microseconds.
#[derive(Clone, Copy)]
pub(crate) enum Moment {
    SinceEpoch(i64),
    SinceMidnight(i64),
}

impl Moment {
    /// Reads a Unix time, a date with a time of day, or a time of day alone.
    pub(crate) fn parse(text: &str, order: DateOrder) -> Option<Moment> {
        if let Some(number) = fields::number(text) {
            return fields::unix_time(number)
                .or_else(|| serial_date(text))
                .or_else(|| without_colons(text))
                .map(Moment::SinceEpoch);
        }
        let standard = text.parse().or_else(|_| format!("{text}Z").parse::<Timestamp>());
        let micros = match standard {
            Ok(timestamp) => timestamp.as_microsecond(),
            Err(_) if !text.contains(':') => without_colons(text)?,
            Err(_) => {
                let clock = TimeOfDay::find(text)?;
                let (year, offset) = year_and_offset(clock.after)?;
                if !fields::has_digit(clock.before) {
                    return Some(Moment::SinceMidnight(clock.micros - offset));
                }
                midnight(&format!("{} {year}", clock.before), order)? + clock.micros - offset
            }
        };
        (0..TIME_MAX as i64).contains(&micros).then_some(Moment::SinceEpoch(micros))
    }
}

/// Places times of day on consecutive days.
#[derive(Default)]
pub(crate) struct Calendar {
    last: Option<i64>,
}

impl Calendar {
    /// A time of day gets the day that brings it nearest to the previous time.
    pub(crate) fn place(&mut self, moment: Moment) -> i64 {
        let micros = match (moment, self.last) {
            (Moment::SinceEpoch(micros), _) | (Moment::SinceMidnight(micros), None) => micros,
            (Moment::SinceMidnight(micros), Some(last)) => {
                last + (micros - last + DAY / 2).rem_euclid(DAY) - DAY / 2
            }
        };
        self.last = Some(micros);
        micros
    }
}

/// A time of day within a text.
pub(crate) struct TimeOfDay<'a> {
    pub(crate) before: &'a str,
    pub(crate) micros: i64,
    pub(crate) has_seconds: bool,
    pub(crate) has_fraction: bool,
    pub(crate) after: &'a str,
}

impl<'a> TimeOfDay<'a> {
    /// The time around the first colon of a text. A part of an IPv6 address is none.
    pub(crate) fn find(text: &'a str) -> Option<Self> {
        let (left, right) = text.split_once(':')?;
        let before = left.trim_end_matches(|character: char| character.is_ascii_digit());
        let hour = &left[before.len()..];
        let (minute, rest) = split_digits(right);
        let (second, rest) = match rest.strip_prefix(':').map(split_digits) {
            Some((second, rest)) if !second.is_empty() => (Some(second), rest),
            _ => (None, rest),
        };
        let (fraction, rest) = match rest.strip_prefix(['.', ',']).map(split_digits) {
            Some((digits, rest)) if second.is_some() && !rest.starts_with(" bytes") => {
                (digits, rest)
            }
            _ => ("", rest),
        };
        let is_address = before
            .ends_with(|character: char| character.is_ascii_hexdigit() || character == '.')
            || rest
                .strip_prefix(':')
                .is_some_and(|tail| tail.starts_with(|character: char| character != ' '));
        if is_address || hour.len() > 2 || minute.len() != 2 || second.unwrap_or("00").len() != 2 {
            return None;
        }
        let below = |text: &str, end: i64| text.parse::<i64>().ok().filter(|number| *number < end);
        let (is_afternoon, after) = half_of_day(before, rest);
        let hour = below(hour, 24)?;
        let hour = is_afternoon
            .map_or(hour, |is_afternoon| hour % 12 + 12 * i64::from(is_afternoon || hour > 12));
        let digits = fraction.bytes().chain([b'0'; 6]).take(6);
        let micros = (60 * hour + below(minute, 60)?) * MINUTE
            + below(second.unwrap_or("0"), 61)? * 1_000_000
            + digits.fold(0, |number, digit| 10 * number + i64::from(digit - b'0'));
        Some(TimeOfDay {
            before,
            micros,
            has_seconds: second.is_some(),
            has_fraction: !fraction.is_empty(),
            after,
        })
    }
}

/// The start of the day that a text names, in microseconds since the epoch.
pub(crate) fn midnight(text: &str, order: DateOrder) -> Option<i64> {
    let numbers = text
        .split(|character: char| !character.is_ascii_digit())
        .filter(|digits| !digits.is_empty());
    let numbers: Vec<i16> =
        numbers.take(4).map(|digits| digits.parse().ok()).collect::<Option<_>>()?;
    let named = || {
        let number = |word: &str| MONTHS.iter().position(|month| fields::is_among(word, &[month]));
        let mut words = text.rsplit(|character: char| !character.is_alphabetic());
        words.find_map(|word| number(word.get(..3)?)).map(|place| place as i16 + 1)
    };
    let (year, month, day) = match (numbers.as_slice(), order) {
        (&[year @ 100..=9999, month, day], _)
        | (&[day, month, year], DateOrder::DayFirst)
        | (&[month, day, year], DateOrder::MonthFirst) => (year, month, day),
        (&[year @ 100..=9999, day] | &[day, year], _) => (year, named()?, day),
        // Only a leap year has every day.
        (&[day], _) => (2000, named()?, day),
        _ => return None,
    };
    let year = if year < 100 { 2000 + year } else { year };
    let date = Date::new(year, month.try_into().ok()?, day.try_into().ok()?).ok()?;
    Some(date.duration_since(Date::constant(1970, 1, 1)).as_secs() * 1_000_000)
}

/// Reads a date as a spreadsheet stores it, such as `46146.395833`: in days since 1899-12-30.
pub(crate) fn serial_date(text: &str) -> Option<i64> {
    let days = fields::number(text).filter(|days| SERIAL_DATES.contains(days))?;
    let micros = (days - SERIAL_EPOCH) * DAY as f64;
    // The digits are rounded, so take the roundest time that they allow.
    let decimals = text.split_once(['.', ',']).map_or(0, |(_, digits)| digits.len().min(10));
    let error_max = 0.51 * DAY as f64 / 10f64.powi(decimals as i32);
    let rounded = [1e6, 1e5, 1e4, 1e3].map(|step| (micros / step).round() * step);
    let time = rounded.into_iter().find(|time| (time - micros).abs() <= error_max);
    Some(time.unwrap_or(micros) as i64)
}

/// Reads a time such as `20260504093000` or `2026-05-04_09-30-00`.
fn without_colons(text: &str) -> Option<i64> {
    let digits = text.replace(['-', '_', '.', ' ', 'T'], "");
    if digits.len() != 14 {
        return None;
    }
    let (date, time) = digits.split_at_checked(8)?;
    let timestamp: Timestamp = format!("{date}T{time}Z").parse().ok()?;
    date.starts_with("20").then(|| timestamp.as_microsecond())
}

/// Whether a clock of 12 hours shows the afternoon, and the text after that mark.
fn half_of_day<'a>(before: &str, after: &'a str) -> (Option<bool>, &'a str) {
    let rest = after.trim_start();
    for (mark, is_afternoon) in [("am", false), ("a.m.", false), ("pm", true), ("p.m.", true)] {
        if let Some((start, rest)) = rest.split_at_checked(mark.len())
            && start.eq_ignore_ascii_case(mark)
            && !rest.starts_with(char::is_alphanumeric)
        {
            return (Some(is_afternoon), rest);
        }
    }
    let has = |marks: [&str; 3]| marks.iter().any(|mark| before.contains(mark));
    let is_morning = has(["上午", "午前", "오전"]);
    let is_afternoon = has(["下午", "午後", "오후"]);
    ((is_morning || is_afternoon).then_some(is_afternoon), after)
}

/// Reads the text after a time of day, such as `UTC 2026` or `+01:00`. The name of a zone has no
/// effect, because only differences of times matter.
fn year_and_offset(text: &str) -> Option<(&str, i64)> {
    let mut year = "";
    let mut offset = 0;
    for word in text.split_whitespace().filter(|word| fields::has_digit(word)) {
        let word = word.trim_start_matches(char::is_alphabetic);
        let Some(digits) = word.strip_prefix(['+', '-']) else {
            year = (word.len() == 4).then_some(word)?;
            continue;
        };
        let number = i64::from(digits.replace(':', "").parse::<u16>().ok()?);
        let minutes = if digits.len() > 2 { number / 100 * 60 + number % 100 } else { number * 60 };
        offset = if word.starts_with('-') { -minutes } else { minutes } * MINUTE;
    }
    Some((year, offset))
}
