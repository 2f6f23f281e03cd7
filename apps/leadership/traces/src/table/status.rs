//! A column that tells whether a request has succeeded. The round trips beside a value show its
//! meaning where its word is unknown.

use std::collections::BTreeMap;

use super::title::Meaning;
use crate::error::{TraceError, quote};
use crate::fields;

/// A column with more values is free text, and only its known words count.
const VALUES_MAX: usize = 32;

const REPLIES: &str = "ok success successful succeeded up alive online reachable reply received \
                       pass passed connected noerror noloss good excellent fair poor slow late \
                       high highlatency warn warning degraded duplicate dup";
const FAILURES: &str = "loss packetloss down offline dead drop dropped disconnected nok ko";

/// A value that contains one of these is a failure.
const FAILURE_PARTS: &str =
    "timeout timedout unreach fail error lost expired refused noreply noresponse noanswer";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    /// The round trip decides.
    Open,
    /// Even a round trip of 0 is real.
    Reply,
    Lost,
}

pub(super) struct StatusColumn {
    pub(super) place: usize,
    meaning: Meaning,
    values: BTreeMap<String, Value>,
    is_ignored: bool,
}

/// The rows with one value.
struct Value {
    /// The first of them, and its quoted text.
    line: usize,
    text: String,
    fate: Option<Fate>,
    has_zero: bool,
    /// The number and the range of the round trips above 0.
    timed: u64,
    least: i64,
    most: i64,
}

impl StatusColumn {
    pub(super) fn new(place: usize, meaning: Meaning) -> Self {
        StatusColumn { place, meaning, values: BTreeMap::new(), is_ignored: false }
    }

    pub(super) fn add(&mut self, line: usize, text: &str, round_trip: Option<i64>) {
        let word = word(text);
        // Such a column is a running count or a setting.
        self.is_ignored |= self.meaning == Meaning::Failure
            && round_trip > Some(0)
            && fields::number(&word).is_some_and(|number| number > 1.0);
        if self.values.len() > VALUES_MAX && !self.values.contains_key(&word) {
            return;
        }
        let value = self.values.entry(word).or_insert_with_key(|word| Value {
            line,
            text: quote(text),
            fate: known(self.meaning, word),
            has_zero: false,
            timed: 0,
            least: i64::MAX,
            most: 0,
        });
        value.has_zero |= round_trip == Some(0);
        if let Some(time) = round_trip.filter(|time| *time > 0) {
            value.timed += 1;
            value.least = value.least.min(time);
            value.most = value.most.max(time);
        }
    }

    /// Gives each unknown value a fate, after all rows were added.
    pub(super) fn resolve(&mut self) -> Result<(), TraceError> {
        // Then one of the values is an unknown word for "no".
        if self.meaning == Meaning::Failure && self.values.values().all(Value::is_lost) {
            for value in self.values.values_mut() {
                value.fate = None;
            }
        }
        // The loss can be a flag. Rows with 1 % would have the same round trips as the others.
        if self.meaning == Meaning::LossShare
            && self.values.len() == 2
            && let Some(most) = self.values.get("0").map(|value| value.most)
            && let Some(one) = self.values.get_mut("1").filter(|one| one.least > 2 * most)
        {
            one.fate = Some(Fate::Lost);
        }
        if self.is_ignored || self.values.len() > VALUES_MAX {
            return Ok(());
        }
        let is_reply = |value: &&Value| value.fate == Some(Fate::Reply);
        if !self.values.values().any(|value| is_reply(&value)) {
            let mut unknown: Vec<_> =
                self.values.values_mut().filter(|value| value.fate.is_none()).collect();
            unknown.retain(|value| value.has_zero || value.timed > 0);
            unknown.sort_by_key(|value| value.timed);
            match unknown.as_mut_slice() {
                [] => {}
                [only] => only.fate = Some(Fate::Open),
                [.., last] if last.timed > 0 => last.fate = Some(Fate::Reply),
                [.., last] => return Err(last.unsure()),
            }
        }
        let replies = || self.values.values().filter(is_reply);
        let least = replies().map(|value| value.least).min().unwrap_or(i64::MAX);
        let most = replies().map(|value| value.most).max().unwrap_or(0);
        for value in self.values.values_mut().filter(|value| value.fate.is_none()) {
            value.fate = Some(match value.timed {
                0 if value.has_zero => Fate::Lost,
                0 => Fate::Open,
                _ if value.least <= most && value.most >= least => Fate::Open,
                // Only the timeout of the monitor recurs exactly, far above all replies.
                2.. if value.least == value.most && value.least > 2 * most => Fate::Lost,
                _ => return Err(value.unsure()),
            });
        }
        Ok(())
    }

    pub(super) fn fate(&self, text: &str) -> Fate {
        if self.is_ignored {
            return Fate::Open;
        }
        let word = word(text);
        let fate = self.values.get(&word).and_then(|value| value.fate);
        fate.or_else(|| known(self.meaning, &word)).unwrap_or(Fate::Open)
    }

    /// A sentence on how the column was read, unless all its rows are replies.
    pub(super) fn note(&self, title: &str) -> Option<String> {
        let list = |is_lost: bool| {
            let values = self.values.values();
            let values = values.filter(|value| value.is_lost() == is_lost);
            values.take(5).map(|value| value.text.as_str()).collect::<Vec<_>>().join(", ")
        };
        let title = quote(title);
        let lost = list(true);
        if self.is_ignored || self.values.len() < 2 {
            None
        } else if lost.is_empty() {
            Some(format!("No value of the column {title} marks a loss: {}.", list(false)))
        } else {
            Some(format!(
                "These values of the column {title} mark a loss: {lost}. These do not: {}.",
                list(false)
            ))
        }
    }
}

impl Value {
    fn is_lost(&self) -> bool {
        self.fate == Some(Fate::Lost)
    }

    fn unsure(&self) -> TraceError {
        let what = format!(
            "the status {} may mean a reply or a loss: replace it with ok or lost",
            self.text
        );
        TraceError::at(self.line, what)
    }
}

/// Whether a text is a known word for a reply or a failure.
pub(super) fn fate_of(text: &str) -> Option<Fate> {
    known(Meaning::State, &word(text))
}

fn known(meaning: Meaning, word: &str) -> Option<Fate> {
    let is_in = |words: &str| words.split(' ').any(|known| known == word);
    let lost_if = |is_lost: bool| Some(if is_lost { Fate::Lost } else { Fate::Open });
    match meaning {
        Meaning::LossShare => lost_if(is_in("100 true yes")),
        Meaning::Failure => lost_if(
            !(word.is_empty() || is_in("0 false no n f none null nil na nan") || is_in(REPLIES)),
        ),
        Meaning::Success if word == "1" => Some(Fate::Reply),
        Meaning::Success if word == "0" => Some(Fate::Lost),
        _ if word.is_empty() => Some(Fate::Open),
        _ if is_in(REPLIES) || is_in("true yes") => Some(Fate::Reply),
        _ if is_in(FAILURES) || is_in("false no") => Some(Fate::Lost),
        _ => FAILURE_PARTS.split(' ').any(|part| word.contains(part)).then_some(Fate::Lost),
    }
}

/// A number in one form, or the first letters of a text in lower case.
fn word(text: &str) -> String {
    if let Some(number) = fields::number(text.trim_end_matches([' ', '%'])) {
        return number.to_string();
    }
    let is_letter = |character: &char| character.is_alphabetic() || !character.is_ascii();
    text.chars().filter(is_letter).flat_map(char::to_lowercase).take(80).collect()
}
