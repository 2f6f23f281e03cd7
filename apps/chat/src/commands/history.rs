//! `history`: prints the messages of a room.

use chat::client::history;
use chat::machine::room::{PAGE_MESSAGES_MAX, Span};
use clap::Args;
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;

use crate::commands::shared::{missing_room, parse_room, print, print_caught_up, print_deleted};

const EXAMPLES: &str = "\
Examples:
  chat history tea
  chat history tea --before 1799535036269272 --limit 50
  chat history tea --read stale -o json";

/// Print the messages of a room, oldest first
///
/// Times are UTC, from the clock of the client that sent the message.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ShowHistory {
    /// Name of the room
    #[arg(value_parser = parse_room)]
    room: String,

    /// Print only messages before the one with this number
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    before: Option<u64>,

    /// Maximum number of messages; the newest ones are printed
    #[arg(long, value_name = "N", default_value_t = 50)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    limit: u64,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

impl ShowHistory {
    /// Reads the room page by page, newest first, and prints it oldest first.
    ///
    /// # Errors
    /// Client errors, or an error if the room does not exist.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let mut before = self.before.unwrap_or(u64::MAX);
        let mut left = self.limit;
        let mut pages = Vec::new();
        let mut newest = None;
        let mut first = 1;
        self.common.with_client(async |client| {
            let level = self.read.apply_to(client)?;
            while left > 0 {
                let span = (Span::Before(before), left.min(PAGE_MESSAGES_MAX as u64));
                let read = history(client, &self.room, span, level).await?;
                newest.get_or_insert(read.with(read.answer.last));
                let answer = read.answer;
                first = answer.first;
                let Some(oldest) = answer.messages.first() else { break };
                before = oldest.id;
                left -= answer.messages.len() as u64;
                pages.push(answer.messages);
            }
            Ok(())
        })?;
        let Some(newest) = newest.filter(|newest| newest.answer >= first) else {
            return Err(missing_room(&self.room).into());
        };
        if left > 0 && first > 1 {
            print_deleted(output, &self.room, 1, first - 1)?;
        }
        for message in pages.iter().rev().flatten() {
            print(output, &self.room, message)?;
        }
        print_caught_up(output, &self.room, newest)?;
        Ok(Exit::Done)
    }
}
