//! Follows a room: every message once and in order, even if nodes fail.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use paxos_actors::Client;
use paxos_actors::client::{
    ClientConfig, ClientError, Read, ReadLevel, ReadSource, Watched, Watcher,
};
use paxos_actors::service::{Position, Slot};
use tokio::time::sleep;

use crate::client::cursor::{Cursor, OutOfOrder, RoomUpdate};
use crate::client::history;
use crate::client::node_ring::NodeRing;
use crate::machine::room::{RoomPage, Span};
use crate::machine::{ChatEvent, ChatService, topic_filters};

/// After this time without an event, the follower reads from the node to check that it still works.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout of a request. The follower then moves to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A request gets at least this number of round trips: enough to connect and to read a full page.
const REQUEST_ROUND_TRIPS: u32 = 12;

/// A node that was last up to date this long ago counts as disconnected from the cluster. The
/// follower then moves to another node. At least six round trips.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(3);

/// Delay before the next round after all nodes have failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Where a follower starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With this number of the newest existing messages.
    Newest(u64),
    /// With the message that has this id.
    At(u64),
}

/// An event that a follower reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerEvent {
    /// The next message, or deleted ones.
    Update(RoomUpdate),
    /// The follower has received every message of its node. Reported once per node. The answer is
    /// the id of the newest message, or 0 if there is none yet.
    CaughtUp(Read<u64>),
    /// The follower was too slow, and the node no longer stores the missed events. The follower
    /// reads the missed messages from the node's state.
    Lagged,
    /// The node failed, and the follower continues at another one.
    Moved {
        /// The address of the failed node.
        from: String,
        /// The address of the next node.
        to: String,
        /// Why the follower left the first node.
        why: String,
    },
}

/// Follows a room from a given message: it reads the existing messages from the state and then
/// watches for events. It buffers at most one page of messages. [`Cursor`] ensures that each
/// message is reported once and in order. It learns of new, moved and removed members from its
/// node.
pub struct Follower {
    config: ClientConfig,
    room: String,
    start: Start,
    /// Each node must have applied the slots below this one before the follower reads from it.
    needed: Slot,
    nodes: NodeRing,
    client: Client,
    /// Consecutive failures of nodes.
    failures: usize,
    /// A refusal among these failures. Another program may have taken over the address of a removed
    /// node, so it counts only if no other node works.
    refusal: Option<ClientError>,
    /// The position in the room; `None` until the first message is known.
    cursor: Option<Cursor>,
    /// Receives events once the cursor has caught up.
    watcher: Watcher,
    /// Whether [`FollowerEvent::CaughtUp`] was reported for the current node.
    reported_caught_up: bool,
    news: VecDeque<RoomUpdate>,
    notes: VecDeque<FollowerEvent>,
}

