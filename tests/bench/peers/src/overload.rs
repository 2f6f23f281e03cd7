//! Offers the counter twice its capacity. Calls arrive whether or not earlier ones have ended.
//!
//! Each round measures the capacity, and then offers a quarter of it, twice of it, and a quarter
//! again, for long enough that the backlog can drain.

use std::cell::RefCell;
use std::hint::black_box;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures_util::FutureExt;
use hdrhistogram::Histogram;
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::sleep;
use paxos_net::{Client, ClientConfig, ClientError};

use crate::counter::Cluster;
use crate::load::{self, Operation, Workload, median};
use crate::service;

/// The normal load is the capacity divided by this.
const NORMAL_DIVISOR: f64 = 4.0;

/// The overload is the capacity times this.
const OVERLOAD_FACTOR: f64 = 2.0;

/// The recovery is observed this many times as long as the overload. At full speed, the backlog
/// drains in 4/3 of the time of the overload.
const RECOVERY_FACTOR: u32 = 5;

/// The recovery is observed in steps of this length.
const STEP: Duration = Duration::from_millis(50);

/// The cluster is normal from the first of this many normal steps in a row.
const NORMAL_STEPS: usize = 10;

/// An upper limit for the memory of a waiting call and its task.
const CALL_BYTES: f64 = 1024.0;

/// The clients of the measurement.
#[derive(Args)]
pub struct Overload {
    /// Number of connections
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Sessions of each connection
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    sessions: u16,
    /// Calls in progress on each connection; with 0, calls wait until their timeout
    #[arg(long, default_value_t = 64)]
    call_limit: usize,
    /// Let waiting calls use memory for the first time, which is slow in some virtual machines
    #[arg(long)]
    new_memory: bool,
}

/// The calls that were due in a period. Each latency is in µs from the time at which it was due.
struct Period {
    start: Instant,
    succeeded: Histogram<u64>,
    refused: Histogram<u64>,
    failed: u64,
    last_success: Instant,
}

/// An open loop of increments.
struct Arrivals {
    clients: Vec<Rc<Client>>,
    /// This many calls in a row use the same connection, as in the other measurements.
    sessions: usize,
    command: Bytes,
    sent: usize,
    /// The end of the last period.
    end: Instant,
    has_call_limit: bool,
}

impl Overload {
    pub async fn run(
        &self,
        program: &Path,
        rounds: u32,
        warm_up: Duration,
        duration: Duration,
    ) -> anyhow::Result<()> {
        println!(
            "round   capacity/s succeeded/s  % capacity   their p99   % refused   their p50   \
             their p99      failed new leaders   normal in  (times in ms)"
        );
        let print = |name: &str, row: &[f64]| {
            println!("{name:<6}{}", String::from_iter(row.iter().map(|it| format!("{it:>12.1}"))));
        };
        let mut rows = Vec::new();
        for round in 1..=rounds {
            let row = LocalSet::new().run_until(self.measure(program, warm_up, duration)).await?;
            print(&round.to_string(), &row);
            rows.push(row);
        }
        let column = |index| median(rows.iter().map(|row: &Vec<f64>| row[index]).collect());
        print("median", &Vec::from_iter((0..rows[0].len()).map(column)));
        let drain = duration.mul_f64((OVERLOAD_FACTOR - 1.0) / (1.0 - 1.0 / NORMAL_DIVISOR));
        println!(
            "If all calls wait, the backlog needs {drain:.1?} at full speed. Observed: {:.1?}.",
            RECOVERY_FACTOR * duration
        );
        Ok(())
    }

    /// Returns the columns of the table.
    async fn measure(
        &self,
        program: &Path,
        warm_up: Duration,
        duration: Duration,
    ) -> anyhow::Result<Vec<f64>> {
        let cluster = Cluster::start(program, 3)?;
        let folder = cluster.folder.path();
        let mut config = ClientConfig::load(folder.join("cluster.toml"), folder.join("client"))?;
        config.sessions_max = self.sessions.into();
        let connect = |_| Client::new(config.clone());
        let clients = (0..self.connections).map(connect).collect::<Result<Vec<_>, _>>()?;
        // An increment is the first variant of the commands.
        let command = Bytes::from([vec![0], service::command()].concat());
        let observer = Client::new(config.clone())?;
        let capacity = self.capacity(clients.clone(), command.clone(), warm_up, duration).await?;
        let changes_before = leader_changes(&observer).await?;

        if self.call_limit == 0 && !self.new_memory {
            let calls = OVERLOAD_FACTOR * capacity * duration.as_secs_f64();
            warm_up_memory((calls * CALL_BYTES) as usize);
        }

        let limited = |client: Client| match self.call_limit {
            0 => client,
            limit => client.with_call_limit(limit),
        };
        let mut arrivals = Arrivals {
            clients: clients.into_iter().map(limited).map(Rc::new).collect(),
            sessions: self.sessions.into(),
            command,
            sent: 0,
            end: Instant::now(),
            has_call_limit: self.call_limit > 0,
        };
        let before = arrivals.offer(capacity / NORMAL_DIVISOR, duration / 4).await?;
        let during = arrivals.offer(OVERLOAD_FACTOR * capacity, duration).await?;
        let mut after = Vec::new();
        for _ in 0..(RECOVERY_FACTOR * duration).as_millis() / STEP.as_millis() {
            after.push(arrivals.offer(capacity / NORMAL_DIVISOR, STEP).await?);
        }
        arrivals.await_calls().await;
        let changes = leader_changes(&observer).await? - changes_before;

        let during = during.borrow();
        let seconds = duration.max(during.last_success - during.start).as_secs_f64();
        let per_second = during.succeeded.len() as f64 / seconds;
        let offered = during.succeeded.len() + during.refused.len() + during.failed;
        let before = before.borrow();
        let is_normal = |step: &Rc<RefCell<Period>>| step.borrow().is_like(&before);
        let normal = after.windows(NORMAL_STEPS).position(|steps| steps.iter().all(is_normal));
        let failed_after: u64 = after.iter().map(|step| step.borrow().failed).sum();
        Ok(vec![
            capacity,
            per_second,
            100.0 * per_second / capacity,
            millis(&during.succeeded, 0.99),
            100.0 * during.refused.len() as f64 / offered as f64,
            millis(&during.refused, 0.5),
            millis(&during.refused, 0.99),
            (before.failed + during.failed + failed_after) as f64,
            changes as f64,
            normal.map_or(f64::INFINITY, |step| (step + 1) as f64 * STEP.as_millis() as f64),
        ])
    }

