//! Clients that write to one room, followers that read it, and the check of the results.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use load::demo::DemoCluster;
use load::timeline::Timeline;
use parking_lot::Mutex;
use paxos_actors::client::{ClientConfig, ClientError};
use paxos_actors::{Client, NodeId};
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use chat::client::cursor::RoomUpdate;
use chat::client::follower::{Follower, FollowerEvent, Start};
use chat::client::say;
use chat::machine::message::{ChatMessage, Line};

/// Running clients that write to a room, each with its own certificate. Dropping this value aborts
/// them.
pub struct Writers {
    results: Arc<Mutex<WriterResults>>,
    working: JoinSet<anyhow::Result<()>>,
}

/// The results of all clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriterResults {
    /// The id and text of each acknowledged message.
    pub said: Vec<(u64, String)>,
    /// The texts of messages with an unknown outcome.
    pub unknown: Vec<String>,
    /// Whether the clients should stop.
    is_stopping: bool,
}

impl Writers {
    /// Starts a client for each name, with a certificate of its own. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// If a certificate or client cannot be created.
    pub fn start(
        names: &[&'static str],
        cluster: &DemoCluster,
        config: &ClientConfig,
        room: &'static str,
    ) -> anyhow::Result<Writers> {
        let results = Arc::default();
        let mut working = JoinSet::new();
        for name in names {
            let credentials = cluster.credentials(name)?;
            let client = Client::new(ClientConfig { credentials, ..config.clone() })?;
            working.spawn(write(client, name, room, Arc::clone(&results)));
        }
        Ok(Writers { results, working })
    }

    /// The number of acknowledged messages so far.
    pub fn said(&self) -> u64 {
        self.results.lock().said.len() as u64
    }

    /// Waits until each client finishes its current message, and returns all results.
    ///
    /// # Errors
    /// The first error of a client.
    pub async fn stop(mut self) -> anyhow::Result<WriterResults> {
        self.results.lock().is_stopping = true;
        while let Some(done) = self.working.join_next().await {
            done??;
        }
        Ok(std::mem::take(&mut self.results.lock()))
    }
}

/// Sends one message after another, each with a different text.
async fn write(
    client: Client,
    name: &str,
    room: &str,
    results: Arc<Mutex<WriterResults>>,
) -> anyhow::Result<()> {
    let mut number = 0u64;
    while !results.lock().is_stopping {
        number += 1;
        let text = format!("{name} {number}");
        match say(&client, room, vec![Line::now(text.as_str())]).await {
            Ok(Ok(said)) => results.lock().said.push((said.first, text)),
            Ok(Err(error)) => bail!("a message of {name} was rejected: {error}"),
            Err(ClientError::Unknown { .. }) => results.lock().unknown.push(text),
            // The message was certainly not sent. The client continues with the next one.
            Err(ClientError::Busy | ClientError::Unavailable(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    client.close().await;
    Ok(())
}

/// Running followers of a room, each starting at a different node. Dropping this value aborts them.
pub struct Followers {
    /// The messages that each follower received, in order.
    received: Arc<Mutex<Vec<Vec<ChatMessage>>>>,
    last_message: watch::Sender<Option<u64>>,
    working: JoinSet<anyhow::Result<()>>,
}

impl Followers {
    /// Starts one follower per node, each from the first message of the room. Must be called within
    /// a tokio runtime.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn start(
        config: &ClientConfig,
        nodes: &BTreeSet<NodeId>,
        room: &str,
        timeline: &Timeline,
    ) -> Result<Followers, ClientError> {
        let (last_message, until) = watch::channel(None);
        let received = Arc::new(Mutex::new(vec![Vec::new(); nodes.len()]));
        let mut working = JoinSet::new();
        for (place, node) in nodes.iter().enumerate() {
            let via = config.nodes.get(node).cloned();
            let follower =
                Follower::new(ClientConfig { via, ..config.clone() }, room, Start::At(1))?;
            let name = format!("the follower of node {}", node.0);
            let timeline = timeline.clone();
            let until = until.clone();
            let received = received.clone();
            working.spawn(async move {
                let receive = |message| received.lock()[place].push(message);
                receive_until(follower, &name, &timeline, until, receive).await
            });
        }
        Ok(Followers { received, last_message, working })
    }

    /// The id of the last message that all followers have received so far.
    pub fn reached(&self) -> u64 {
        let received = self.received.lock();
        let last = received.iter().map(|messages| messages.last().map_or(0, |last| last.id));
        last.min().unwrap_or(0)
    }

    /// Waits until every follower has received the message `last`. Returns the messages of each
    /// follower in the order of their arrival.
    ///
    /// # Errors
    /// If a follower does not receive it within `limit`, or fails with a permanent error.
    pub async fn finish(
        mut self,
        last: u64,
        limit: Duration,
    ) -> anyhow::Result<Vec<Vec<ChatMessage>>> {
        self.last_message.send(Some(last)).context("all followers have stopped")?;
        let received = async {
            while let Some(done) = self.working.join_next().await {
                done??;
            }
            anyhow::Ok(())
        };
        match timeout(limit, received).await {
            Ok(done) => done?,
            Err(_) => bail!("a follower did not receive #{last} within {limit:?}"),
        }
        Ok(std::mem::take(&mut self.received.lock()))
    }
}

async fn receive_until(
    mut follower: Follower,
    name: &str,
    timeline: &Timeline,
    mut until: watch::Receiver<Option<u64>>,
    receive: impl Fn(ChatMessage),
) -> anyhow::Result<()> {
    let mut last = 0;
    loop {
        if until.borrow_and_update().is_some_and(|last_message| last >= last_message) {
            follower.close().await;
            return Ok(());
        }
        let next = tokio::select! {
            next = follower.next() => next?,
            _ = until.changed() => continue,
        };
        match next {
            FollowerEvent::Update(RoomUpdate::Said(message)) => {
                last = message.id;
                receive(message);
            }
            FollowerEvent::Update(RoomUpdate::Gone { first, last }) => {
                bail!("{name}: #{first} to #{last} are deleted")
            }
            FollowerEvent::Moved { .. } => {
                let node = follower.node();
                timeline.print(format_args!("{name} continues at {node} after #{last}"))?;
            }
            FollowerEvent::CaughtUp(_) | FollowerEvent::Lagged => {}
        }
    }
}

/// Whether every follower received all messages once and in order: the result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DeliveryCheck {
    /// Acknowledged messages.
    pub said: u64,
    /// The lowest number of them that any follower received.
    pub seen: u64,
    /// Followers that received all of them.
    pub complete: usize,
    /// The number of followers.
    pub followers: usize,
    /// Acknowledged messages that a follower did not receive with the same number and text, summed
    /// over all followers.
    pub lost: u64,
    /// Messages that a follower received again or out of order, or that are in the room twice,
    /// summed over all followers.
    pub repeated: u64,
    /// Messages with an unknown outcome.
    pub unknown: u64,
}

impl DeliveryCheck {
    /// Compares the acknowledged messages with those that each follower received, in the order of
    /// arrival. All texts must be different.
    pub fn new(results: &WriterResults, received: &[Vec<ChatMessage>]) -> DeliveryCheck {
        let said = results.said.len() as u64;
        let mut seen = said;
        let mut complete = 0;
        let mut lost = 0;
        let mut repeated = 0;
        for messages in received {
            let by_id: BTreeMap<_, _> =
                messages.iter().map(|message| (message.id, message.text.as_str())).collect();
            let is_seen =
                |said: &&(u64, String)| by_id.get(&said.0).is_some_and(|text| *text == said.1);
            let saw = results.said.iter().filter(is_seen).count() as u64;
            seen = seen.min(saw);
            complete += usize::from(saw == said);
            lost += said - saw;
            repeated += repeats(messages);
        }
        DeliveryCheck {
            said,
            seen,
            complete,
            followers: received.len(),
            lost,
            repeated,
            unknown: results.unknown.len() as u64,
        }
    }

    /// Whether every follower received every message exactly once.
    pub fn is_good(&self) -> bool {
        self.lost == 0 && self.repeated == 0 && self.unknown == 0 && self.followers > 0
    }
}

/// The number of messages that are out of order or repeat an earlier text.
fn repeats(messages: &[ChatMessage]) -> u64 {
    let backwards = messages.windows(2).filter(|pair| pair[1].id <= pair[0].id).count();
    let texts: BTreeSet<_> = messages.iter().map(|message| &message.text).collect();
    let ids: BTreeSet<_> = messages.iter().map(|message| message.id).collect();
    (backwards + (ids.len() - texts.len().min(ids.len()))) as u64
}

impl fmt::Display for DeliveryCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DeliveryCheck { said, seen, complete, followers, lost, repeated, unknown } = self;
        write!(f, "said {said}, seen {seen} on {complete} of {followers}, ")?;
        write!(f, "lost {lost}, repeated {repeated}")?;
        if *unknown > 0 {
            write!(f, ", unknown {unknown}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(messages: &[(u64, &str)]) -> Vec<ChatMessage> {
        let message = |(id, text): &(u64, &str)| ChatMessage {
            id: *id,
            author: "ada".into(),
            said_at: 0,
            text: (*text).into(),
            chain: 0,
        };
        messages.iter().map(message).collect()
    }

    fn verdict(received: &[Vec<ChatMessage>]) -> DeliveryCheck {
        let said = [(1, "a"), (2, "b"), (3, "c")].map(|(id, text)| (id, text.to_owned()));
        let results = WriterResults { said: said.to_vec(), ..WriterResults::default() };
        DeliveryCheck::new(&results, received)
    }

    const ALL: [(u64, &str); 3] = [(1, "a"), (2, "b"), (3, "c")];

    #[test]
    fn the_line_of_a_good_run_is_as_documented() {
        let good = verdict(&[received(&ALL), received(&ALL), received(&ALL)]);
        assert!(good.is_good());
        assert_eq!(good.to_string(), "said 3, seen 3 on 3 of 3, lost 0, repeated 0");
        assert!(!verdict(&[]).is_good(), "a run without followers proves nothing");
    }

    #[test]
    fn a_message_that_one_follower_missed_is_lost() {
        let bad = verdict(&[received(&ALL), received(&[(1, "a"), (3, "c")])]);
        assert_eq!(bad.to_string(), "said 3, seen 2 on 1 of 2, lost 1, repeated 0");
        assert!(!bad.is_good());
        let other = verdict(&[received(&[(1, "a"), (2, "x"), (3, "c")])]);
        assert_eq!((other.lost, other.repeated), (1, 0));
    }

    #[test]
    fn repeated_and_late_messages_are_counted() {
        let again = verdict(&[received(&[(1, "a"), (2, "b"), (2, "b"), (3, "c")])]);
        assert_eq!((again.lost, again.repeated), (0, 1));
        let late = verdict(&[received(&[(1, "a"), (3, "c"), (2, "b")])]);
        assert_eq!((late.lost, late.repeated), (0, 1));
        let twice = verdict(&[received(&[(1, "a"), (2, "b"), (3, "c"), (4, "b")])]);
        assert_eq!((twice.lost, twice.repeated), (0, 1));
        assert!(!twice.is_good());
    }
}
