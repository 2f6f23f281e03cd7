//! `say`: sends messages to a room, each exactly once.

use std::io::{self, BufRead, Read};
use std::pin::pin;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use chat::MessageIds;
use chat::client::say;
use chat::machine::{LINES_MAX, check_text};
use chat::message::{Line, TEXT_MAX};
use clap::Args;
use paxos_app::app::block_on;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::Output;
use paxos_app::signals::unless_stopped;
use paxos_net::client::{Client, ClientError};
use serde::Serialize;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::commands::shared::parse_room;

/// As the text of the message: send the lines of stdin.
const STDIN: &str = "-";

/// Maximum number of lines that wait to be sent.
const WAITING_MAX: usize = 2 * LINES_MAX;

/// With messages from stdin, the longest outage of the cluster that loses none of them.
const OUTAGE_MAX: Duration = Duration::from_secs(12 * 3600);

/// No further lines join a command that has this many bytes of text, about the size of a batch.
const BYTES_MAX: usize = 128 << 10;

const EXAMPLES: &str = "\
Examples:
  chat say tea \"who wants some?\"
  chat say tea hello --cluster my-cluster/cluster.toml --identity my-cluster/client
  tail -f app.log | chat say logs -    (send each line as a message)";

/// Send a message to a room, under the name in your certificate
///
/// Prints the number of each message. With `-`, each line of stdin is a message in UTF-8. The lines
/// are sent in order; empty lines are skipped, and long lines become several messages. If the
/// cluster does not answer, the lines wait for up to 12 hours. The first message to a room creates
/// the room.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SayInRoom {
    /// Name of the room
    #[arg(value_parser = parse_room)]
    room: String,

    /// Text of the message, or - to read messages from stdin, one per line
    #[arg(allow_hyphen_values = true)]
    text: String,

    #[command(flatten)]
    common: Common,
}

/// The number of a message in JSON.
#[derive(Serialize, ToSchema)]
pub struct Numbered<'a> {
    /// The room.
    pub room: &'a str,
    /// The number.
    pub seq: u64,
}

/// A line of stdin, or an error.
type Input = Result<Line, Fault>;