    /// The commands per second while each session has one in flight.
    async fn capacity(
        &self,
        clients: Vec<Client>,
        command: Bytes,
        warm_up: Duration,
        duration: Duration,
    ) -> anyhow::Result<f64> {
        let operation = Operation::Command { bytes: command.len() };
        let workload = Workload::of(operation, clients.len() * usize::from(self.sessions));
        let call = async move |number: usize| {
            clients[number % clients.len()].execute(command.clone()).await?;
            Ok(())
        };
        Ok(load::measure(Workload { warm_up, ..workload }, duration, call).await?.per_second)
    }
}

impl Arrivals {
    /// Starts calls at this rate. The period is complete once they have ended.
    async fn offer(&mut self, rate: f64, length: Duration) -> anyhow::Result<Rc<RefCell<Period>>> {
        let (start, succeeded, refused) = (self.end, Histogram::new(2)?, Histogram::new(2)?);
        let period = Period { start, succeeded, refused, failed: 0, last_success: start };
        let period = Rc::new(RefCell::new(period));
        self.end += length;
        let mut now = Instant::now();
        for number in 0..(rate * length.as_secs_f64()) as u64 {
            let due = start + Duration::from_secs_f64(number as f64 / rate);
            if due > now {
                match due.checked_duration_since(Instant::now()) {
                    Some(wait) => sleep(wait).await,
                    None => yield_now().await,
                }
                now = Instant::now();
            }
            self.start_call(due, period.clone());
        }
        Ok(period)
    }

    fn start_call(&mut self, due: Instant, period: Rc<RefCell<Period>>) {
        let client = self.clients[self.sent / self.sessions % self.clients.len()].clone();
        let command = self.command.clone();
        self.sent += 1;
        let call = async move {
            let result = client.execute(command).await;
            period.borrow_mut().record(due, &result);
        };
        if !self.has_call_limit {
            spawn_local(call);
            return;
        }
        // The nodes need the same processors, so a call that is refused at once gets no task.
        let mut call = Box::pin(call);
        if call.as_mut().now_or_never().is_none() {
            spawn_local(call);
        }
    }

    /// Each call holds its client until it ends.
    async fn await_calls(&self) {
        while self.clients.iter().any(|client| Rc::strong_count(client) > 1) {
            sleep(STEP).await;
        }
    }
}

impl Period {
    fn record(&mut self, due: Instant, result: &Result<Bytes, ClientError>) {
        let now = Instant::now();
        let micros = (now - due).as_micros() as u64;
        match result {
            Ok(_) => {
                self.succeeded += micros;
                self.last_success = now;
            }
            Err(ClientError::Busy) => self.refused += micros,
            Err(_) => self.failed += 1,
        }
    }

    /// Whether all calls have succeeded, with at most twice the median latency of `normal`.
    fn is_like(&self, normal: &Period) -> bool {
        self.refused.len() + self.failed == 0
            && millis(&self.succeeded, 0.5) <= 2.0 * millis(&normal.succeeded, 0.5)
    }
}

/// Leaves the allocator with this much memory that has been used before.
fn warm_up_memory(bytes: usize) {
    paxos_allocator::keep_freed_memory();
    black_box(vec![vec![1_u8; 1 << 20]; bytes >> 20]);
}

fn millis(micros: &Histogram<u64>, quantile: f64) -> f64 {
    micros.value_at_quantile(quantile) as f64 / 1000.0
}

/// The changes of leader that the nodes have recorded, added up.
async fn leader_changes(client: &Client) -> Result<usize, ClientError> {
    client.changes().await.into_values().map(|changes| changes.map(|it| it.len())).sum()
}
