//! A watch as a stream of decoded events.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use paxos_core::{Position, Slot};
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::error::ClientError;
use super::watcher::{Watched, Watcher};

/// The events of some topics, once and in order. Created by
/// [`ClientOf::watch`](crate::ClientOf::watch).
///
/// It changes to another node if its node fails, and keeps trying while no node answers. It holds
/// at most one page of events. It never ends without an error.
#[must_use = "a stream fetches no events until it is polled"]
pub struct EventStream<E> {
    steps: BoxStream<'static, WatchStep<E>>,
    after: Position,
}

/// What one call of the watcher has returned.
struct WatchStep<E> {
    /// `None` if the topics were quiet.
    item: Option<Result<EventOf<E>, WatchError>>,
    after: Position,
}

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
    /// One event is too large or cannot be decoded. The stream continues after it.
    #[error("{error}")]
    Skipped {
        /// A watch from this position continues with the next event.
        position: Position,
        /// The reason.
        error: ClientError,
    },
    /// No retry resolves this error. The stream ends.
    #[error(transparent)]
    Failed(#[from] ClientError),
}

impl<E: DeserializeOwned + Send + 'static> EventStream<E> {
    pub(super) fn new(watcher: Watcher) -> Self {
        EventStream {
            after: watcher.after(),
            steps: unfold(Some(watcher), next_step).fuse().boxed(),
        }
    }

    /// A watch from this position continues with the next item. While the stream is polled, the
    /// position also advances on quiet topics, about every 20 s.
    pub fn after(&self) -> Position {
        self.after
    }

    /// The next item. The future can be dropped at any time without losing events.
    pub async fn next(&mut self) -> Option<Result<EventOf<E>, WatchError>> {
        StreamExt::next(self).await
    }
}

impl<E> Stream for EventStream<E> {
    type Item = Result<EventOf<E>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(WatchStep { item, after }) = ready!(self.steps.poll_next_unpin(context)) {
            self.after = after;
            if item.is_some() {
                return Poll::Ready(item);
            }
        }
        Poll::Ready(None)
    }
}

impl WatchError {
    /// The exit code of a program that stops with this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            WatchError::Lagged { .. } => 75,
            WatchError::Skipped { error, .. } | WatchError::Failed(error) => error.exit_code(),
        }
    }
}

/// A step, and the watcher if the stream continues.
async fn next_step<E: DeserializeOwned>(
    watcher: Option<Watcher>,
) -> Option<(WatchStep<E>, Option<Watcher>)> {
    let mut watcher = watcher?;
    let watched = watcher.next().await;
    let after = watcher.after();
    let continues = watched.is_ok();
    let item = match watched.map(|watched| watched.decode()) {
        Ok(Ok(Watched::Idle { .. })) => None,
        Ok(Ok(Watched::Event { position, topic, event })) => {
            Some(Ok(EventOf { position, topic, event }))
        }
        Ok(Ok(Watched::Lagged { next })) => Some(Err(WatchError::Lagged { next })),
        Ok(Err(error)) => Some(Err(WatchError::Skipped { position: after, error })),
        Err(error) => Some(Err(error.into())),
    };
    Some((WatchStep { item, after }, continues.then_some(watcher)))
}
