//! Passes the effects of an outbox to their handler, during one leadership.
//!
//! The table in the replica is the only durable state. A new leader begins again with all effects
//! that are not settled, which is why an effect can arrive more than once.
//!
//! The delivery is a client of its own node. It sends queries and commands with a mark, which the
//! replica answers instead of the service. Only its memory counts attempts. It reads the table only
//! when the `ReplicaSummary` shows a change or a repeat is due, so an idle node does not poll.

pub(super) mod handlers;
mod queue;

use std::error::Error;
use std::iter::successors;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use paxos_core::internal::{PendingOrder, PendingPage, PendingQuery, printable};
use paxos_core::{Encoding, Outbox, ReadLevel};
use paxos_net::Client;
use paxos_net::internal::{order_pending, read_pending};
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::queue::{AttemptFailure, DeliveryQueue};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::outbox";

/// The pause before a failed call to the cluster is repeated.
const CALL_PAUSE: Duration = Duration::from_millis(500);

/// The result of one attempt to deliver an effect. After an error, the leader tries again later,
/// unless the error is [`Undeliverable`].
pub type DeliveryResult = Result<(), Box<dyn Error + Send + Sync>>;

/// The error of a handler for an effect that no further attempt can deliver, such as a mail to an
/// address that does not exist. The effect becomes dead, and `pending list` shows this reason.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Undeliverable(pub String);

/// Delivers until it is cancelled. `outbox_end` changes when the table has new effects.
pub(super) async fn deliver<E, F>(
    outbox: Outbox<E>,
    handler: impl FnOnce(E, u64) -> F + Clone,
    client: Client,
    mut outbox_end: watch::Receiver<u64>,
    fencing_number: u64,
) where
    E: DeserializeOwned,
    F: Future<Output = DeliveryResult>,
{
    let mut queue = DeliveryQueue::new(outbox.name(), fencing_number);
    let mut attempts = FuturesUnordered::new();
    // Each of these has at most one call. Results that arrive meanwhile share the next log entry.
    let mut reading = FuturesUnordered::new();
    let mut settling = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        let end = *outbox_end.borrow_and_update();
        while attempts.len() < outbox.parallel_attempts()
            && let Some((started, content)) = queue.start(now)
        {
            let id = started.id;
            let handler = handler.clone();
            let attempt = attempt(content, move |effect| handler(effect, id), outbox.timeout());
            attempts.push(attempt.map(move |result| (started, result)));
        }
        if settling.is_empty()
            && let Some(order) = queue.take_results()
        {
            settling.push(settle(&client, order));
        }
        let may_read = reading.is_empty() && attempts.len() < outbox.parallel_attempts();
        if may_read && let Some(query) = queue.query(now, end) {
            reading.push(read(&client, query).map(move |page| (page, end)));
        }
        let repeat_at = queue.next_repeat().filter(|at| may_read && *at > now);
        tokio::select! {
            biased;
            Some(()) = settling.next() => {}
            Some((page, end)) = reading.next() => queue.on_page(Instant::now(), page, end),
            Some((started, result)) = attempts.next() => {
                queue.on_result(Instant::now(), started, result);
            }
            changed = outbox_end.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep_until(repeat_at.unwrap_or(now)), if repeat_at.is_some() => {}
        }
    }
}

async fn attempt<E, F>(
    content: Bytes,
    handler: impl FnOnce(E) -> F,
    limit: Duration,
) -> Result<(), AttemptFailure>
where
    E: DeserializeOwned,
    F: Future<Output = DeliveryResult>,
{
    let run = async move {
        let effect = Encoding::decode_known(&content)
            .map_err(|error| Undeliverable(format!("this program cannot decode it: {error}")))?;
        handler(effect).await
    };
    let (reason, is_final) = match timeout(limit, AssertUnwindSafe(run).catch_unwind()).await {
        Ok(Ok(Ok(()))) => return Ok(()),
        Ok(Ok(Err(error))) => describe(&*error),
        Ok(Err(_)) => ("its handler has panicked".to_owned(), false),
        Err(_) => (format!("its handler has not returned within {limit:?}"), false),
    };
    Err(AttemptFailure { reason, is_final })
}

/// The text of an error with all its causes, and whether one of them is [`Undeliverable`].
fn describe(error: &(dyn Error + 'static)) -> (String, bool) {
    let causes = || successors(Some(error), |&error| error.source());
    let texts: Vec<_> = causes().map(ToString::to_string).collect();
    (printable(texts.join(": ")), causes().any(|cause| cause.is::<Undeliverable>()))
}

/// The leader reads its own replica. If it was replaced without knowing it, it may deliver effects
/// that its successor has settled. Those are repeats like any other.
async fn read(client: &Client, query: PendingQuery) -> PendingPage {
    loop {
        match read_pending(client, &query, ReadLevel::Stale).await {
            Ok(page) => return page,
            Err(error) => tracing::debug!(target: LOG_TARGET, %error, "cannot read the outbox"),
        }
        sleep(CALL_PAUSE).await;
    }
}

async fn settle(client: &Client, order: PendingOrder) {
    while let Err(error) = order_pending(client, &order).await {
        tracing::debug!(target: LOG_TARGET, %error, "cannot record the results of deliveries");
        sleep(CALL_PAUSE).await;
    }
}
