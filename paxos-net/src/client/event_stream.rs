//! A watch as a stream of decoded events.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use paxos_core::{Position, Slot};
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::error::ClientError;
use super::watcher::{Watched, Watcher};

/// The events of some topics, once and in order. Created by
/// [`ClientOf::watch`](super::ClientOf::watch).
///
/// It changes to another node if its node fails, and keeps trying while no node answers. It holds
/// at most one page of events. It never ends without an error.
#[must_use = "a stream fetches no events until it is polled"]
pub struct EventStream<E>(BoxStream<'static, Result<EventOf<E>, WatchError>>);

/// A decoded event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventOf<E> {
    /// A watch from this position continues with the next event, at any node.
    pub position: Position,
    /// The topic.
    pub topic: String,
    /// What the service has published.
    pub event: E,
}

/// Why an [`EventStream`] delivers no event.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The node no longer has some events. The stream continues after them.
    #[error("events below slot {} are gone: read the state again, and watch from there", next.0)]
    Lagged {
        /// The slot with which the stream continues.
        next: Slot,
    },
    /// The stream continues after an event that is too large or cannot be decoded. It ends after
    /// any other error.
    #[error(transparent)]
    Failed(#[from] ClientError),
}

impl<E: DeserializeOwned + Send + 'static> EventStream<E> {
    pub(super) fn new(watcher: Watcher) -> Self {
        EventStream(unfold(Some(watcher), next_item).fuse().boxed())
    }

    /// The next item. The future can be dropped at any time without losing events.
    pub async fn next(&mut self) -> Option<Result<EventOf<E>, WatchError>> {
        self.0.next().await
    }
}

impl<E> Stream for EventStream<E> {
    type Item = Result<EventOf<E>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl WatchError {
    /// The exit code of a program that stops with this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            WatchError::Lagged { .. } => 75,
            WatchError::Failed(error) => error.exit_code(),
        }
    }
}

/// An item, and the watcher if the stream continues.
async fn next_item<E: DeserializeOwned>(
    watcher: Option<Watcher>,
) -> Option<(Result<EventOf<E>, WatchError>, Option<Watcher>)> {
    let mut watcher = watcher?;
    loop {
        let before = watcher.after();
        let item = match watcher.next_as().await {
            Ok(Watched::Idle { .. }) => continue,
            Ok(Watched::Event { position, topic, event }) => Ok(EventOf { position, topic, event }),
            Ok(Watched::Lagged { next }) => Err(WatchError::Lagged { next }),
            // Only the error of a single event moves the watcher. Any other one would repeat.
            Err(error) if watcher.after() == before => return Some((Err(error.into()), None)),
            Err(error) => Err(error.into()),
        };
        return Some((item, Some(watcher)));
    }
}
