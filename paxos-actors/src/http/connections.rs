//! Keeps room for new connections, so that probes get an answer while others fill the server.
//!
//! A connection is *busy* from the end of a request until its answer, or until the end of its
//! stream. Otherwise it *waits* for its client: for a handshake, a request or the rest of one. Busy
//! connections have a limit, and a crowded server closes those that have waited longest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Even in a crowd, a connection has this long for its request, or to take its answer.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// How often a drain looks at the connections.
const DRAIN_INTERVAL: Duration = Duration::from_millis(10);

/// The connections of one server.
pub(super) struct HttpConnections {
    /// The server accepts no more than this many.
    pub(super) max: usize,
    table: Mutex<ConnectionTable>,
}

/// One connection.
#[derive(Clone)]
pub(super) struct HttpConnection {
    all: Arc<HttpConnections>,
    number: u64,
}

/// Its connection is busy until this is dropped.
pub(super) struct BusyConnection(HttpConnection);

/// Its connection counts until this is dropped.
struct OpenConnection(HttpConnection);

#[derive(Default)]
struct ConnectionTable {
    next_number: u64,
    open: BTreeMap<u64, ConnectionState>,
    /// The requests of all busy connections.
    requests: usize,
    is_draining: bool,
}

struct ConnectionState {
    requests: usize,
    waits_since: Instant,
    evicted: Arc<Notify>,
}

impl HttpConnections {
    pub(super) fn new(max: usize) -> Arc<Self> {
        Arc::new(HttpConnections { max, table: Mutex::default() })
    }

    /// Serves a new connection until it ends, or until a newer one needs its place.
    pub(super) async fn serve<F: Future>(self: Arc<Self>, serve: impl FnOnce(HttpConnection) -> F) {
        let evicted = Arc::new(Notify::new());
        let number = self.table.lock().add(evicted.clone());
        let open = OpenConnection(HttpConnection { all: self.clone(), number });
        let make_room = async {
            while !self.make_room() {
                sleep(WAIT_MIN / 2).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = evicted.notified() => {}
            _ = serve(open.0.clone()) => {}
            () = make_room => {}
        }
    }

    /// Lets each connection end with its next answer: to close it earlier could lose a request on
    /// its way. Waits up to `limit` for those that began or completed an answer within that time.
    pub(super) async fn drain(&self, limit: Duration) {
        let last = {
            let mut table = self.table.lock();
            table.is_draining = true;
            table.next_number
        };
        let any_in_use = || {
            let table = self.table.lock();
            table.open.range(..=last).any(|(_, state)| state.waits_since.elapsed() < limit)
        };
        let drained = async {
            while any_in_use() {
                sleep(DRAIN_INTERVAL).await;
            }
        };
        timeout(limit, drained).await.ok();
    }

    fn is_crowded(&self, table: &ConnectionTable) -> bool {
        table.open.len() > self.max / 8 * 7
    }

    /// Returns false if the server is still crowded.
    fn make_room(&self) -> bool {
        let mut table = self.table.lock();
        while self.is_crowded(&table) {
            if table.evict_oldest().is_none() {
                return false;
            }
        }
        true
    }
}

impl HttpConnection {
    /// `None` if too many connections are busy. A probe ends soon, so it is exempt.
    pub(super) fn begin_request(&self, is_probe: bool) -> Option<BusyConnection> {
        let mut table = self.all.table.lock();
        if !is_probe && table.requests >= self.all.max / 4 * 3 {
            return None;
        }
        table.open.get_mut(&self.number)?.requests += 1;
        table.requests += 1;
        Some(BusyConnection(self.clone()))
    }

    /// Ends the connection, also during an answer.
    pub(super) fn close(&self) {
        if let Some(state) = self.all.table.lock().open.get(&self.number) {
            state.evicted.notify_one();
        }
    }

    /// Whether the connection should end after its answer.
    pub(super) fn should_close(&self) -> bool {
        let table = self.all.table.lock();
        table.is_draining || self.all.is_crowded(&table)
    }
}

impl Drop for BusyConnection {
    fn drop(&mut self) {
        let mut table = self.0.all.table.lock();
        table.requests -= 1;
        if let Some(state) = table.open.get_mut(&self.0.number) {
            state.requests -= 1;
            state.waits_since = Instant::now();
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.all.table.lock().open.remove(&self.0.number);
    }
}

impl ConnectionTable {
    fn add(&mut self, evicted: Arc<Notify>) -> u64 {
        self.next_number += 1;
        let state = ConnectionState { requests: 0, waits_since: Instant::now(), evicted };
        self.open.insert(self.next_number, state);
        self.next_number
    }

    fn evict_oldest(&mut self) -> Option<()> {
        let waiting = self.open.iter().filter(|(_, state)| state.requests == 0);
        let oldest = waiting.map(|(number, state)| (state.waits_since, *number)).min();
        let (_, number) = oldest.filter(|(since, _)| since.elapsed() >= WAIT_MIN)?;
        self.open.remove(&number).map(|state| state.evicted.notify_one())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;
    use tokio::task::JoinHandle;

    use super::*;

    pub(in crate::http) async fn connect(
        all: &Arc<HttpConnections>,
    ) -> (HttpConnection, JoinHandle<()>) {
        let (opened, connection) = oneshot::channel();
        let task = actix_rt::spawn(all.clone().serve(|connection| {
            opened.send(connection).ok();
            pending::<()>()
        }));
        (connection.await.unwrap(), task)
    }

    #[actix_rt::test]
    async fn busy_connections_stay_and_leave_room_for_a_probe() {
        let all = HttpConnections::new(8);
        let mut busy = Vec::new();
        for _ in 0..6 {
            let (connection, task) = connect(&all).await;
            busy.push((connection.begin_request(false).unwrap(), task));
        }
        let (refused, waiting) = connect(&all).await;
        assert!(refused.begin_request(false).is_none());
        let (probe, _) = connect(&all).await;
        waiting.await.unwrap();
        assert!(probe.begin_request(true).is_some() && !probe.should_close());
        assert!(busy.iter().all(|(_, task)| !task.is_finished()));
        busy.pop();
        assert!(probe.begin_request(false).is_some());
    }

    #[actix_rt::test]
    async fn a_drain_waits_for_the_last_answer_of_earlier_connections() {
        let all = HttpConnections::new(8);
        let (kept, task) = connect(&all).await;
        assert!(!kept.should_close());
        let mut drain = Box::pin(all.drain(Duration::from_secs(3600)));
        assert!(timeout(Duration::ZERO, &mut drain).await.is_err());
        let (later, _open) = connect(&all).await;
        assert!(kept.begin_request(false).is_some() && kept.should_close() && later.should_close());
        task.abort();
        timeout(Duration::from_secs(60), drain).await.unwrap();
    }

    #[actix_rt::test]
    async fn a_drain_ends_despite_a_silent_client() {
        let all = HttpConnections::new(8);
        let (_, silent) = connect(&all).await;
        timeout(Duration::from_secs(60), all.drain(DRAIN_INTERVAL)).await.unwrap();
        assert!(!silent.is_finished());
    }
}
