//! What a line of `ping` says. Its form decides, so that the language does not matter.

use std::ops::RangeInclusive;

use super::pair::{Pair, is_foreign};
use crate::error::quote;
use crate::fields::{self, MILLISECOND, split_digits};
use crate::trace::INTERVALS;

/// The plausible times between two requests, in microseconds.
pub(super) const STEPS: RangeInclusive<i64> = 0..=INTERVALS.end().as_micros() as i64 * 5 / 4;

pub(super) enum PingLine<'a> {
    /// The first line of a run on Unix.
    Header,
    Reply(PingReply<'a>),
    /// The sequence number of a request that has failed or is overdue.
    Failure(u64),
    /// The counts at the end of a run on Unix.
    Summary(PingSummary),
    /// A line that ends with a colon. On Windows it begins a run or its statistics.
    Caption,
    /// A line of the statistics on Windows, with its first number.
    Totals(Option<u64>),
    /// A line that ends with a full stop. On Windows it reports a failed request.
    Sentence,
    /// A line with numbers, a colon or columns: a warning, a route or the dump of a packet.
    Remark,
    Unknown,
    /// An empty line, a comment or a rule.
    Blank,
}

pub(super) struct PingReply<'a> {
    /// The text that names the sender.
    pub(super) source: &'a str,
    /// Windows prints none.
    pub(super) sequence: Option<u64>,
    pub(super) round_trip: i64,
    /// Whether the line has only an upper bound, as in `time<1ms`. The round trip is half of it.
    pub(super) is_bound: bool,
    pub(super) mark: Mark,
}

/// A warning after a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    None,
    Duplicate,
    /// The translation of either `(DUP!)` or `(BAD CHECKSUM!)`.
    Unknown,
}

#[derive(Clone, Copy)]
pub(super) struct PingSummary {
    pub(super) requests: u64,
    pub(super) replies: Option<u64>,
    /// The mean time between two requests, in microseconds.
    pub(super) step: Option<i64>,
}

impl<'a> PingLine<'a> {
    /// Reads a line without its stamp.
    pub(super) fn read(line: &'a str) -> Result<Self, String> {
        if line.is_empty() || line.starts_with('#') || line.starts_with("--") {
            return Ok(PingLine::Blank);
        }
        if is_header(line) {
            return Ok(PingLine::Header);
        }
        if line.contains('\0') {
            return Err("this line has zero bytes: the file is damaged, or mixes encodings".into());
        }
        let pairs = Pair::all(line);
        // Windows in Italian breaks the line after two counts.
        if (pairs.len() == 3 || (pairs.len() == 2 && line.ends_with(',')))
            && pairs.iter().all(Pair::is_total)
        {
            return Ok(PingLine::Totals(pairs[0].value.parse().ok()));
        }
        if let Some(message) = read_reply(line, &pairs)? {
            return Ok(message);
        }
        let timed_out = line.split_once(" icmp_seq ").map(|(_, rest)| split_digits(rest).0);
        let sequence = pairs.iter().find(|pair| pair.is_sequence()).map(|pair| pair.value);
        if let Some(sequence) = sequence.or(timed_out) {
            return Ok(PingLine::Failure(fields::sequence(sequence)?));
        }
        let summary = if pairs.is_empty() { PingSummary::read(line) } else { None };
        Ok(summary.map_or_else(|| read_prose(line), PingLine::Summary))
    }
}

/// Some translations of Linux lack the word `PING`, but all have two sizes as in `56(84)`.
fn is_header(line: &str) -> bool {
    let has_sizes = |(place, _): (usize, &str)| {
        let (size, rest) = split_digits(&line[place + 1..]);
        let follows_size = line[..place].ends_with(|character: char| character.is_ascii_digit());
        follows_size && !size.is_empty() && rest.starts_with(')')
    };
    // On Windows in French, `PING : ` begins a failure.
    (line.starts_with("PING ") && !line.starts_with("PING : "))
        || line.starts_with("PING6")
        || line.starts_with("PING(")
        || (!line.contains('=') && line.match_indices('(').any(has_sizes))
}

