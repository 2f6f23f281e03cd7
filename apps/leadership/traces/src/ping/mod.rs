//! The output of `ping` on Unix and Windows, in any language.

mod line;
mod pair;
mod runs;
mod stamp;
mod windows;

use std::time::Duration;

use self::line::{Mark, PingLine, PingReply, PingSummary};
use self::runs::{Echo, Runs};
use self::stamp::Stamp;
use self::windows::Requests;
use crate::dates::Calendar;
use crate::error::{TraceError, incomplete, quote};
use crate::packed::PackedTrace;
use crate::text::{Text, TextLine};

/// What a line reveals about its file.
pub(crate) enum Evidence {
    Reply,
    /// Another line that is typical of `ping`.
    Other,
    None,
}

pub(crate) fn evidence(line: &str) -> Evidence {
    let (_, text) = stamp::split(line, &mut Calendar::default());
    match PingLine::read(text) {
        Ok(PingLine::Reply(_)) => Evidence::Reply,
        Ok(PingLine::Header | PingLine::Failure(_) | PingLine::Totals(_)) => Evidence::Other,
        Err(_) if text.contains('=') => Evidence::Other,
        _ => Evidence::None,
    }
}

pub(crate) fn parse(
    text: &mut Text<'_>,
    interval: Option<Duration>,
) -> Result<PackedTrace, TraceError> {
    let mut parser = Parser {
        runs: Runs::new(text.lines, interval),
        requests: Requests::default(),
        run: Run::default(),
        findings: Findings::default(),
    };
    let mut calendar = Calendar::default();
    text.rewind()?;
    while let Some(line) = text.next_line()? {
        let (stamp, rest) = stamp::split(line.text, &mut calendar);
        match PingLine::read(rest) {
            Ok(message) => parser.add(&line, stamp, message)?,
            Err(_) if line.number > 1 && !line.is_complete => {
                parser.findings.incomplete = Some(line.number);
            }
            Err(what) => return Err(TraceError::at(line.number, what)),
        }
    }
    parser.requests.check()?;
    parser.runs.into_trace(parser.findings.notes())
}

struct Parser {
    runs: Runs,
    requests: Requests,
    run: Run,
    findings: Findings,
}

/// The lines since the last header or summary.
#[derive(Default)]
struct Run {
    replies: u64,
    /// Whether its replies lack numbers.
    is_of_windows: bool,
    /// The sender of its first reply.
    source: String,
    /// The first line since the last reply that is not understood. It matters only if another reply
    /// or the summary follows, so a prompt or a title does no harm.
    unknown: Option<TraceError>,
    /// The first remark since the last reply.
    remark: Option<usize>,
}

/// What the notes report.
#[derive(Default)]
struct Findings {
    incomplete: Option<usize>,
    remark: Option<usize>,
    other_source: Option<usize>,
    /// The replies that the summaries count, but that have no line.
    missing: u64,
    has_bounds: bool,
    has_windows_loss: bool,
    /// The number of the last reply of Windows.
    last_of_windows: u64,
}

impl Parser {
    fn add(
        &mut self,
        line: &TextLine<'_>,
        stamp: Option<Stamp>,
        message: PingLine<'_>,
    ) -> Result<(), TraceError> {
        let is_indented = line.text.starts_with([' ', '\t']);
        match message {
            PingLine::Reply(reply) => self.add_reply(line.number, stamp, &reply)?,
            PingLine::Failure(sequence) => self.runs.add_failure(sequence),
            PingLine::Header => self.end_run(None, None)?,
            PingLine::Summary(PingSummary { requests, replies, step }) => {
                if self.run.replies > 0 {
                    self.run.unknown.take().map_or(Ok(()), Err)?;
                    self.findings.missing += replies.unwrap_or(0).saturating_sub(self.run.replies);
                }
                self.end_run(Some(requests), step)?;
            }
            PingLine::Caption => {
                let requests = self.requests.add_caption(self.run.is_of_windows);
                if self.run.is_of_windows {
                    self.end_run(Some(requests), None)?;
                }
            }
            PingLine::Totals(sent) => self.requests.add_totals(line.number, sent)?,
            PingLine::Sentence => {
                self.requests.add_failure();
                self.run.remark.get_or_insert(line.number);
            }
            // Routes and dumps of packets are indented.
            PingLine::Remark | PingLine::Unknown if is_indented => {}
            PingLine::Remark => {
                self.requests.add_doubtful(line.number, line.text);
                self.run.remark.get_or_insert(line.number);
            }
            PingLine::Unknown => {
                self.requests.add_doubtful(line.number, line.text);
                self.run.unknown.get_or_insert_with(|| {
                    TraceError::at(
                        line.number,
                        format!("{} is not a line of ping", quote(line.text)),
                    )
                });
            }
            PingLine::Blank => {}
        }
        Ok(())
    }

    fn add_reply(
        &mut self,
        line: usize,
        stamp: Option<Stamp>,
        reply: &PingReply<'_>,
    ) -> Result<(), TraceError> {
        let run = &mut self.run;
        let findings = &mut self.findings;
        let unknown = run.unknown.take();
        let remark = run.remark.take();
        let is_first = run.replies == 0;
        if is_first {
            run.is_of_windows = reply.sequence.is_none();
            run.source = reply.source.to_owned();
        } else if run.is_of_windows != reply.sequence.is_none() {
            let what = "some replies of this run have a sequence number, and others do not";
            return Err(TraceError::at(line, what));
        } else if run.source != reply.source {
            findings.other_source.get_or_insert(line);
        }
        let sequence = match reply.sequence {
            Some(sequence) if is_first => sequence,
            Some(sequence) => {
                findings.remark = findings.remark.or(remark);
                unknown.map_or(Ok(sequence), Err)?
            }
            None => {
                let sequence = self.requests.add_reply(is_first)?;
                findings.has_windows_loss |= !is_first && sequence > findings.last_of_windows + 1;
                findings.last_of_windows = sequence;
                sequence
            }
        };
        if reply.mark == Mark::Unknown && !self.runs.has_passed(sequence) {
            let what = "the warning after this reply may mean that it was damaged: remove the \
                        warning or the line, or run ping with LC_ALL=C";
            return Err(TraceError::at(line, what));
        }
        run.replies += 1;
        findings.has_bounds |= reply.is_bound;
        let is_duplicate = reply.mark != Mark::None;
        self.runs.add(Echo { sequence, round_trip: reply.round_trip, stamp, is_duplicate }, line)
    }

    fn end_run(&mut self, requests: Option<u64>, step: Option<i64>) -> Result<(), TraceError> {
        self.run = Run::default();
        self.runs.end(requests, step)
    }
}

impl Findings {
    fn notes(&self) -> Vec<String> {
        let Findings { missing, .. } = self;
        let notes = [
            self.incomplete.map(incomplete),
            self.remark
                .map(|line| format!("Lines without a reply are left out, such as line {line}.")),
            self.other_source.map(|line| {
                format!("Line {line} is a reply from another address. All count as one link.")
            }),
            (*missing > 0).then(|| {
                format!(
                    "The summary counts {missing} more replies than the file has. Those between \
                     its first and last reply count as lost."
                )
            }),
            self.has_bounds.then(|| "A time such as <1ms counts as half of that bound.".to_owned()),
            self.has_windows_loss.then(|| {
                "Each line without a time counts as one lost request. Windows sends nothing while \
                 it waits for a reply, by default for 4 s, so an outage can have more losses."
                    .to_owned()
            }),
        ];
        notes.into_iter().flatten().collect()
    }
}