impl SayInRoom {
    /// Sends the messages and prints their numbers.
    ///
    /// # Errors
    /// Client errors, a rejected message, or an error while reading stdin.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        if self.text != STDIN {
            check_text(&self.text).map_err(|error| match self.text.len() {
                ..=TEXT_MAX => Fault::usage(error.to_string()),
                _ => Fault::usage(format!("{error}: `chat say ROOM -` splits long lines")),
            })?;
            let lines = vec![Line::now(self.text.as_str())];
            self.common.with_client(async |client| self.say(client, output, lines).await)?;
            return Ok(Exit::Done);
        }
        let (give, lines) = channel(WAITING_MAX);
        thread::Builder::new()
            .spawn(move || read(io::stdin().lock(), |line| give.blocking_send(line).is_ok()))
            .context("cannot start a thread to read stdin")?;
        block_on(unless_stopped(self.say_all(output, lines)))
    }

    /// Sends lines as they arrive. Lines that arrive while a command is in flight are sent together
    /// in the next one. With one command at a time, the order is preserved even if nodes fail.
    async fn say_all(&self, output: &Output, mut lines: Receiver<Input>) -> anyhow::Result<Exit> {
        let mut common = self.common.clone();
        common.timeout = common.timeout.max(OUTAGE_MAX);
        let client = common.client()?;
        while let Some(first) = lines.recv().await {
            let mut gathered = Vec::new();
            let mut bytes = 0;
            let mut next = Some(first);
            while let Some(Ok(line)) = next {
                bytes += line.text.len();
                gathered.push(line);
                let has_room = gathered.len() < LINES_MAX && bytes < BYTES_MAX;
                next = if has_room { lines.try_recv().ok() } else { None };
            }
            if !gathered.is_empty() {
                let mut said = pin!(self.say(&client, output, gathered));
                match timeout(self.common.timeout, &mut said).await {
                    Ok(said) => said?,
                    Err(_) => {
                        output.message("no answer from the cluster: the messages wait");
                        said.await?;
                    }
                }
            }
            if let Some(Err(fault)) = next {
                return Err(fault.into());
            }
        }
        client.close().await;
        Ok(Exit::Done)
    }

    async fn say(&self, client: &Client, output: &Output, lines: Vec<Line>) -> anyhow::Result<()> {
        let count = lines.len();
        let texts = (lines[0].text.clone(), lines[count - 1].text.clone());
        match say(client, &self.room, lines).await {
            Ok(Ok(MessageIds { first, last })) => {
                for seq in first..=last {
                    let numbered = Numbered { room: &self.room, seq };
                    output.result(format_args!("#{seq}"), &numbered)?;
                }
                Ok(())
            }
            Ok(Err(error)) => Err(Fault::new(Exit::CheckFailed, error.to_string()).into()),
            Err(ClientError::Unknown { why, .. }) => Err(unknown(&why, count, &texts).into()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The error for an unknown outcome. Repeating the command could send the messages twice, so the
/// user must check the room first.
fn unknown(why: &str, count: usize, (first, last): &(String, String)) -> Fault {
    let what = match count {
        1 => format!("{first:?}"),
        _ => format!("{count} messages, from {first:?} to {last:?},"),
    };
    let words = format!(
        "outcome unknown ({why}): {what} may have been sent or may yet be sent; \
         check with `chat history` before you repeat it"
    );
    Fault::new(Exit::NoQuorum, words)
}

/// Passes the lines of a text to `give` until the text ends or `give` returns false. A line that is
/// too long for one message becomes several. A line that is not UTF-8 is an error.
fn read(mut text: impl BufRead, mut give: impl FnMut(Input) -> bool) {
    let mut bytes = Vec::new();
    let mut number = 1;
    loop {
        let space = TEXT_MAX - bytes.len();
        let has_ended = match (&mut text).take(space as u64).read_until(b'\n', &mut bytes) {
            Ok(count) => count == 0,
            Err(error) => {
                give(Err(Fault::new(Exit::Disk, format!("reading stdin: {error}"))));
                return;
            }
        };
        let incomplete = if has_ended { 0 } else { incomplete_character(&bytes) };
        let rest = bytes.split_off(bytes.len() - incomplete);
        // UTF-16 without a byte order mark is valid UTF-8, with NUL in every other byte.
        let Some(part) = std::str::from_utf8(&bytes).ok().filter(|part| !part.contains('\0'))
        else {
            give(Err(Fault::usage(format!(
                "line {number} of stdin is no text in UTF-8, so nothing more is sent: convert it, \
                 for example with `iconv -f latin1 -t utf-8` or `iconv -f utf-16 -t utf-8`"
            ))));
            return;
        };
        let is_taken = message(part, number == 1).is_none_or(|text| give(Ok(Line::now(text))));
        if has_ended || !is_taken {
            return;
        }
        number += u64::from(part.ends_with('\n'));
        bytes = rest;
    }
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

    fn lines(text: &[u8]) -> Vec<Result<String, String>> {
        let mut all = Vec::new();
        read(text, |input| {
            all.push(input.map(|line| line.text).map_err(|fault| fault.to_string()));
            true
        });
        all
    }

    #[test]
    fn each_non_empty_line_is_a_message() {
        let texts = |all: Vec<Result<String, String>>| -> Vec<_> {
            all.into_iter().map(Result::unwrap).collect()
        };
        assert_eq!(texts(lines(b"one\n\r\n\ntwo\r\nthree")), ["one", "two", "three"]);
        assert_eq!(texts(lines(b"")), [""; 0]);
        assert_eq!(texts(lines("\u{feff}café\n".as_bytes())), ["café"]);
        let most = "x".repeat(TEXT_MAX);
        assert_eq!(texts(lines(format!("{most}\r\n{most}").as_bytes())), [&*most, &*most]);
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        assert!(matches!(&lines(b"h\0i\0\n\0")[..], [Err(_)]));
        let latin = lines(b"one\n\ncaf\xe9\nfour\n");
        assert!(matches!(&latin[..], [Ok(_), Err(error)] if error.starts_with("line 3 of stdin")));
        assert!(
            matches!(&lines(b"\xff\xfeh\0i\0")[..], [Err(error)] if error.starts_with("line 1"))
        );
    }

    #[test]
    fn a_long_line_becomes_several_messages() {
        let long = format!("{}\u{1f980}{}", "x".repeat(TEXT_MAX - 2), "y".repeat(TEXT_MAX));
        let all = lines(format!("one\n{long}\nthree\n").as_bytes());
        let texts: Vec<_> = all.into_iter().map(Result::unwrap).collect();
        assert_eq!((texts.len(), &*texts[0], &*texts[4]), (5, "one", "three"));
        assert_eq!(texts[1..4].concat(), long, "no character is lost or damaged");
    }

    #[test]
    fn an_unknown_outcome_asks_to_check_the_history() {
        let one = unknown("lost", 1, &("hi".into(), "hi".into())).to_string();
        assert!(one.contains("\"hi\" may have been sent") && one.contains("chat history"), "{one}");
        let many = unknown("lost", 3, &("a".into(), "c".into())).to_string();
        assert!(many.contains("3 messages, from \"a\" to \"c\""), "{many}");
    }
}