impl Follower {
    /// Follows a room. If the configuration names a node, the follower starts there. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn new(config: ClientConfig, room: &str, start: Start) -> Result<Self, ClientError> {
        let config = ClientConfig { timeout: REQUEST_TIMEOUT, ..config };
        let nodes = NodeRing::new(&config.nodes, config.via.as_deref())?;
        let client = connect(nodes.pin(&config))?;
        client.check_service::<ChatService>()?;
        let watcher = watch(&client, room, Slot(0));
        Ok(Follower {
            config,
            room: room.to_owned(),
            start,
            needed: Slot(0),
            nodes,
            client,
            watcher,
            failures: 0,
            refusal: None,
            cursor: match start {
                Start::At(id) => Some(Cursor::before(id)),
                Start::Newest(_) => None,
            },
            reported_caught_up: false,
            news: VecDeque::new(),
            notes: VecDeque::new(),
        })
    }

    /// Reads only from a state that has applied all slots below `next`.
    pub fn read_from(&mut self, next: Slot) {
        self.needed = next;
    }

    /// The address of the current node.
    pub fn node(&self) -> &str {
        self.nodes.address()
    }

    /// Waits for the next message or report. Cancel safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// Only permanent errors, which neither a retry nor another node can fix.
    pub async fn next(&mut self) -> Result<FollowerEvent, ClientError> {
        loop {
            if let Some(news) = self.news.pop_front() {
                return Ok(FollowerEvent::Update(news));
            }
            if let Some(note) = self.notes.pop_front() {
                return Ok(note);
            }
            match self.listen().await {
                Ok(None) => {
                    self.failures = 0;
                    self.refusal = None;
                }
                Ok(Some(why)) => self.move_to_next_node(why).await?,
                Err(error @ (ClientError::Certificate(_) | ClientError::OtherService { .. })) => {
                    let why = error.to_string();
                    self.refusal = Some(error);
                    self.move_to_next_node(why).await?;
                }
                Err(error) if !error.may_be_temporary() => return Err(error),
                Err(error) => self.move_to_next_node(error.to_string()).await?,
            }
        }
    }

    /// Closes the connection.
    pub async fn close(self) {
        self.client.close().await;
    }

    /// Reads the next page or waits for an event. Returns the reason if the follower must leave the
    /// node.
    async fn listen(&mut self) -> Result<Option<String>, ClientError> {
        self.client.read_from(self.needed);
        let Some(cursor) = &mut self.cursor else { return self.begin().await.map(|()| None) };
        if !cursor.is_caught_up() {
            let read = read_page(&self.client, &self.room, cursor).await?;
            return self.process_page(read).map(|()| None);
        }
        match wait(&mut self.watcher, &self.client, &self.room, cursor).await? {
            Waited::Event(Watched::Event { position, event: ChatEvent::Said(message), .. }) => {
                cursor.receive(position.slot, message, &mut self.news);
            }
            Waited::Event(Watched::Lagged { .. }) => {
                cursor.lag();
                self.notes.push_back(FollowerEvent::Lagged);
            }
            Waited::Event(Watched::Idle { .. }) => {}
            Waited::Found(read) => self.process_page(read)?,
            Waited::Disconnected(source) => {
                return Ok(Some(format!("it is disconnected from the cluster ({source})")));
            }
        }
        Ok(None)
    }

    /// Finds the first message for [`Start::Newest`].
    async fn begin(&mut self) -> Result<(), ClientError> {
        let Start::Newest(count) = self.start else { return Ok(()) };
        let newest = (Span::Before(u64::MAX), 0);
        let page = history(&self.client, &self.room, newest, ReadLevel::Stale).await?.answer;
        let first = if page.may_have_gaps() {
            self.count_back(page.last + 1, count).await?
        } else {
            (page.last + 1).saturating_sub(count).max(page.first)
        };
        self.cursor = Some(Cursor::before(first));
        Ok(())
    }

    /// The id that lies `count` messages before `id`, or that of the oldest message.
    async fn count_back(&self, mut id: u64, mut count: u64) -> Result<u64, ClientError> {
        while count > 0 {
            let span = (Span::Before(id), count);
            let page = history(&self.client, &self.room, span, ReadLevel::Stale).await?.answer;
            let Some(oldest) = page.messages.first() else { break };
            id = oldest.id;
            count = count.saturating_sub(page.messages.len() as u64);
        }
        Ok(id)
    }

    /// Processes a page. After the last page, it starts to watch for later events.
    fn process_page(&mut self, read: Read<RoomPage>) -> Result<(), ClientError> {
        let Some(cursor) = &mut self.cursor else { return Ok(()) };
        let newest = read.with(read.answer.last);
        let next = read.source.next;
        let disorder = |error: OutOfOrder| ClientError::Undecodable(error.to_string());
        cursor.read(next, read.answer, &mut self.news).map_err(disorder)?;
        if cursor.is_caught_up() {
            self.watcher = watch(&self.client, &self.room, next);
            if !self.reported_caught_up {
                self.reported_caught_up = true;
                self.notes.push_back(FollowerEvent::CaughtUp(newest));
            }
        }
        Ok(())
    }

    /// Moves to the next node, after a delay if all nodes have failed.
    async fn move_to_next_node(&mut self, why: String) -> Result<(), ClientError> {
        self.failures += 1;
        let (first_slot, members) = self.client.member_addresses();
        self.nodes.set_members(first_slot, members);
        if self.failures.is_multiple_of(self.nodes.len()) {
            if let Some(refusal) = self.refusal.take() {
                return Err(refusal);
            }
            sleep(RETRY_DELAY).await;
        }
        let from = self.node().to_owned();
        self.nodes.advance();
        let to = self.node().to_owned();
        self.client = connect(self.nodes.pin(&self.config))?;
        if let Some(cursor) = &mut self.cursor {
            cursor.lag();
        }
        self.reported_caught_up = false;
        if from != to {
            self.notes.push_back(FollowerEvent::Moved { from, to, why });
        }
        Ok(())
    }
}

fn connect(config: ClientConfig) -> Result<Client, ClientError> {
    Ok(Client::new(config)?.with_adaptive_timeout(REQUEST_ROUND_TRIPS))
}

/// The result of waiting for an event.
enum Waited {
    /// The node sent an event.
    Event(Watched<ChatEvent>),
    /// The node sent no event, but its state has new messages.
    Found(Read<RoomPage>),
    /// The node is disconnected from the cluster.
    Disconnected(ReadSource),
}

/// Waits for an event, and reads from the node at intervals to check that it still works.
async fn wait(
    watcher: &mut Watcher,
    client: &Client,
    room: &str,
    cursor: &Cursor,
) -> Result<Waited, ClientError> {
    let mut event = pin!(watcher.next_as());
    loop {
        tokio::select! {
            event = &mut event => return Ok(Waited::Event(event?)),
            () = sleep(CHECK_INTERVAL) => {}
        }
        let read = read_page(client, room, cursor).await?;
        if is_disconnected(read.source.behind_ms, client.round_trip()) {
            return Ok(Waited::Disconnected(read.source));
        }
        // The node may have too many watchers to accept another one.
        if cursor.has_updates(read.source.next, &read.answer) {
            return Ok(Waited::Found(read));
        }
    }
}

/// Reads [`Cursor::next_page`] from the state of a node, for [`Cursor::read`].
///
/// # Errors
/// Client errors.
pub async fn read_page(
    client: &Client,
    room: &str,
    cursor: &Cursor,
) -> Result<Read<RoomPage>, ClientError> {
    client.read_from(cursor.next_slot());
    history(client, room, cursor.next_page(), ReadLevel::Stale).await
}

/// Watches for messages of a room that are applied from slot `next` on.
pub fn watch(client: &Client, room: &str, next: Slot) -> Watcher {
    client.watch(topic_filters(room), Position::start_of(next))
}

fn is_disconnected(behind_ms: Option<u64>, round_trip: Duration) -> bool {
    let limit = DISCONNECTED_AFTER.max(6 * round_trip);
    behind_ms.is_none_or(|behind| Duration::from_millis(behind) > limit)
}
