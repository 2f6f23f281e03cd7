//! Reads and checks the history that `counter torture` writes.
//!
//! The file has one JSON object per line, in order of time:
//! `{"process":3,"type":"invoke"|"ok"|"fail"|"info","f":"incr"|"get","value":V,"time":T}`. All
//! operations use one counter that starts at 0. Each process ends with a read, so that a loss at
//! the very end is detected.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use thiserror::Error;

use crate::checkers::counter_history::{Action, Call, check};

/// Why a history was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HistoryError {
    /// The file cannot be parsed.
    #[error("line {line}: {what}: is this the file that `torture --history` wrote?")]
    Invalid {
        /// The line number, from 1.
        line: usize,
        /// The problem.
        what: String,
    },
    /// The history is not linearizable.
    #[error("{0}")]
    NotLinearizable(String),
}

/// The contents of an accepted history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of clients.
    pub processes: usize,
    /// Increments with an answer.
    pub increments: usize,
    /// Increments with an unknown outcome.
    pub unknown: usize,
    /// Reads with an answer.
    pub reads: usize,
    /// Operations that certainly had no effect.
    pub failed: usize,
    /// The highest value in any answer.
    pub top: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { processes, increments, unknown, reads, failed, top } = self;
        write!(
            f,
            "linearizable: processes {processes}, increments {increments}, unknown {unknown}, \
             reads {reads}, failed {failed}, counter {top}"
        )
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    process: u64,
    #[serde(rename = "type")]
    phase: Phase,
    f: Function,
    value: Option<u64>,
    time: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Phase {
    Invoke,
    Ok,
    Fail,
    Info,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Function {
    Incr,
    Get,
}

/// An operation that has no answer yet.
struct Open {
    function: Function,
    amount: Option<u64>,
    invoked: u64,
}

/// A history that is read line by line.
#[derive(Default)]
struct History {
    calls: Vec<Call>,
    open: BTreeMap<u64, Open>,
    /// Whether the last operation of each process was a read with an answer.
    ended: BTreeMap<u64, bool>,
    failed: usize,
    time: u64,
}

/// Reads and checks a history.
///
/// # Errors
/// See [`HistoryError`].
pub fn check_history(text: &str) -> Result<Summary, HistoryError> {
    read(text)?.finish()
}

/// The operations of a history that may have had an effect or have an answer.
///
/// # Errors
/// [`HistoryError::Invalid`].
pub fn read_calls(text: &str) -> Result<Vec<Call>, HistoryError> {
    Ok(read(text)?.calls)
}

fn read(text: &str) -> Result<History, HistoryError> {
    let mut history = History::default();
    for (index, line) in text.lines().enumerate() {
        let read = serde_json::from_str(line).map_err(|error| error.to_string());
        read.and_then(|line| history.take(line))
            .map_err(|what| HistoryError::Invalid { line: index + 1, what })?;
    }
    for open in std::mem::take(&mut history.open).into_values() {
        history.unknown(&open);
    }
    Ok(history)
}

impl History {
    fn take(&mut self, line: Line) -> Result<(), String> {
        let Line { process, phase, f, value, time } = line;
        if time < self.time {
            return Err(format!("time goes back from {} to {time}", self.time));
        }
        self.time = time;
        if phase == Phase::Invoke {
            let opened = Open { function: f, amount: value, invoked: time };
            if (f == Function::Incr) != value.is_some_and(|amount| amount > 0) {
                return Err("only an increment has an amount, and it needs one".to_owned());
            }
            self.ended.insert(process, false);
            return match self.open.insert(process, opened) {
                None => Ok(()),
                Some(_) => Err(format!("process {process} has two operations at the same time")),
            };
        }
        let open = self.open.remove(&process).filter(|open| open.function == f);
        let open = open.ok_or_else(|| format!("process {process} has no matching operation"))?;
        match (phase, open.amount, value) {
            (Phase::Ok, Some(by), Some(became)) => {
                self.call(&open, Some(time), Action::Increment { by, became: Some(became) });
            }
            (Phase::Ok, None, Some(value)) => {
                self.call(&open, Some(time), Action::Read(value));
                self.ended.insert(process, true);
            }
            (Phase::Ok, _, None) => return Err("an answer needs a value".to_owned()),
            (Phase::Info, Some(_), _) => self.unknown(&open),
            (Phase::Info | Phase::Fail, ..) => self.failed += 1,
            (Phase::Invoke, ..) => {}
        }
        Ok(())
    }

    fn call(&mut self, open: &Open, answered: Option<u64>, action: Action) {
        self.calls.push(Call { invoked: open.invoked, answered, action });
    }

    fn unknown(&mut self, open: &Open) {
        if let Some(by) = open.amount {
            self.call(open, None, Action::Increment { by, became: None });
        }
    }

    fn finish(self) -> Result<Summary, HistoryError> {
        if self.ended.is_empty() {
            return Err(HistoryError::NotLinearizable("the history is empty".to_owned()));
        }
        if let Some((process, _)) = self.ended.iter().find(|(_, ended)| !**ended) {
            let message =
                format!("process {process} does not end with a read: a loss may be hidden");
            return Err(HistoryError::NotLinearizable(message));
        }
        check(&self.calls).map_err(HistoryError::NotLinearizable)?;
        Ok(self.summary())
    }

    fn summary(&self) -> Summary {
        let Self { calls, ended, failed, .. } = self;
        let mut summary = Summary { processes: ended.len(), failed: *failed, ..Summary::default() };
        for call in calls {
            match call.action {
                Action::Increment { became: Some(value), .. } => {
                    summary.increments += 1;
                    summary.top = summary.top.max(value);
                }
                Action::Increment { became: None, .. } => summary.unknown += 1,
                Action::Read(value) => {
                    summary.reads += 1;
                    summary.top = summary.top.max(value);
                }
            }
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Checks a history of these events: process, type, function, value. The time of an event is
    /// its index.
    fn check_events(events: &[(u64, &str, &str, Option<u64>)]) -> Result<Summary, HistoryError> {
        let lines = events.iter().enumerate().map(|(time, (process, phase, f, value))| {
            let value = value.map_or("null".to_owned(), |value| value.to_string());
            format!(
                r#"{{"process":{process},"type":"{phase}","f":"{f}","value":{value},"time":{time}}}"#
            )
        });
        check_history(&lines.collect::<Vec<_>>().join("\n"))
    }

    const INVOKE: (u64, &str, &str, Option<u64>) = (1, "invoke", "incr", Some(1));
    const GET: (u64, &str, &str, Option<u64>) = (1, "invoke", "get", None);

    fn ok(f: &'static str, value: u64) -> (u64, &'static str, &'static str, Option<u64>) {
        (1, "ok", f, Some(value))
    }

    fn violation(events: &[(u64, &str, &str, Option<u64>)]) -> String {
        match check_events(events) {
            Err(HistoryError::NotLinearizable(message)) => message,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_good_history_is_summarized() {
        let unknown = (2, "info", "incr", Some(1));
        let other = (2, "invoke", "incr", Some(1));
        let summary = check_events(&[INVOKE, other, ok("incr", 2), unknown, GET, ok("get", 2)]);
        assert_eq!(
            summary,
            Err(HistoryError::NotLinearizable(
                "process 2 does not end with a read: a loss may be hidden".to_owned()
            ))
        );
        let read = [(2, "invoke", "get", None), (2, "ok", "get", Some(2))];
        let all = [&[INVOKE, other, ok("incr", 2), unknown, GET, ok("get", 2)], &read[..]].concat();
        assert_eq!(
            check_events(&all).unwrap().to_string(),
            "linearizable: processes 2, increments 1, unknown 1, reads 2, failed 0, counter 2"
        );
    }

    #[test]
    fn a_stale_read_a_doubled_increment_and_a_lost_tail_are_detected() {
        let stale = [INVOKE, ok("incr", 1), GET, ok("get", 0), GET, ok("get", 1)];
        assert!(violation(&stale).contains("stale"), "{}", violation(&stale));
        let doubled = [INVOKE, ok("incr", 2), GET, ok("get", 2)];
        assert!(violation(&doubled).contains("ever added"), "{}", violation(&doubled));
        let tail = [INVOKE, ok("incr", 1), INVOKE, ok("incr", 2), GET, ok("get", 1)];
        assert!(violation(&tail).contains("stale"), "{}", violation(&tail));
        let twice = [INVOKE, ok("incr", 1), INVOKE, ok("incr", 1), GET, ok("get", 1)];
        assert!(violation(&twice).contains("doubled"), "{}", violation(&twice));
    }

    #[test]
    fn a_failed_increment_must_have_no_effect() {
        let failed = (1, "fail", "incr", Some(1));
        assert_eq!(check_events(&[INVOKE, failed, GET, ok("get", 0)]).unwrap().failed, 1);
        assert!(violation(&[INVOKE, failed, GET, ok("get", 1)]).contains("ever added"));
    }

    #[test]
    fn an_invalid_line_is_rejected_with_its_number() {
        for events in [
            &[INVOKE, INVOKE][..],
            &[INVOKE, ok("get", 1)],
            &[GET, ok("get", 0), ok("get", 0)],
            &[GET, (1, "invoke", "incr", None)],
            &[GET, (1, "ok", "get", None)],
        ] {
            assert_matches!(check_events(events), Err(HistoryError::Invalid { .. }), "{events:?}");
        }
        let error = check_history("{}").unwrap_err().to_string();
        assert!(error.starts_with("line 1: missing field"), "{error}");
        assert_eq!(check_history("").unwrap_err().to_string(), "the history is empty");
    }
}
