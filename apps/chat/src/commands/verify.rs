//! `verify`: checks that nodes store the same messages.

use chat::client::comparison::{Comparison, Difference};
use chat::client::{digest, history};
use chat::machine::message::ChatMessage;
use chat::machine::room::{Digest, PAGE_MESSAGES_MAX, Span};
use clap::Args;
use paxos_actors::Client;
use paxos_actors::client::ReadLevel;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use serde::Serialize;

use crate::commands::shared::{escaped, missing_room, parse_room, time_of_day};

const EXAMPLES: &str = "\
Examples:
  chat verify --all-nodes tea
  chat verify --all-nodes tea -o json
  chat verify tea --via 127.0.0.1:7402    (check one node only)";

/// Check that all nodes store the same messages, or find the first difference
///
/// Each message contains a hash of itself and all earlier messages of its room. With --all-nodes,
/// the command compares these hashes on every node that stores messages. If they differ, it prints
/// the first message that differs; exit 1. Without --all-nodes, it reads the messages of one node
/// and verifies their hashes.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct VerifyRoom {
    /// Name of the room
    #[arg(value_parser = parse_room)]
    room: String,

    /// Compare the room on all nodes
    #[arg(long, conflicts_with_all = ["via", "level", "at_least"])]
    all_nodes: bool,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

/// The result of a comparison.
#[derive(Debug, Serialize)]
struct ComparedRoom<'a> {
    room: &'a str,
    /// The oldest stored message.
    from: u64,
    /// The newest message that was compared.
    upto: u64,
    /// The nodes that were compared.
    compared: Vec<u64>,
    /// The number of nodes that store messages.
    nodes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    difference: Option<Difference>,
}

/// The result of a check of one node.
#[derive(Debug, Serialize)]
struct Checked<'a> {
    room: &'a str,
    from: u64,
    upto: u64,
}

impl VerifyRoom {
    /// Compares all nodes, or checks one node, and prints the result.
    ///
    /// # Errors
    /// Client errors, or an error if the room does not exist or some nodes do not answer.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        self.common.with_client(async |client| {
            if self.all_nodes {
                self.compare(client, output).await
            } else {
                self.check(client, output).await
            }
        })
    }

    async fn compare(&self, client: &Client, output: &Output) -> anyhow::Result<Exit> {
        let newest = digest(client, &self.room, u64::MAX, ReadLevel::Linearizable).await?;
        let Digest { first, last, .. } = newest.answer;
        if first > last {
            return Err(missing_room(&self.room).into());
        }
        let config = self.common.client_config()?;
        let members = client.members_at(newest.source.next).await?.membership.members;
        let comparison =
            Comparison::of(&config, &members, (&self.room, newest.source.next)).await?;
        let nodes = comparison.nodes().count() + comparison.silent().len();
        let difference = comparison.first_difference(first, last).await?;
        let compared = comparison.nodes().map(|node| node.0).collect();
        let room = &self.room;
        let result = ComparedRoom { room, from: first, upto: last, compared, nodes, difference };
        output.result(result.text(), &result)?;
        for (node, why) in comparison.silent() {
            output.message(format_args!("node {}: {why}", node.0));
        }
        let silent = comparison.silent().len();
        comparison.close().await;
        if result.difference.is_some() {
            return Ok(Exit::CheckFailed);
        }
        if silent > 0 {
            let words = format!("{silent} of {nodes} nodes did not answer: try again");
            return Err(Fault::new(Exit::TryAgain, words).into());
        }
        Ok(Exit::Done)
    }

    /// Reads all messages of one node page by page and verifies their hashes.
    async fn check(&self, client: &Client, output: &Output) -> anyhow::Result<Exit> {
        let Digest { first: mut from, last: upto, .. } =
            digest(client, &self.room, 0, self.read.apply_to(client)?).await?.answer;
        // A client never reads an older state than before, so the other reads need no quorum.
        let stale = ReadLevel::Stale;
        if from > upto {
            return Err(missing_room(&self.room).into());
        }
        let mut before = digest(client, &self.room, from - 1, stale).await?.answer.chain;
        let mut next = from;
        while next <= upto {
            let span = (Span::After(next - 1), PAGE_MESSAGES_MAX as u64);
            let page = history(client, &self.room, span, stale).await?.answer;
            if page.first > next {
                // The oldest messages were deleted meanwhile: restart at the oldest one left.
                from = page.first;
                next = page.first;
                before = None;
            }
            for message in page.messages.iter().take_while(|message| message.id <= upto) {
                let follows = before.is_none_or(|before| message.continues(before));
                let is_due = message.id == next || message.may_skip(next);
                if !is_due || !follows {
                    let id = if is_due { message.id } else { next };
                    let words = format!("the hash of #{id} does not match the earlier messages");
                    return Err(Fault::new(Exit::CheckFailed, words).into());
                }
                next = message.id + 1;
                before = Some(message.chain);
            }
        }
        let checked = Checked { room: &self.room, from, upto };
        output.result(format_args!("intact from #{from} to #{upto}"), &checked)?;
        Ok(Exit::Done)
    }
}

impl ComparedRoom<'_> {
    fn text(&self) -> String {
        let ComparedRoom { from, upto, compared, nodes, difference, .. } = self;
        let Some(Difference { seq, have }) = difference else {
            return format!("identical to #{upto} on {} of {nodes}", compared.len());
        };
        if seq < from {
            return format!("the nodes differ in deleted messages before #{from}");
        }
        let mut text = format!("the first difference is #{seq}");
        for (node, message) in have {
            let has = message.as_ref().map_or("nothing".to_owned(), |message| {
                let ChatMessage { said_at, author, text, .. } = message;
                format!("{} {}  {}", time_of_day(*said_at), escaped(author), escaped(text))
            });
            text.push_str(&format!("\n  node {node}: {has}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(difference: Option<Difference>) -> ComparedRoom<'static> {
        ComparedRoom {
            room: "tea",
            from: 5,
            upto: 88_210,
            compared: vec![1, 2, 3],
            nodes: 3,
            difference,
        }
    }

    #[test]
    fn the_result_is_as_documented() {
        assert_eq!(compared(None).text(), "identical to #88210 on 3 of 3");
        let text = "hi\n".to_owned();
        let message = ChatMessage { id: 7, author: "ada".to_owned(), said_at: 0, text, chain: 1 };
        let have = [(1, Some(message)), (2, None)].into();
        let words = compared(Some(Difference { seq: 7, have })).text();
        let lines: Vec<_> = words.lines().collect();
        assert_eq!(lines[0], "the first difference is #7");
        assert_eq!(lines[1], r"  node 1: 00:00:00Z ada  hi\n");
        assert_eq!(lines[2], "  node 2: nothing");
        let gone = Difference { seq: 4, have: Default::default() };
        assert!(compared(Some(gone)).text().contains("before #5"));
        let json = serde_json::to_string(&compared(None)).unwrap();
        let whole = r#"{"room":"tea","from":5,"upto":88210,"compared":[1,2,3],"nodes":3}"#;
        assert_eq!(json, whole);
    }
}
