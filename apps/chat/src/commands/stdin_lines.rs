//! Turns the lines of stdin into messages, and reports each line that cannot become one.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, PipeReader, PipeWriter, Read};
use std::os::fd::AsFd;
use std::thread;

use anyhow::Context;
use chat::machine::LINES_MAX;
use chat::machine::message::{Line, TEXT_MAX};
use paxos_app::exit::{Exit, Fault};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::ioctl_fionread;
use tokio::sync::{mpsc, oneshot};

use crate::commands::shared::warn;

/// Maximum number of lines that wait to be sent.
const WAITING_MAX: usize = 2 * LINES_MAX;

/// A report shows at most this many bytes of a line.
const EXCERPT_MAX: usize = 200;

/// The error with which [`StoppableStdin`] ends. Its last line may be incomplete.
const STOPPED: ErrorKind = ErrorKind::ConnectionAborted;

/// The results of a thread that reads stdin.
pub struct StdinLines {
    /// The messages, in order.
    pub messages: mpsc::Receiver<Line>,
    /// Arrives before the end of the messages. It is an error if stdin has failed or had bad lines.
    pub outcome: oneshot::Receiver<Result<(), Fault>>,
}

/// Dropping it stops the thread, after the bytes that a pipe already holds: their writer counts
/// them as delivered.
pub struct StdinStop {
    _writer: PipeWriter,
}

struct StoppableStdin {
    stdin: File,
    stop: PipeReader,
    /// After the stop: the number of bytes that are still to be read.
    left: Option<u64>,
}

impl StdinLines {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the system provides no thread or no file descriptor.
    pub fn start() -> anyhow::Result<(Self, StdinStop)> {
        let (stop, _writer) = io::pipe()?;
        let stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let text = BufReader::new(StoppableStdin { stdin, stop, left: None });
        let (give, messages) = mpsc::channel(WAITING_MAX);
        let (finish, outcome) = oneshot::channel();
        let work = move || {
            finish.send(read(text, |line| give.blocking_send(line).is_ok(), warn)).ok();
        };
        thread::Builder::new().spawn(work).context("cannot start a thread to read stdin")?;
        Ok((StdinLines { messages, outcome }, StdinStop { _writer }))
    }
}

impl Read for StoppableStdin {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.is_none() && self.wait_for_input_or_stop()? {
            // The rest of a file is not lost.
            let is_file = self.stdin.metadata()?.is_file();
            self.left = Some(if is_file { 0 } else { ioctl_fionread(&self.stdin).unwrap_or(0) });
        }
        match &mut self.left {
            None => self.stdin.read(buffer),
            Some(0) => Err(STOPPED.into()),
            Some(left) => {
                let count = (&self.stdin).take(*left).read(buffer)?;
                *left -= count as u64;
                Ok(count)
            }
        }
    }
}

impl StoppableStdin {
    /// Returns whether it was stopped.
    fn wait_for_input_or_stop(&self) -> io::Result<bool> {
        let mut polled =
            [PollFd::new(&self.stop, PollFlags::IN), PollFd::new(&self.stdin, PollFlags::IN)];
        poll(&mut polled, None)?;
        Ok(!polled[0].revents().is_empty())
    }
}

/// Passes the lines of a text to `give` until the text ends or `give` returns false. A line that is
/// too long for one message becomes several. A line that is not UTF-8 is reported and skipped.
fn read(
    mut text: impl BufRead,
    mut give: impl FnMut(Line) -> bool,
    mut report: impl FnMut(String),
) -> Result<(), Fault> {
    let mut bytes = Vec::new();
    let mut place = LinePlace { number: 1, offset: 0 };
    let mut bad_lines = 0_u64;
    let mut skips_line = false;
    loop {
        let space = TEXT_MAX - bytes.len();
        let has_ended = match (&mut text).take(space as u64).read_until(b'\n', &mut bytes) {
            Ok(count) => count == 0,
            Err(error) if error.kind() == STOPPED => {
                let start = if bytes.is_empty() { String::new() } else { excerpt(&bytes) };
                report(format!("stopped: nothing is sent from {place} on{start}"));
                break;
            }
            Err(error) => return Err(Fault::new(Exit::Disk, format!("reading {place}: {error}"))),
        };
        let incomplete = if bytes.len() == TEXT_MAX { incomplete_character(&bytes) } else { 0 };
        let rest = bytes.split_off(bytes.len() - incomplete);
        // UTF-16 without a byte order mark is valid UTF-8, with NUL in every other byte.
        match std::str::from_utf8(&bytes).ok().filter(|part| !part.contains('\0')) {
            _ if skips_line => {}
            Some(part) => {
                if message(part, place.number == 1).is_some_and(|text| !give(Line::now(text))) {
                    break;
                }
            }
            None => {
                report(format!("{place} is no text in UTF-8, and is skipped{}", excerpt(&bytes)));
                bad_lines += 1;
                skips_line = true;
            }
        }
        if has_ended {
            break;
        }
        place.offset += bytes.len() as u64;
        if bytes.ends_with(b"\n") {
            place = LinePlace { number: place.number + 1, offset: 0 };
            skips_line = false;
        }
        bytes = rest;
    }
    if bad_lines == 0 {
        return Ok(());
    }
    Err(Fault::usage(format!(
        "skipped lines that are no text in UTF-8: {bad_lines}. Convert such input, for example \
         with `iconv -f latin1 -t utf-8` or `iconv -f utf-16 -t utf-8`"
    )))
}

