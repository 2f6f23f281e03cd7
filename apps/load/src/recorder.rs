//! Records all operations of a run: totals, and optionally a history for a linearizability checker.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde::Serialize;

use crate::latency::Latency;

/// The phase of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The operation started.
    Invoke,
    /// The operation succeeded.
    Ok,
    /// The operation was certainly not applied.
    Fail,
    /// The outcome is unknown: the operation may have been applied or may yet be.
    Info,
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// An increment. Its value is the amount or, in the reply, the new value of the counter.
    Incr,
    /// A read. Its value is the value of the counter.
    Get,
}

/// One line of a history.
#[derive(Clone, Copy, Debug, Serialize)]
struct HistoryLine {
    /// The number of the client.
    process: u64,
    #[serde(rename = "type")]
    phase: Phase,
    #[serde(rename = "f")]
    action: Action,
    value: Option<u64>,
    /// Nanoseconds since the start of the run.
    time: u64,
}

/// The totals of a run.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// The counter's value in each reply to an increment.
    pub increments: Vec<u64>,
    /// Increments with an unknown outcome.
    pub unknown: u64,
    /// Operations that failed and certainly had no effect.
    pub failed: u64,
    /// Latency of increments.
    pub increment_latency: Latency,
    /// Latency of reads.
    pub read_latency: Latency,
    /// The longest time between two replies.
    pub longest_gap: Duration,
    last_reply: Option<Instant>,
}

/// Records the operations of all clients.
pub struct Recorder {
    start: Instant,
    history: Option<BufWriter<File>>,
    totals: Totals,
}

impl Recorder {
    /// A recorder that starts now. If `history` is given, it writes each operation to that file.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn new(history: Option<&Path>) -> anyhow::Result<Recorder> {
        let create = |path: &Path| {
            let file =
                File::create(path).with_context(|| format!("the history {}", path.display()));
            file.map(BufWriter::new)
        };
        let history = history.map(create).transpose()?;
        Ok(Recorder { start: Instant::now(), history, totals: Totals::default() })
    }

    /// Records the start or the end of an operation that has taken `latency` so far.
    ///
    /// Invariant: the lines of a history are ordered by time, since this method reads the clock.
    ///
    /// # Errors
    /// I/O errors of the history file.
    pub fn record(
        &mut self,
        process: u64,
        phase: Phase,
        action: Action,
        value: Option<u64>,
        latency: Duration,
    ) -> io::Result<()> {
        let now = Instant::now();
        let totals = &mut self.totals;
        match (phase, action) {
            (Phase::Invoke, _) => {}
            (Phase::Fail, _) => totals.failed += 1,
            (Phase::Info, _) => totals.unknown += 1,
            (Phase::Ok, Action::Incr) => {
                totals.increments.extend(value);
                totals.increment_latency.record(latency);
            }
            (Phase::Ok, Action::Get) => totals.read_latency.record(latency),
        }
        if matches!(phase, Phase::Fail | Phase::Info) {
            match action {
                Action::Incr => totals.increment_latency.record_uncounted(latency, 1),
                Action::Get => totals.read_latency.record_uncounted(latency, 1),
            }
        }
        if phase == Phase::Ok {
            let gap = totals.last_reply.replace(now).map_or(Duration::ZERO, |last| now - last);
            totals.longest_gap = totals.longest_gap.max(gap);
        }
        let Some(file) = &mut self.history else { return Ok(()) };
        let time = (now - self.start).as_nanos() as u64;
        serde_json::to_writer(&mut *file, &HistoryLine { process, phase, action, value, time })?;
        file.write_all(b"\n")
    }

    /// The number of acknowledged increments so far.
    pub fn acknowledged(&self) -> u64 {
        self.totals.increments.len() as u64
    }

    /// Flushes the history and returns the totals so far.
    ///
    /// # Errors
    /// I/O errors of the history file.
    pub fn flush(&mut self) -> io::Result<Totals> {
        if let Some(file) = &mut self.history {
            file.flush()?;
        }
        Ok(self.totals.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_lines_are_as_documented() {
        let line = HistoryLine {
            process: 3,
            phase: Phase::Invoke,
            action: Action::Incr,
            value: Some(1),
            time: 17,
        };
        let text = r#"{"process":3,"type":"invoke","f":"incr","value":1,"time":17}"#;
        assert_eq!(serde_json::to_string(&line).unwrap(), text);
        let line = HistoryLine {
            process: 0,
            phase: Phase::Info,
            action: Action::Get,
            value: None,
            time: 0,
        };
        let text = r#"{"process":0,"type":"info","f":"get","value":null,"time":0}"#;
        assert_eq!(serde_json::to_string(&line).unwrap(), text);
    }

    #[test]
    fn totals_count_outcomes_and_the_longest_gap_between_replies() {
        let mut recorder = Recorder::new(None).unwrap();
        let mut record = |phase, action, value| {
            recorder.record(1, phase, action, value, Duration::from_millis(1)).unwrap();
        };
        record(Phase::Invoke, Action::Incr, Some(1));
        record(Phase::Ok, Action::Incr, Some(1));
        record(Phase::Info, Action::Incr, Some(1));
        record(Phase::Fail, Action::Get, None);
        let gap = Duration::from_secs(1);
        recorder.totals.last_reply = Some(Instant::now() - gap);
        recorder.record(1, Phase::Ok, Action::Get, Some(1), Duration::ZERO).unwrap();
        recorder.record(1, Phase::Ok, Action::Incr, Some(2), Duration::ZERO).unwrap();
        assert_eq!(recorder.acknowledged(), 2);
        let totals = recorder.flush().unwrap();
        assert!(totals.longest_gap >= gap, "{totals:?}");
        assert_eq!(totals.increments, [1, 2]);
        assert_eq!((totals.unknown, totals.failed), (1, 1));
        assert_eq!(totals.increment_latency.summary().count, 2);
        assert_eq!(totals.read_latency.summary().count, 1);
        assert_eq!(totals.read_latency.summary().quantiles.max_us, 1000, "the failed read");
    }
}
