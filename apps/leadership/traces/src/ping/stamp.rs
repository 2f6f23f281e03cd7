//! The time at the start of a line: from `-D`, `--apple-time`, `ts`, `date` or a script.

use crate::dates::{Calendar, Moment, TimeOfDay};
use crate::fields::{self, SECOND, split_digits};

#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) micros: i64,
    /// Whether it can be the time of an arrival. Whole seconds show only the pace of the requests.
    pub(super) is_exact: bool,
}

/// The time of a line, and its remaining text.
pub(super) fn split<'a>(line: &'a str, calendar: &mut Calendar) -> (Option<Stamp>, &'a str) {
    // A terminal echoes Ctrl-C and Ctrl-\, and `-a` rings the bell.
    let trim = |text: &'a str| {
        text.trim_matches(|character: char| character.is_whitespace() || character == '\x07')
    };
    let line = trim(trim(line).trim_start_matches("^C").trim_start_matches("^\\"));
    let (added, line) = match of_script(line) {
        Some((moment, is_exact, rest)) => {
            (Some(Stamp { micros: calendar.place(moment), is_exact }), trim(skip_tag(rest)))
        }
        None => (None, line),
    };
    let own = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    match own.and_then(|(stamp, rest)| Some((fields::time(stamp, SECOND).ok()?, rest))) {
        Some((micros, rest)) => (Some(Stamp { micros, is_exact: true }), trim(rest)),
        None => (added, line),
    }
}

/// A time that another program has added, whether it is exact, and the rest of the line. A date is
/// skipped, so its language does not matter.
fn of_script(line: &str) -> Option<(Moment, bool, &str)> {
    let number = line.split([' ', '\t', ':', ';']).next()?;
    if split_digits(number).0.len() >= 10 {
        let micros = fields::unix_time(fields::number(number)?)?;
        let rest = skip_separator(&line[number.len()..]);
        return Some((Moment::SinceEpoch(micros), number.len() > 10, rest));
    }
    let clock = TimeOfDay::find(line).filter(|clock| clock.has_seconds)?;
    let has_year = clock.before.split(|character: char| !character.is_ascii_digit()).any(is_year);
    // A year follows the time only in the form of `date`: weekday, month and day precede it.
    let expects_year = !has_year && clock.before.split_whitespace().count() >= 3;
    let rest = skip_zone(clock.after);
    let rest = skip_separator(match split_digits(rest.trim_start()) {
        (year, rest) if expects_year && is_year(year) => rest,
        _ => rest,
    });
    // A whole date can spell out its names. The words before a final time can be a message.
    let letters_max = if has_year && !rest.is_empty() { 14 } else { 5 };
    let is_of_date = |word: &str| {
        !word.contains(['=', '<', '#'])
            && (fields::has_digit(word) || word.chars().count() <= letters_max)
    };
    let is_date = clock.before.split_whitespace().all(is_of_date);
    is_date.then_some((Moment::SinceMidnight(clock.micros), clock.has_fraction, rest))
}

fn is_year(digits: &str) -> bool {
    digits.len() == 4 && digits.starts_with("20")
}

/// Skips the host and the process in a line of the system log, such as `gate ping[812]:`.
fn skip_tag(text: &str) -> &str {
    let Some((_, process)) = text.split_once('[') else { return text };
    split_digits(process).1.strip_prefix("]:").unwrap_or(text)
}

/// Skips texts such as `Z`, `+01:00` and ` CET`.
fn skip_zone(text: &str) -> &str {
    let text = text.strip_prefix('Z').unwrap_or(text);
    let start = text.trim_start();
    let rest = start.trim_start_matches(|character: char| character.is_ascii_uppercase());
    let name = &start[..start.len() - rest.len()];
    let offset = start.strip_prefix(['+', '-']).filter(|offset| split_digits(offset).0.len() >= 2);
    match offset {
        Some(offset) => offset
            .trim_start_matches(|character: char| character.is_ascii_digit() || character == ':'),
        None if ["UTC", "MSK", "WIB", "WITA"].contains(&name)
            || (name.len() >= 3 && name.ends_with('T')) =>
        {
            rest
        }
        None => text,
    }
}

fn skip_separator(text: &str) -> &str {
    let text = text.trim_start_matches([']', ')', ':', ',', ';', '|', '>', ' ', '\t']);
    text.strip_prefix('-').filter(|rest| !rest.starts_with('-')).unwrap_or(text)
}
