//! Clients that each send one command at a time.

#[path = "../../../../apps/load/src/pace.rs"]
mod pace;

use std::cell::RefCell;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::Child;
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::task::{JoinSet, LocalSet};

use self::pace::Pace;

/// The pause of a client after a failed call, as in `counter bench`.
const FAILURE_DELAY: Duration = Duration::from_millis(5);

/// The default of [`Workload::warm_up`].
pub const WARM_UP: Duration = Duration::from_millis(500);

/// The operation, the number of clients, and the number of connections that they share.
#[derive(Clone, Copy)]
pub struct Workload {
    pub operation: Operation,
    pub clients: usize,
    pub connections: usize,
    pub nodes: usize,
    /// The operations per second of all clients together; `None`: as many as possible.
    pub rate: Option<u64>,
    /// For this long, the load runs without being measured.
    pub warm_up: Duration,
}

impl Workload {
    /// Three nodes at full load, with at most 64 connections.
    pub const fn of(operation: Operation, clients: usize) -> Self {
        let connections = if clients < 64 { clients } else { 64 };
        Workload { operation, clients, connections, nodes: 3, rate: None, warm_up: WARM_UP }
    }
}

/// An operation of a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A command of this size in bytes.
    Command { bytes: usize },
    /// A small command as JSON over HTTP.
    Http,
    /// A read that a quorum confirms.
    LinearizableRead,
    /// A read under a leader lease. Etcd has no such reads, so it runs linearizable ones.
    LeaseRead,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Workload { operation, clients, connections, nodes, .. } = self;
        if *nodes != 3 {
            write!(f, "{nodes} nodes, ")?;
        }
        write!(f, "{clients} x {connections}, ")?;
        match operation {
            Operation::Command { bytes } => write!(f, "{bytes} B"),
            Operation::Http => f.write_str("HTTP"),
            Operation::LinearizableRead => f.write_str("read"),
            Operation::LeaseRead => f.write_str("lease read"),
        }
    }
}

/// What the clients measured. The latencies include the calls that failed or were never sent.
#[derive(Clone, Copy)]
pub struct Measurement {
    /// The calls that succeeded.
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The calls that failed or ended as busy.
    pub failed: u64,
}

/// Runs the clients. `call` sends a command of the client with this number, and waits for the
/// answer.
pub async fn measure(
    workload: Workload,
    duration: Duration,
    call: impl AsyncFn(usize) -> anyhow::Result<()> + 'static,
) -> anyhow::Result<Measurement> {
    let call = Rc::new(call);
    run_clients(workload, workload.warm_up, call.clone()).await?;
    run_clients(workload, duration, call).await
}

/// Like `counter bench`, it counts all operations, and the time until the last one has ended.
async fn run_clients(
    workload: Workload,
    duration: Duration,
    call: Rc<impl AsyncFn(usize) -> anyhow::Result<()> + 'static>,
) -> anyhow::Result<Measurement> {
    let latencies = Rc::new(RefCell::new(Histogram::<u64>::new(3)?));
    let start = Instant::now();
    let pace = Pace {
        start,
        end: start + duration,
        clients: workload.clients as u64,
        connections: workload.connections as u64,
        rate: workload.rate,
    };
    let mut clients = JoinSet::new();
    let set = LocalSet::new();
    for client in 0..workload.clients {
        let (call, latencies) = (call.clone(), latencies.clone());
        let work = async move {
            let (mut pace, mut succeeded, mut errors) =
                (pace.of_client(client as u64), 0u64, vec![]);
            while let Some(sent) = pace.await_turn().await {
                let result = call(client).await;
                latencies.borrow_mut().record(sent.elapsed().as_micros() as u64)?;
                match result {
                    Ok(()) => succeeded += 1,
                    Err(error) => {
                        errors.push(error);
                        tokio::time::sleep(FAILURE_DELAY).await;
                    }
                }
            }
            for (waited, count) in pace.unsent() {
                latencies.borrow_mut().record_n(waited.as_micros() as u64, count)?;
            }
            anyhow::Ok((succeeded, errors))
        };
        clients.spawn_local_on(work, &set);
    }
    let (mut succeeded, mut errors) = (0, Vec::new());
    for ended in set.run_until(clients.join_all()).await {
        let (own_successes, own_errors) = ended?;
        succeeded += own_successes;
        errors.extend(own_errors);
    }
    let failed = errors.len() as u64;
    match errors.pop() {
        Some(error) if succeeded == 0 => return Err(error),
        Some(error) => eprintln!("{workload}: {failed} calls failed, one of them with: {error}"),
        None => {}
    }
    let (latencies, seconds) = (latencies.borrow(), start.elapsed().as_secs_f64());
    let millis = |quantile| latencies.value_at_quantile(quantile) as f64 / 1000.0;
    let per_second = succeeded as f64 / seconds;
    Ok(Measurement { per_second, p50_ms: millis(0.5), p99_ms: millis(0.99), failed })
}

/// A process that is killed when it is dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Ports that are free for UDP. Etcd uses them for TCP, where they are usually free too.
pub fn free_ports(count: usize) -> std::io::Result<Vec<u16>> {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let sockets = (0..count).map(|_| UdpSocket::bind(any)).collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(|socket| Ok(socket.local_addr()?.port())).collect()
}

pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
