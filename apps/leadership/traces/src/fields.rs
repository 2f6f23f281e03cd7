//! The numbers in a trace. Their limits keep all later sums within 64 bits.

use crate::error::quote;

/// Microseconds in each unit.
pub(crate) const MILLISECOND: f64 = 1e3;
pub(crate) const SECOND: f64 = 1e6;

/// The latest time, in microseconds: the year 2286 as a Unix time.
pub(crate) const TIME_MAX: f64 = 1e16;

/// The longest round trip, in microseconds: an hour.
const ROUND_TRIP_MAX: i64 = 3_600_000_000;

const SEQUENCE_MAX: u64 = 100_000_000_000;

/// A time in this unit, as microseconds. The decimal mark is a point or a comma.
pub(crate) fn time(text: &str, unit: f64) -> Result<i64, String> {
    let micros = number(text).map(|number| (number * unit).round());
    match micros {
        Some(micros) if (0.0..TIME_MAX).contains(&micros) => Ok(micros as i64),
        Some(_) => Err(format!("the time {} is negative or too large", quote(text))),
        None => Err(format!("{} is not a number", quote(text))),
    }
}

/// The same for a round trip.
pub(crate) fn round_trip(text: &str, unit: f64) -> Result<i64, String> {
    match time(text, unit)? {
        micros @ ..=ROUND_TRIP_MAX => Ok(micros),
        _ => Err(format!("the round trip {} is longer than an hour", quote(text))),
    }
}

/// A Unix time since 2001, in any unit from seconds to nanoseconds, as microseconds.
pub(crate) fn unix_time(number: f64) -> Option<i64> {
    let times = [SECOND, MILLISECOND, 1.0, 1e-3].map(|unit| (number * unit).round());
    times.into_iter().find(|micros| (1e15..TIME_MAX).contains(micros)).map(|micros| micros as i64)
}

/// The microseconds in a unit with this name, in any case.
pub(crate) fn unit(name: &str) -> Option<f64> {
    let units: [(&[&str], f64); 4] = [
        (&["ms", "msec", "msecs", "mseg", "millis", "millisecond", "milliseconds"], MILLISECOND),
        (&["s", "sec", "secs", "second", "seconds"], SECOND),
        (&["us", "µs", "μs", "usec", "micros", "microseconds"], 1.0),
        (&["ns", "nsec", "nanos", "nanoseconds"], 1e-3),
    ];
    let unit = units.into_iter().find(|(names, _)| is_among(name, names)).map(|(_, unit)| unit);
    unit.or_else(|| ["мс", "мсек", "毫秒", "ミリ秒"].contains(&name).then_some(MILLISECOND))
}

/// Whether a text is one of these words, in any case.
pub(crate) fn is_among(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.eq_ignore_ascii_case(word))
}

pub(crate) fn has_digit(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_digit())
}

/// The digits at the start of a text, and its rest.
pub(crate) fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

pub(crate) fn sequence(text: &str) -> Result<u64, String> {
    // A table with empty cells can have whole numbers as floats.
    let sequence = text
        .strip_suffix(".0")
        .unwrap_or(text)
        .parse()
        .ok()
        .filter(|sequence| *sequence <= SEQUENCE_MAX);
    sequence.ok_or_else(|| format!("{} is not a sequence number", quote(text)))
}

/// Whether a text such as `1,200` can be a number with a separator of thousands.
pub(crate) fn may_have_thousands(text: &str, separator: char) -> bool {
    let Some((high, low)) = text.split_once(separator) else { return false };
    let are_digits = high.bytes().chain(low.bytes()).all(|byte| byte.is_ascii_digit());
    are_digits && (1..=3).contains(&high.len()) && !high.starts_with('0') && low.len() == 3
}

pub(crate) fn number(text: &str) -> Option<f64> {
    let parsed = text.parse().or_else(|_| text.replacen(',', ".", 1).parse::<f64>());
    parsed.ok().filter(|number| number.is_finite())
}
