//! Watches the events of a state machine, and changes to another node when one fails.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::Page;
use paxos_core::{Encoding, Event, Position, Slot, TopicFilter};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::error::ClientError;
use super::retries::FailedCall;
use super::typed::undecodable;
use super::{Client, unexpected};
use crate::wire::protocol::client::check_topics;
use crate::wire::protocol::{Call, Response};

/// Time limit for one request. A node without new events answers after this time.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of events per request.
const EVENTS_MAX: u64 = 1024;

/// Delay before a retry while no node is reachable or all are busy.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Watches topics from a position on. Created by [`Client::watch`].
#[derive(Clone)]
pub struct Watcher {
    client: Client,
    topics: Vec<TopicFilter>,
    after: Position,
    fetched: VecDeque<Event>,
    /// The position after the fetched events.
    end: Position,
}

/// What a watcher receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Watched<E = Bytes> {
    /// The next event.
    Event {
        /// The position of the event.
        position: Position,
        /// The topic of the event.
        topic: String,
        /// The content of the event.
        event: E,
    },
    /// Events of slots below this one are missing, because the node no longer has them. The watcher
    /// continues with this slot. An application that needs the missing information must read the
    /// state, and start a new watcher after the slot of that read.
    Lagged {
        /// The slot.
        next: Slot,
    },
    /// There were no further events for some seconds in the slots below this one.
    Idle {
        /// The slot.
        next: Slot,
    },
}

impl Client {
    /// Watches the events that the state machine publishes on some topics, after a position. To
    /// read the state and then receive every later event exactly once, start at
    /// [`Position::start_of`] with the `next` slot of the read. Any node can answer. If it fails or
    /// knows no leader, the watcher changes to another one.
    pub fn watch(&self, topics: Vec<TopicFilter>, after: Position) -> Watcher {
        let client = self.clone();
        Watcher { client, topics, after, fetched: VecDeque::new(), end: after }
    }

    /// Asks one node whether the service allows this watch, without waiting for an event.
    ///
    /// # Errors
    /// [`ClientError::Denied`] only if a state with all acknowledged commands denies it.
    /// [`ClientError::Refused`] if the topics exceed the limits of a watch. Any other error leaves
    /// the question open.
    pub async fn check_watch(
        &self,
        topics: Vec<TopicFilter>,
        after: Position,
    ) -> Result<(), ClientError> {
        check_topics(&topics).map_err(ClientError::Refused)?;
        match self.try_once(&Call::Watch { topics: topics.clone(), after, max: 0 }).await {
            Err(ClientError::Denied) => {}
            checked => return checked,
        }
        // The node may not have applied the grant yet.
        let after = Position::start_of(self.read_index().await?);
        let call = Call::Watch { topics, after, max: 0 };
        self.ask(&call, self.deadline()).await.map(drop).map_err(|failed| failed.error)
    }
}

impl Watched {
    /// Decodes the content of an event.
    ///
    /// # Errors
    /// [`ClientError::Undecodable`] and [`ClientError::ServiceFault`].
    pub fn decode<E: DeserializeOwned>(self) -> Result<Watched<E>, ClientError> {
        Ok(match self {
            Watched::Event { position, topic, event } => {
                let event = Encoding::decode_known(&event)
                    .map_err(|error| undecodable("an event", &error))?;
                Watched::Event { position, topic, event }
            }
            Watched::Lagged { next } => Watched::Lagged { next },
            Watched::Idle { next } => Watched::Idle { next },
        })
    }
}

impl Watcher {
    /// The position from which the watcher continues: that of the last event, or a later one if
    /// there were no further events up to it.
    pub fn after(&self) -> Position {
        self.after
    }

    /// Returns the next event, or another [`Watched`] value. The future can be dropped at any time
    /// without losing events.
    ///
    /// # Errors
    /// Only errors that a retry cannot resolve. While no node answers, the watcher keeps trying.
    pub async fn next(&mut self) -> Result<Watched, ClientError> {
        loop {
            if let Some(Event { position, topic, bytes }) = self.fetched.pop_front() {
                self.after = if self.fetched.is_empty() { self.end } else { position };
                return Ok(Watched::Event { position, topic, event: bytes });
            }
            match self.page().await? {
                Some(Page::Events { events, end }) if events.is_empty() => {
                    self.after = end;
                    self.end = end;
                    return Ok(Watched::Idle { next: end.slot });
                }
                Some(Page::Events { events, end }) => {
                    self.fetched = events.into();
                    self.end = end;
                }
                Some(Page::Lagged { next }) => {
                    self.after = Position::start_of(next);
                    return Ok(Watched::Lagged { next });
                }
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// [`Watcher::next`] with decoded events.
    ///
    /// # Errors
    /// Those of [`Watcher::next`], [`ClientError::Undecodable`] and [`ClientError::ServiceFault`].
    pub async fn next_as<E: DeserializeOwned>(&mut self) -> Result<Watched<E>, ClientError> {
        self.next().await?.decode()
    }

    /// One page of events, or `None` if no node answered.
    async fn page(&self) -> Result<Option<Page>, ClientError> {
        check_topics(&self.topics).map_err(ClientError::Refused)?;
        let topics = self.topics.clone();
        let after = self.after;
        let call = Call::Watch { topics, after, max: EVENTS_MAX };
        match self.client.ask(&call, Instant::now() + POLL_TIMEOUT).await {
            Ok((Response::Watched(page), _)) => Ok(Some(page)),
            Ok(_) => Err(unexpected()),
            Err(FailedCall { error, .. }) => match error {
                ClientError::Busy
                | ClientError::Unavailable(_)
                | ClientError::Unreachable { .. } => Ok(None),
                error => Err(error),
            },
        }
    }
}