/// A line of stdin, or the rest of a long one.
struct LinePlace {
    number: u64,
    /// The number of bytes of the line before this place.
    offset: u64,
}

impl std::fmt::Display for LinePlace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "line {} of stdin", self.number)?;
        if self.offset > 0 {
            write!(f, " after byte {}", self.offset)?;
        }
        Ok(())
    }
}

/// The end of a report, which shows how a line begins.
fn excerpt(bytes: &[u8]) -> String {
    let shown = bytes[..bytes.len().min(EXCERPT_MAX)].trim_ascii_end().escape_ascii();
    format!(": \"{shown}\"{}", if bytes.len() > EXCERPT_MAX { "..." } else { "" })
}

/// The number of bytes at the end that begin a character without completing it.
fn incomplete_character(bytes: &[u8]) -> usize {
    // A character has at most 4 bytes.
    let begins = |count: &usize| {
        let end = std::str::from_utf8(&bytes[bytes.len() - count..]);
        end.is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none())
    };
    (1..=bytes.len().min(3)).find(begins).unwrap_or(0)
}

/// The message in a part of a line, without its line break and a first byte order mark.
fn message(part: &str, is_first: bool) -> Option<&str> {
    let part = part.strip_suffix('\n').unwrap_or(part);
    let part = part.strip_suffix('\r').unwrap_or(part);
    let part = if is_first { part.strip_prefix('\u{feff}').unwrap_or(part) } else { part };
    (!part.is_empty()).then_some(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages, the reports, and whether all lines were text.
    fn read_all(text: impl Read) -> (Vec<String>, Vec<String>, bool) {
        let mut messages = Vec::new();
        let mut reports = Vec::new();
        let give = |line: Line| {
            messages.push(line.text);
            true
        };
        let outcome = read(BufReader::new(text), give, |report| reports.push(report));
        (messages, reports, outcome.is_ok())
    }

    fn texts(text: &[u8]) -> Vec<String> {
        let (messages, reports, is_text) = read_all(text);
        assert!(is_text && reports.is_empty(), "{reports:?}");
        messages
    }

    #[test]
    fn each_non_empty_line_is_a_message() {
        assert_eq!(texts(b"one\n\r\n\ntwo\r\nthree"), ["one", "two", "three"]);
        assert_eq!(texts(b""), [""; 0]);
        assert_eq!(texts("\u{feff}café\n".as_bytes()), ["café"]);
        let most = "x".repeat(TEXT_MAX);
        assert_eq!(texts(format!("{most}\r\n{most}").as_bytes()), [&*most, &*most]);
    }

    #[test]
    fn a_line_in_another_encoding_is_reported_and_skipped() {
        for utf16 in [&b"h\0i\0\n\0"[..], b"\xff\xfeh\0i\0"] {
            let (messages, reports, is_text) = read_all(utf16);
            assert!(messages.is_empty() && !is_text && reports[0].starts_with("line 1 of stdin"));
        }
        assert_eq!(read_all(&b"one\ncaf\xe9"[..]).0, ["one"]);
        let (messages, reports, is_text) = read_all(&b"one\n\ncaf\xe9\nfour\n"[..]);
        assert_eq!(messages, ["one", "four"]);
        assert_eq!(reports, [r#"line 3 of stdin is no text in UTF-8, and is skipped: "caf\xe9""#]);
        assert!(!is_text);
    }

    #[test]
    fn a_long_bad_line_has_one_short_report() {
        let start = "x".repeat(TEXT_MAX);
        let text = format!("{start}{}\nnext\n", "\0".repeat(3 * TEXT_MAX));
        let (messages, reports, _) = read_all(text.as_bytes());
        assert_eq!(messages, [&*start, "next"]);
        let [report] = &reports[..] else { panic!("{reports:?}") };
        assert!(report.starts_with("line 1 of stdin after byte 4096") && report.len() < 1000);
    }

    #[test]
    fn a_long_line_becomes_several_messages() {
        let long = format!("{}\u{1f980}{}", "x".repeat(TEXT_MAX - 2), "y".repeat(TEXT_MAX));
        let texts = texts(format!("one\n{long}\nthree\n").as_bytes());
        assert_eq!((texts.len(), &*texts[0], &*texts[4]), (5, "one", "three"));
        assert_eq!(texts[1..4].concat(), long, "no character is lost or damaged");
    }

    #[test]
    fn a_stop_takes_the_whole_lines_that_a_pipe_holds() {
        let (stdin, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"one\ntwo\nthr").unwrap();
        let stdin = File::from(std::os::fd::OwnedFd::from(stdin));
        let (stop, _) = io::pipe().unwrap();
        let (messages, reports, _) = read_all(StoppableStdin { stdin, stop, left: None });
        assert_eq!(messages, ["one", "two"]);
        assert_eq!(reports, [r#"stopped: nothing is sent from line 3 of stdin on: "thr""#]);
    }
}
