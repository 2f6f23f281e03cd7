//! Clients that run in the background and record their history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use counter::{Answer, CounterCommand, CounterError, CounterService, Query};
use paxos_checkers::counter_history::{Action, Call, check};
use paxos_core::{ReadLevel, SessionId};
use paxos_net::{Client, ClientConfig, ClientError};
use tokio::task::JoinSet;

use crate::processes::wait::{TIMEOUT, until};

/// The timeout of one attempt. The next attempt uses the same request id.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// One in this many operations is a read.
const READ_EVERY: u64 = 4;
/// Clients send this many increments without a pause after each awaited one, so that the next fault
/// of the test meets a busy cluster.
const BURST: u64 = 100;
/// The pause after each other operation. Without it, the clients and their nodes would take all
/// processor time for as long as a test waits for a timer.
const PAUSE: Duration = Duration::from_millis(40);

/// Clients that increment and read one counter. Each client has one outstanding operation and
/// repeats it until it gets an answer, so no outcome is unknown.
pub struct Load {
    stopping: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    awaited: Arc<AtomicU64>,
    thread: JoinHandle<Vec<Call>>,
}

impl Load {
    /// Starts clients. No other client may use the counter.
    pub fn start(mut config: ClientConfig, clients: u64, counter: &str) -> Load {
        config.timeout = ATTEMPT_TIMEOUT;
        let stopping = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let awaited = Arc::new(AtomicU64::new(0));
        let worker = Worker {
            config,
            counter: counter.to_owned(),
            stopping: stopping.clone(),
            acknowledged: acknowledged.clone(),
            awaited: awaited.clone(),
            start: Instant::now(),
        };
        let thread = thread::spawn(move || worker.run(clients));
        Load { stopping, acknowledged, awaited, thread }
    }

    /// The number of acknowledged increments.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `more` further increments are acknowledged.
    pub fn await_more(&self, more: u64) {
        let target = self.acknowledged() + more;
        self.awaited.store(target, Ordering::Relaxed);
        until("increments are acknowledged", || {
            (self.acknowledged() >= target || self.thread.is_finished()).then_some(())
        });
        assert!(self.acknowledged() >= target, "a client has failed");
    }

    /// Stops the clients after their current operation, and checks that their history is
    /// linearizable and that every increment counted once. Returns the number of increments.
    ///
    /// # Panics
    /// If the check fails.
    pub fn stop(self) -> u64 {
        self.stopping.store(true, Ordering::Relaxed);
        let calls = self.thread.join().expect("no client has failed");
        check(&calls).unwrap_or_else(|violation| panic!("{violation}"));
        self.acknowledged.load(Ordering::Relaxed)
    }
}

struct Worker {
    config: ClientConfig,
    counter: String,
    stopping: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    awaited: Arc<AtomicU64>,
    start: Instant,
}

impl Worker {
    fn run(self, clients: u64) -> Vec<Call> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime can be created").block_on(async {
            let worker = Arc::new(self);
            let mut tasks = JoinSet::new();
            for _ in 0..clients {
                tasks.spawn(worker.clone().run_client());
            }
            tasks.join_all().await.into_iter().flatten().collect()
        })
    }

    async fn run_client(self: Arc<Self>) -> Vec<Call> {
        let client = Client::new(self.config.clone()).expect("the configuration is valid");
        let session = retry(|| client.open()).await;
        let mut calls = Vec::new();
        let mut sequence = 0;
        let mut index = 0;
        while !self.stopping.load(Ordering::Relaxed) {
            index += 1;
            let invoked = self.now();
            let action = if index % READ_EVERY == 0 {
                Action::Read(self.read(&client).await)
            } else {
                sequence += 1;
                let became = Some(self.increment(&client, session, sequence).await);
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                Action::Increment { by: 1, became }
            };
            calls.push(Call { invoked, answered: Some(self.now()), action });
            let burst_end = self.awaited.load(Ordering::Relaxed) + BURST;
            if self.acknowledged.load(Ordering::Relaxed) >= burst_end {
                tokio::time::sleep(PAUSE).await;
            }
        }
        client.close().await;
        calls
    }

    async fn increment(&self, client: &Client, session: SessionId, sequence: u64) -> u64 {
        let command = CounterCommand::Incr { name: self.counter.clone(), by: 1 };
        let bytes = Bytes::from(postcard::to_stdvec(&command).expect("a command can be encoded"));
        let reply = retry(|| client.execute_in(session, sequence, bytes.clone())).await;
        let reply: Result<u64, CounterError> =
            postcard::from_bytes(&reply).expect("the reply can be decoded");
        reply.expect("the counter does not overflow")
    }

    async fn read(&self, client: &Client) -> u64 {
        let query = Query::Get { name: self.counter.clone() };
        let attempt = || client.query_as::<CounterService>(&query, ReadLevel::Linearizable);
        match retry(attempt).await.answer {
            Answer::Value(value) => value,
            Answer::Page(page) => panic!("{page:?} is not a value"),
        }
    }

    fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }
}

/// Repeats an operation until it gets an answer.
async fn retry<T, F>(mut attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, ClientError>>,
{
    let start = Instant::now();
    loop {
        match attempt().await {
            Ok(answer) => return answer,
            Err(error @ ClientError::Rejected(_)) => panic!("{error}"),
            Err(error) => {
                assert!(start.elapsed() < TIMEOUT, "no answer within {TIMEOUT:?}: {error}")
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
