//! `say`: sends messages to a room, each exactly once.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use chat::MessageIds;
use chat::client::say;
use chat::machine::message::{Line, TEXT_MAX};
use chat::machine::{LINES_MAX, check_text};
use clap::Args;
use paxos_actors::Client;
use paxos_actors::client::ClientError;
use paxos_app::block_on;
use paxos_app::exit::{Exit, Fault, Signals};
use paxos_app::options::Common;
use paxos_app::output::Output;
use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::Receiver;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use utoipa::ToSchema;

use crate::commands::shared::{parse_room, warn};
use crate::commands::stdin_lines::StdinLines;

/// As the text of the message: send the lines of stdin.
const STDIN: &str = "-";

/// With messages from stdin, the longest outage of the cluster that loses none of them.
const OUTAGE_MAX: Duration = Duration::from_secs(12 * 3600);

/// With messages from stdin, the pause between two requests that keep the client connected.
const CONTACT_INTERVAL: Duration = Duration::from_secs(2);

/// After a stop, the longest wait for a line that stdin has reported as ready.
const LAST_LINE_TIMEOUT: Duration = Duration::from_secs(5);

/// The exit code that a shell shows after SIGHUP.
const HANGUP_CODE: u8 = 129;

/// No further lines join a command that has this many bytes of text, about the size of a batch.
const BYTES_MAX: usize = 128 << 10;

const EXAMPLES: &str = "\
Examples:
  chat say tea \"who wants some?\"
  chat say tea hello --identity ada    (the folder of `chat certs new client ada`)
  tail -f app.log | chat say logs -    (send each line as a message)";

/// Send a message to a room, under the name in your certificate
///
/// Prints the number of each message. With `-`, each line of stdin is a message in UTF-8. The lines
/// are sent in order; empty lines are skipped, and long lines become several messages. If the
/// cluster does not answer, the lines wait for up to 12 hours. The first message to a room creates
/// the room.
///
/// A line that is not UTF-8 is reported and skipped, and the exit code at the end of stdin is 64.
/// After SIGINT, SIGTERM or SIGHUP, waiting lines are sent until --timeout or a second signal. The
/// others are reported.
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

/// The lines that were taken from the queue, and are neither confirmed nor reported yet.
#[derive(Default)]
struct Batch {
    lines: Vec<Line>,
    /// Whether the cluster may get them or has got them.
    is_in_flight: bool,
}