fn read_reply<'a>(line: &str, pairs: &[Pair<'a>]) -> Result<Option<PingLine<'a>>, String> {
    let named = pairs.iter().find(|pair| pair.is_sequence());
    let (size, rest) = split_digits(line);
    let begins_with_size = !size.is_empty() && !rest.starts_with(['.', ':']);
    let times = || pairs.iter().enumerate().filter(|(_, pair)| !pair.is_sequence());
    let with_unit = || times().filter_map(|(place, pair)| Some((place, pair.unit()?)));
    if with_unit().count() > 1 || pairs.iter().filter(|pair| pair.is_sequence()).count() > 1 {
        return Err("this line has several replies".to_owned());
    }
    // A node would drop a damaged heartbeat.
    if line.contains("(BAD CHECKSUM") && named.is_some() {
        return Ok(None);
    }
    if line.contains("MISCOMPARE") {
        return Ok(Some(PingLine::Sentence));
    }
    let foreign = || times().rfind(|(_, pair)| pair.has_foreign_unit());
    let Some((place, unit)) = with_unit().next().or_else(|| Some((foreign()?.0, MILLISECOND)))
    else {
        let is_reply = (pairs.len() > 1 && pairs.iter().any(Pair::is_hop_limit))
            || (begins_with_size
                && named.is_some_and(|pair| pairs.len() > 1 || pair.after.is_empty()));
        return if is_reply {
            Err("this reply has no time in ms: ping needs -s 16 or more".to_owned())
        } else {
            Ok(None)
        };
    };
    let first = &pairs[0];
    let time = &pairs[place];
    let sequence = match (named, place, pairs.len()) {
        (Some(pair), ..) => Some(pair),
        // Unix prints the number first, and the time last.
        (None, 2.., _) if !first.is_hop_limit() => Some(first),
        (None, 1, 2) if begins_with_size && !first.is_hop_limit() => Some(first),
        // Windows prints size, time and hop limit for IPv4, and at most size and time for IPv6.
        (None, 1, 2 | 3) if !first.is_hop_limit() => None,
        (None, 0, 1) if first.before.trim_end().ends_with([':', '：']) => None,
        _ => return Err(format!("{} has a time, but is no reply of ping", quote(line))),
    };
    let round_trip = fields::round_trip(time.value, unit)?;
    let mark = if line.contains("DUP!") {
        Mark::Duplicate
    } else if time.after.contains(['!', '！'])
        && !["(DIFFERENT ADDRESS", "(TOS="].iter().any(|remark| line.contains(remark))
    {
        Mark::Unknown
    } else {
        Mark::None
    };
    Ok(Some(PingLine::Reply(PingReply {
        source: split_digits(first.before).1,
        sequence: sequence.map(|pair| fields::sequence(pair.value)).transpose()?,
        round_trip: if time.is_bound { round_trip / 2 } else { round_trip },
        is_bound: time.is_bound,
        mark,
    })))
}

fn read_prose(line: &str) -> PingLine<'static> {
    let has_words =
        line.chars().any(|character| character.is_alphabetic() || is_foreign(character));
    // In Shift JIS and Big5, the full stop ends with a byte of ASCII.
    let has_full_stop = line.ends_with('.') || line.chars().rev().take(2).any(is_foreign);
    if line.chars().any(|character| character.is_ascii_control() && character != '\t') {
        PingLine::Unknown
    } else if line.ends_with([':', '：']) {
        PingLine::Caption
    } else if has_words && has_full_stop {
        PingLine::Sentence
    } else if fields::has_digit(line)
        || line.contains([':', '('])
        || line.contains("  ")
        || line == "NOP"
    {
        PingLine::Remark
    } else {
        PingLine::Unknown
    }
}

impl PingSummary {
    /// A summary has the numbers of requests and replies, and a percentage.
    fn read(line: &str) -> Option<Self> {
        // A program that collects output puts a label before each line, and that can have digits.
        let label = match line.split_once(" packets transmitted") {
            Some((start, _)) => {
                start.trim_end_matches(|character: char| character.is_ascii_digit()).len()
            }
            None => line.rfind(['|', ']']).unwrap_or(0),
        };
        let line = &line[label..];
        let parts = line.split(|character: char| !character.is_ascii_digit() && character != '.');
        let mut numbers = parts.filter(|part| fields::has_digit(part)).map(fields::sequence);
        let requests = numbers.next()?.ok()?;
        let replies = numbers.next().and_then(Result::ok).filter(|replies| *replies <= requests);
        let has_form = replies.is_some() && numbers.next().is_some() && line.contains('%');
        let is_summary = split_digits(line).1.starts_with(" packets transmitted")
            || (has_form && !line.contains('/') && !line.contains("::"));
        is_summary.then(|| PingSummary { requests, replies, step: read_step(line, requests) })
    }
}

/// On Linux, the summary ends with the time from the first to the last request.
fn read_step(line: &str, requests: u64) -> Option<i64> {
    let (start, last) = line.rsplit_once([',', '，', '、'])?;
    let (time, unit) =
        split_digits(last.trim_start_matches(|character: char| !character.is_ascii_digit()));
    let is_translated =
        start.contains('%') && !unit.is_empty() && unit.trim().chars().all(is_foreign);
    if last.contains('%') || !(unit.trim() == "ms" || is_translated) {
        return None;
    }
    let step = fields::time(time, MILLISECOND).ok()?.checked_div(requests as i64 - 1)?;
    STEPS.contains(&step).then_some(step)
}
