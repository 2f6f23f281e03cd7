//! `tail`: prints the newest messages of a room and, with `-f`, new ones as they arrive.

use chat::client::cursor::RoomUpdate;
use chat::client::follower::{Follower, FollowerEvent, Start};
use chat::client::history;
use chat::machine::room::Span;
use clap::Args;
use paxos_actors::Client;
use paxos_actors::client::{ClientConfig, ReadLevel, ReadSource};
use paxos_app::block_on;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use tokio::time::{Instant, timeout_at};

use crate::commands::shared::{missing_room, parse_room, print, print_caught_up, print_deleted};

/// A node that was up to date this many milliseconds ago counts as working.
const CURRENT_MS: u64 = 3000;

const EXAMPLES: &str = "\
Examples:
  chat tail tea
  chat tail tea -f --via 3    (start at node 3; use another node if it fails)
  chat tail tea -f --from 88211 -o json";

/// Print the newest messages of a room and, with -f, new ones as they arrive
///
/// Each message is printed once and in order. If the node fails, the command continues at another
/// node after the last printed message. Times are UTC, from the clock of the client that sent the
/// message.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("via", |via| {
    via.value_name("ADDR|NODE").help("Start at this node; if it fails, continue at another")
}))]
pub struct TailRoom {
    /// Name of the room; with -f, it does not have to exist yet
    #[arg(value_parser = parse_room)]
    room: String,

    /// Continue with new messages as they arrive
    #[arg(short, long, conflicts_with_all = ["level", "at_least"])]
    follow: bool,

    /// Number of existing messages to print first
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20, conflicts_with = "from")]
    lines: u64,

    /// Start with the message of this number, or with the oldest message
    #[arg(long, value_name = "ID|start", value_parser = parse_from)]
    from: Option<u64>,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

impl TailRoom {
    /// Prints messages until all are printed or, with `-f`, until a signal arrives.
    ///
    /// # Errors
    /// If the room does not exist or no node answers. With `-f`, only permanent errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        block_on(output.while_read(async {
            // The follower leaves the node of `--via` if it fails.
            let client = Client::new(ClientConfig { via: None, ..self.common.client_config()? })?;
            if self.follow {
                return output.with_outage_reports(&client, self.follow(None, output)).await;
            }
            let confirmed = self.confirm(&client).await;
            client.close().await;
            self.follow(Some(confirmed?), output).await
        }))
    }

    /// The oldest state that fulfils `--read`. The follower itself asks no quorum.
    async fn confirm(&self, client: &Client) -> anyhow::Result<ReadSource> {
        let level = self.read.apply_to(client)?;
        if level == ReadLevel::Stale {
            return Ok(ReadSource { level, next: self.read.first_unneeded(), behind_ms: None });
        }
        Ok(history(client, &self.room, (Span::Before(u64::MAX), 0), level).await?.source)
    }

    /// `confirmed` is `None` with `-f`, which receives the missing messages later.
    async fn follow(&self, confirmed: Option<ReadSource>, output: &Output) -> anyhow::Result<Exit> {
        let start = self.from.map_or(Start::Newest(self.lines), Start::At);
        let mut follower = Follower::new(self.common.client_config()?, &self.room, start)?;
        if let Some(confirmed) = confirmed {
            follower.read_from(confirmed.next);
        }
        // Why the follower has left its last node, until it finds one that works.
        let mut trouble = None;
        let mut deadline = Instant::now() + self.common.timeout;
        loop {
            let heard = if self.follow {
                follower.next().await?
            } else {
                match timeout_at(deadline, follower.next()).await {
                    Ok(heard) => heard?,
                    Err(_) => {
                        let why = trouble.unwrap_or_else(|| "no answer in time".to_owned());
                        let text = format!("could not read from any node: {why}");
                        return Err(Fault::new(Exit::NoQuorum, text).into());
                    }
                }
            };
            // Moving to another node is no progress, so it does not extend the deadline.
            if !matches!(heard, FollowerEvent::Moved { .. }) {
                deadline = Instant::now() + self.common.timeout;
            }
            match heard {
                FollowerEvent::Update(RoomUpdate::Said(message)) => {
                    print(output, &self.room, &message)?;
                    trouble = None;
                }
                FollowerEvent::Update(RoomUpdate::Gone { first, last }) => {
                    print_deleted(output, &self.room, first, last)?;
                }
                // During an outage, the follower catches up with the same old state in each round.
                FollowerEvent::CaughtUp(newest)
                    if self.follow
                        && trouble.is_some()
                        && newest.source.behind_ms.is_none_or(|behind| behind > CURRENT_MS) => {}
                FollowerEvent::CaughtUp(mut newest) => {
                    trouble = None;
                    if let Some(confirmed) = confirmed
                        && confirmed.level != ReadLevel::Stale
                    {
                        newest.source = ReadSource { next: newest.source.next, ..confirmed };
                    }
                    print_caught_up(output, &self.room, newest)?;
                    if !self.follow {
                        follower.close().await;
                        return match newest.answer {
                            0 => Err(missing_room(&self.room).into()),
                            _ => Ok(Exit::Done),
                        };
                    }
                }
                FollowerEvent::Lagged => {
                    output.message("too slow for the events of the node: reading missed messages");
                }
                FollowerEvent::Moved { from, to, why } => {
                    if trouble.is_none() {
                        output.message(format_args!(
                            "left {from}: {why}; continuing at {to}, or at the next node that works"
                        ));
                    }
                    trouble = Some(why);
                }
            }
        }
    }
}

/// Parses the value of `--from`.
fn parse_from(text: &str) -> Result<u64, String> {
    if text == "start" {
        return Ok(1);
    }
    let id = text.strip_prefix('#').unwrap_or(text).parse().ok().filter(|id| *id > 0);
    id.ok_or_else(|| format!("{text:?} is neither the number of a message, from 1, nor `start`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn from_accepts_a_number_or_start() {
        assert_eq!(parse_from("start"), Ok(1));
        assert_eq!(parse_from("88211"), Ok(88_211));
        assert_eq!(parse_from("#7"), Ok(7));
        for wrong in ["", "0", "-1", "end", "7x", "#"] {
            assert!(parse_from(wrong).unwrap_err().contains("start"), "{wrong}");
        }
    }
}