/// The signals that end the input.
struct StopSignals {
    signals: Signals,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl SayInRoom {
    /// Sends the messages and prints their numbers.
    ///
    /// # Errors
    /// Client errors, a rejected message, bad lines, or an error while reading stdin.
    pub fn run(&self, output: &Output) -> anyhow::Result<ExitCode> {
        if self.text == STDIN {
            return block_on(self.say_stdin(output));
        }
        check_text(&self.text).map_err(|error| match self.text.len() {
            ..=TEXT_MAX => Fault::usage(error.to_string()),
            _ => Fault::usage(format!("{error}: `chat say ROOM -` splits long lines")),
        })?;
        let mut batch = Batch { lines: vec![Line::now(self.text.as_str())], is_in_flight: false };
        self.common.with_client(async |client| self.say(client, output, &mut batch).await)?;
        Ok(Exit::Done.into())
    }

    /// Invariant: however this ends, each line that was read is either sent or reported.
    async fn say_stdin(&self, output: &Output) -> anyhow::Result<ExitCode> {
        let mut common = self.common.clone();
        common.timeout = common.timeout.max(OUTAGE_MAX);
        let client = common.client()?;
        let mut signals = StopSignals::catch()?;
        let (StdinLines { mut messages, mut outcome }, stop) = StdinLines::start()?;
        let mut batch = Batch::default();
        let signal_code = Cell::new(None);
        let shutdown = async {
            signal_code.set(Some(signals.next().await));
            drop(stop);
            timeout(self.common.timeout, signals.next()).await.ok();
        };
        let send = async {
            loop {
                match self.say_all(&client, output, &mut messages, &mut batch).await {
                    // The signal may have closed stdout too, which must not cost any lines.
                    Err(error) if error.is::<io::Error>() && signal_code.get().is_some() => {}
                    sent => return sent,
                }
            }
        };
        let sent = tokio::select! {
            sent = send => sent,
            () = shutdown => Ok(()),
            never = stay_connected(&client) => match never {},
        };
        report_unsent(batch, messages).await;
        client.close().await;
        match (sent, outcome.try_recv().unwrap_or(Ok(())), signal_code.get()) {
            (Ok(()), Err(fault), None) => Err(fault.into()),
            (sent, read, signal_code) => {
                if let Err(fault) = read {
                    warn(fault.to_string());
                }
                sent.map(|()| signal_code.unwrap_or(Exit::Done.into()))
            }
        }
    }

    /// Sends lines as they arrive. Lines that arrive while a command is in flight are sent together
    /// in the next one. With one command at a time, the order is preserved even if nodes fail.
    async fn say_all(
        &self,
        client: &Client,
        output: &Output,
        messages: &mut Receiver<Line>,
        batch: &mut Batch,
    ) -> anyhow::Result<()> {
        while let Some(first) = messages.recv().await {
            let mut bytes = first.text.len();
            batch.lines.push(first);
            while batch.lines.len() < LINES_MAX
                && bytes < BYTES_MAX
                && let Ok(line) = messages.try_recv()
            {
                bytes += line.text.len();
                batch.lines.push(line);
            }
            let mut said = pin!(self.say(client, output, batch));
            match timeout(self.common.timeout, &mut said).await {
                Ok(said) => said?,
                Err(_) => {
                    output.message("no answer from the cluster: the messages wait");
                    said.await?;
                }
            }
        }
        Ok(())
    }

    /// Empties the batch, unless its lines certainly were not sent.
    async fn say(&self, client: &Client, output: &Output, batch: &mut Batch) -> anyhow::Result<()> {
        batch.is_in_flight = true;
        let said = say(client, &self.room, batch.lines.clone()).await;
        batch.is_in_flight = false;
        match said {
            Ok(Ok(MessageIds { first, last })) => {
                batch.lines.clear();
                Ok(self.print_numbers(output, first..=last).await?)
            }
            Ok(Err(error)) => Err(Fault::new(Exit::CheckFailed, error.to_string()).into()),
            Err(error) if error.certainly_not_applied() => Err(error.into()),
            Err(ClientError::Unknown { why, .. }) => {
                let text = unknown(&why, &std::mem::take(&mut batch.lines));
                Err(Fault::new(Exit::NoQuorum, text).into())
            }
            Err(error) => {
                batch.lines.clear();
                Err(error.into())
            }
        }
    }

    /// For lines from stdin, another thread prints. A full pipe would otherwise block this thread,
    /// which also handles the signals.
    async fn print_numbers(&self, output: &Output, mut ids: RangeInclusive<u64>) -> io::Result<()> {
        let output = output.clone();
        let room = self.room.clone();
        let mut print = move || {
            ids.try_for_each(|seq| {
                output.result(format_args!("#{seq}"), &Numbered { room: &room, seq })
            })
        };
        if self.text != STDIN {
            return print();
        }
        let (finish, printed) = oneshot::channel();
        thread::Builder::new().spawn(move || finish.send(print()).ok())?;
        printed.await.map_err(io::Error::other)?
    }
}

impl StopSignals {
    fn catch() -> io::Result<Self> {
        let kind = SignalKind::hangup();
        let hangup = if Signals::is_ignored(kind) { None } else { Some(signal(kind)?) };
        Ok(StopSignals { signals: Signals::catch()?, hangup })
    }

    /// Waits for a signal, and returns its exit code.
    async fn next(&mut self) -> ExitCode {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            exit = self.signals.next() => exit.into(),
            _ = hangup => HANGUP_CODE.into(),
        }
    }
}

/// Only a connected client learns of new members, and stdin can be silent for months.
async fn stay_connected(client: &Client) -> Infallible {
    loop {
        // The next line reports a lasting error.
        client.read_index().await.ok();
        sleep(CONTACT_INTERVAL).await;
    }
}

/// Reports the lines of the batch and of the queue. The reader of stdin must have been stopped.
async fn report_unsent(batch: Batch, mut messages: Receiver<Line>) {
    let Batch { lines: mut unsent, is_in_flight } = batch;
    if is_in_flight {
        warn(unknown("stopped before the answer", &std::mem::take(&mut unsent)));
    }
    while let Ok(Some(line)) = timeout(LAST_LINE_TIMEOUT, messages.recv()).await {
        unsent.push(line);
    }
    if !unsent.is_empty() {
        warn(format!("not sent: {}", describe(&unsent)));
    }
}

/// The text for an unknown outcome. Repeating the command could send the messages twice, so the
/// user must check the room first.
fn unknown(why: &str, lines: &[Line]) -> String {
    let comma = if lines.len() > 1 { "," } else { "" };
    format!(
        "outcome unknown ({why}): {}{comma} may have been sent or may yet be sent; \
         check with `chat history` before you repeat it",
        describe(lines)
    )
}

fn describe(lines: &[Line]) -> String {
    match lines {
        [] => "no message".to_owned(),
        [only] => format!("{:?}", only.text),
        [first, .., last] => {
            format!("{} messages, from {:?} to {:?}", lines.len(), first.text, last.text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_asks_to_check_the_history() {
        let one = unknown("lost", &[Line::now("hi")]);
        assert!(one.contains("\"hi\" may have been sent") && one.contains("chat history"), "{one}");
        let many = unknown("lost", &["a", "b", "c"].map(Line::now));
        assert!(many.contains("3 messages, from \"a\" to \"c\""), "{many}");
    }
}
