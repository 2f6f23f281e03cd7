//! Clients that increment and read a counter, and record the results for the checkers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_checkers::counter_history::{Action, Call};
use paxos_checkers::stale_reads::StaleRead;
use paxos_checkers::sum::Sum;
use paxos_core::{Random, ReadLevel, Slot};
use paxos_machines::Trace;
use paxos_net::{Client, Read};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::byte_budget::Demand;
use crate::service::{PaddedAdd, PaddedSum};

/// A group of clients.
pub struct Clients {
    trace: Trace,
    clients: Vec<Client>,
    leases: bool,
    padding: Option<u64>,
    results: Arc<Mutex<Results>>,
    finishing: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

/// The results that clients recorded.
#[derive(Clone, Debug, Default)]
pub struct Results {
    /// Commands and linearizable reads.
    pub calls: Vec<Call>,
    /// Stale reads.
    pub stale: Vec<StaleRead>,
    /// The number of linearizable reads that were answered under a leader lease.
    pub lease_reads: u64,
    /// All operations that were started.
    pub demand: Demand,
    /// The first error of a call.
    pub error: Option<String>,
}

impl Clients {
    /// An empty group. With `leases`, its clients also use lease reads.
    pub fn new(trace: Trace, leases: bool) -> Self {
        let tasks = JoinSet::new();
        let results = Arc::default();
        let finishing = Arc::default();
        Clients { trace, clients: Vec::new(), leases, padding: None, results, finishing, tasks }
    }

    /// Further clients use the service [`PaddedSum`], with up to this many bytes in a command.
    pub fn set_padding(&mut self, bytes: u64) {
        self.padding = Some(bytes);
    }

    /// Adds a client. It stops once it has completed `operations` operations and
    /// [`Clients::finish`] was called. Between two operations it pauses for up to `pause`.
    pub fn add(&mut self, client: Client, operations: u64, pause: Duration, seed: u64) {
        let worker = Worker {
            name: format!("client/{}", self.clients.len()),
            client: client.clone(),
            trace: self.trace.clone(),
            leases: self.leases,
            padding: self.padding,
            newest: Slot(0),
            results: self.results.clone(),
            finishing: self.finishing.clone(),
            random: Random::new(seed),
        };
        self.clients.push(client);
        self.tasks.spawn(worker.work(operations, pause));
    }

    /// Each client stops once it has completed its number of operations.
    pub fn finish(&self) {
        self.finishing.store(true, Ordering::Relaxed);
    }

    /// Waits until all clients have stopped.
    pub async fn wait(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }

    /// Closes the connections of all clients.
    pub async fn close(&mut self) {
        for client in self.clients.drain(..) {
            client.close().await;
        }
    }

    /// The results so far.
    pub fn results(&self) -> Results {
        self.results.lock().clone()
    }
}

struct Worker {
    name: String,
    client: Client,
    trace: Trace,
    leases: bool,
    padding: Option<u64>,
    /// The newest slot that a read of this client has returned.
    newest: Slot,
    results: Arc<Mutex<Results>>,
    finishing: Arc<AtomicBool>,
    random: Random,
}

impl Worker {
    async fn work(mut self, operations: u64, pause: Duration) {
        let mut operations_left = operations;
        while operations_left > 0 || !self.finishing.load(Ordering::Relaxed) {
            operations_left = operations_left.saturating_sub(1);
            self.lock_results().demand.operations += 1;
            if self.random.below(4) == 0 {
                self.read().await;
            } else {
                self.add().await;
            }
            sleep(self.random.duration_below(pause)).await;
        }
    }

    async fn add(&mut self) {
        let by = 1 + self.random.below(9);
        let invoked = self.now();
        self.trace.event(&self.name, &by, || format!("adds {by}"));
        let reply = match self.padding.map(|most| self.random.below(most + 1)) {
            None => self.client.execute_as::<Sum>(&by).await,
            Some(bytes) => {
                self.lock_results().demand.bytes += bytes;
                self.client.execute_as::<PaddedSum>(&PaddedAdd::new(by, bytes)).await
            }
        };
        match reply {
            Ok(became) => {
                self.trace.event(&self.name, &became, || format!("receives {became}"));
                self.record(invoked, true, Action::Increment { by, became: Some(became) });
            }
            Err(error) => {
                // Excluded: whether an error under faults is justified, also for reads. Any call
                // may fail then.
                self.lock_results().error.get_or_insert(error.to_string());
                let is_certain = error.certainly_not_applied();
                let text = || format!("receives an error: {error}");
                self.trace.event(&self.name, &(is_certain, error.to_string()), text);
                if !is_certain {
                    self.record(invoked, false, Action::Increment { by, became: None });
                }
            }
        }
    }

    async fn read(&mut self) {
        let invoked = self.now();
        let newest = self.newest;
        // The client library guarantees that stale reads never go back to an older state.
        let (level, slot_min) = match self.random.below(8) {
            0..=2 => (ReadLevel::Stale, newest),
            // Excluded: lease reads in runs with clock jumps. They may be stale then.
            3 | 4 if self.leases => (ReadLevel::Lease, Slot(0)),
            _ => (ReadLevel::Linearizable, Slot(0)),
        };
        self.trace.event(&self.name, &level, || format!("reads {level:?}"));
        match self.client.query_as::<Sum>(&(), level).await {
            Ok(Read { answer: value, source }) => {
                let text = || format!("reads {value}, {source}");
                self.trace.event(&self.name, &(value, source), text);
                let slot = Slot(source.next.0 - 1);
                self.newest = slot.max(newest);
                if source.level != ReadLevel::Stale {
                    self.lock_results().lease_reads += u64::from(source.level == ReadLevel::Lease);
                    return self.record(invoked, true, Action::Read(value));
                }
                let age = source.behind_ms.map(|millis| millis * 1000);
                self.lock_results().stale.push(StaleRead { invoked, slot_min, slot, value, age });
            }
            Err(error) => {
                self.lock_results().error.get_or_insert(error.to_string());
                let text = || format!("receives an error: {error}");
                self.trace.event(&self.name, &error.to_string(), text);
            }
        }
    }

    fn now(&self) -> u64 {
        self.trace.elapsed().as_micros() as u64
    }

    fn lock_results(&self) -> MutexGuard<'_, Results> {
        self.results.lock()
    }

    fn record(&self, invoked: u64, answered: bool, action: Action) {
        let call = Call { invoked, answered: answered.then(|| self.now()), action };
        self.lock_results().calls.push(call);
    }
}
