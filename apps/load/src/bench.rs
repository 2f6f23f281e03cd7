//! `bench`: measures throughput and latency.

use std::fmt;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use parking_lot::{Mutex, MutexGuard};
use paxos_app::block_on;
use paxos_app::exit::{Exit, Fault};
use paxos_app::internal::{Layout, PolicyOptions, grouped, read_level, unless_stopped};
use paxos_app::options::Common;
use paxos_app::output::Output;
use paxos_core::ReadLevel;
use paxos_core::internal::parse_duration;
use paxos_net::{Client, ClientConfig, ClientError};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::CountingService;
use crate::latency::{Latency, LatencySummary, Quantiles, table};
use crate::pace::Pace;
use crate::padded::{self, Padded};
use crate::test_cluster::TestCluster;

/// The name of the counter, or the prefix of the names if there are several.
const COUNTER: &str = "bench";
/// Clients per connection, by default.
const CLIENTS_PER_CONNECTION: u64 = 64;
/// Maximum number of connections, by default.
const CONNECTIONS_MAX: u64 = 64;
/// Delay after a rejection, so that rejections do not dominate the measurement.
const REJECTION_DELAY: Duration = Duration::from_millis(5);
/// Interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  {app} bench                                 (starts three local nodes)
  {app} bench --clients 1024 --payload 1000 -o json
  {app} bench --cluster my-cluster/cluster.toml --duration 30s";

/// Measure throughput and latency of increments or reads
///
/// Without --cluster, the command starts three nodes in a temporary folder, even if there is a
/// default cluster. Each client sends one operation at a time, to the counter "bench" or "bench-N".
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Bench {
    /// Number of clients
    #[arg(long, value_name = "N", default_value_t = 64)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=65_536))]
    clients: u64,

    /// Connections that the clients share [default: one per 64 clients]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    connections: Option<u64>,

    /// Number of nodes to start; not available with --cluster [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: Option<u8>,

    /// Operations per second of all clients together. The latency of a late operation includes its
    /// delay [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,

    /// How long to measure
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10s")]
    duration: Duration,

    /// How long the load runs before the measurement
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    warm_up: Option<Duration>,

    /// Bytes of padding in each command; not available with --cluster
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    payload: usize,

    /// Send reads of this level instead of increments
    #[arg(long, value_name = "LEVEL", value_parser = read_level(), conflicts_with = "payload")]
    reads: Option<ReadLevel>,

    /// Number of counters to increment in turn; many counters make the state large
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    counters: u64,

    /// Minimum length of the counter names, in bytes, if --counters is greater than 1
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u64).range(0..=256))]
    name_bytes: u64,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct BenchReport {
    /// The id of the measured cluster.
    cluster: String,
    /// Its cluster file; `None` for temporary nodes.
    cluster_file: Option<String>,
    nodes: Vec<String>,
    clients: u64,
    connections: u64,
    payload: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    reads: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<u64>,
    seconds: f64,
    operations: u64,
    throughput: f64,
    #[serde(flatten)]
    latency: Quantiles,
    busy: u64,
    failed: u64,
    unsent: u64,
}

/// The clients of a measurement, which share their connections, and what they observe.
struct Load {
    connections: Vec<Client>,
    counters: u64,
    name_bytes: usize,
    padding: Bytes,
    reads: Option<ReadLevel>,
    /// The number of operations sent so far.
    sent: AtomicU64,
    observed: Mutex<Observed>,
}

#[derive(Default)]
struct Observed {
    /// Latency of all operations, including the busy, failed and unsent ones.
    latency: Latency,
    /// Operations that were due, but still waited for earlier ones at the end.
    unsent: u64,
    /// Commands rejected because the cluster was busy.
    busy: u64,
    /// Commands that failed for another reason.
    failed: u64,
}

impl Bench {
    /// Generates load and prints the measured throughput and latency.
    ///
    /// # Errors
    /// Any error that stopped the measurement, or an increment that failed. Busy replies are not
    /// errors.
    pub fn run<S: CountingService>(&self, output: &Output) -> anyhow::Result<Exit> {
        self.common.require_cluster_option()?;
        if self.nodes.is_some() && self.common.names_cluster() {
            return Err(Fault::usage("--nodes starts a temporary cluster: omit --cluster").into());
        }
        if self.payload > 0 && !padded::is_enabled() {
            if self.common.names_cluster() {
                let message = "--payload needs nodes that this command starts: omit --cluster";
                return Err(Fault::usage(message).into());
            }
            padded::restart_enabled()?;
        }
        block_on(unless_stopped(self.measure::<S>(output)))
    }

    async fn measure<S: CountingService>(&self, output: &Output) -> anyhow::Result<Exit> {
        let layout = Layout { voters: self.nodes.unwrap_or(3).into(), ..Layout::THREE_VOTERS };
        let policy = PolicyOptions::default();
        let cluster = TestCluster::open_with::<S>(&self.common, &policy, layout).await?;
        let connections = self.connections();
        let sessions_max = self.clients.div_ceil(connections) as usize;
        // Each connection has a socket of its own, which is faster than a shared one.
        let config = ClientConfig { sessions_max, ..cluster.config.clone() };
        let connect = |_| self.common.client_of(config.clone());
        let load = Arc::new(Load {
            connections: (0..connections).map(connect).collect::<Result<_, _>>()?,
            counters: self.counters,
            name_bytes: self.name_bytes as usize,
            padding: vec![0x5a; self.payload].into(),
            reads: self.reads,
            sent: AtomicU64::new(0),
            observed: Mutex::default(),
        });
        // The first commands open the sessions, so they are not measured and need no padding.
        let first = (0..self.clients).map(|client| load.clone().operate::<S>(client, Bytes::new()));
        for reply in first.collect::<JoinSet<_>>().join_all().await {
            reply?;
        }
        if let Some(warm_up) = self.warm_up {
            self.run_clients::<S>(&load, warm_up).await;
            let mut observed = load.observed();
            *observed = Observed { failed: observed.failed, ..Observed::default() };
        }
        let start = Instant::now();
        tokio::select! {
            () = self.run_clients::<S>(&load, self.duration) => {}
            () = load.show_progress(output) => {}
        }
        let seconds = start.elapsed().as_secs_f64();
        let closing = load.connections.clone().into_iter();
        let closing = closing.map(async |client| client.close().await);
        closing.collect::<JoinSet<_>>().join_all().await;
        let observed = load.observed();
        let LatencySummary { count, quantiles } = observed.latency.summary();
        let file = self.common.names_cluster().then(|| self.common.cluster_path());
        let report = BenchReport {
            cluster: cluster.config.cluster.to_string(),
            cluster_file: file.map(|file| file.display().to_string()),
            nodes: cluster.config.nodes.values().cloned().collect(),
            clients: self.clients,
            connections,
            payload: self.payload,
            reads: self.reads.map(ReadLevel::name),
            rate: self.rate,
            seconds,
            operations: count,
            throughput: count as f64 / seconds,
            latency: quantiles,
            busy: observed.busy,
            failed: observed.failed,
            unsent: observed.unsent,
        };
        output.result(&report, &report)?;
        match observed.failed {
            0 => Ok(Exit::Done),
            failed => {
                Err(Fault::new(Exit::CheckFailed, format!("{failed} operations failed")).into())
            }
        }
    }

    async fn run_clients<S: CountingService>(&self, load: &Arc<Load>, duration: Duration) {
        let start = Instant::now();
        let clients = self.clients;
        let connections = self.connections();
        let pace = Pace { start, end: start + duration, clients, connections, rate: self.rate };
        let working = (0..clients).map(|client| load.clone().work::<S>(client, pace));
        working.collect::<JoinSet<_>>().join_all().await;
    }

    fn connections(&self) -> u64 {
        let default = self.clients.div_ceil(CLIENTS_PER_CONNECTION).min(CONNECTIONS_MAX);
        self.connections.unwrap_or(default).min(self.clients)
    }
}

impl fmt::Display for BenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BenchReport { clients, connections, payload, seconds, throughput, .. } = self;
        let (row, operations) = match self.reads {
            Some(_) => ("read", "reads"),
            None => ("incr", "increments"),
        };
        let latency = LatencySummary { count: self.operations, quantiles: self.latency };
        write!(f, "{clients} clients, {connections} connections, payload {payload} bytes, ")?;
        match &self.cluster_file {
            Some(file) => writeln!(f, "{seconds:.1} s, on {} of {file}", self.nodes.join(" "))?,
            None => writeln!(f, "{seconds:.1} s, on {} temporary local nodes", self.nodes.len())?,
        }
        write!(f, "{}\n{throughput:.0} {operations}/s", table(&[(row, latency)]))?;
        if let Some(rate) = self.rate {
            write!(f, " of {rate} offered")?;
        }
        if self.unsent > 0 {
            write!(f, ", {} not sent", self.unsent)?;
        }
        if self.busy + self.failed > 0 {
            write!(f, ", {} busy, {} failed", self.busy, self.failed)?;
        }
        Ok(())
    }
}

impl Load {
    /// Prints the number of successful commands to a terminal, again and again.
    async fn show_progress(&self, output: &Output) {
        let live = !output.quiet
            && output.log == paxos_app::output::OutputFormat::Text
            && io::stderr().is_terminal();
        loop {
            sleep(PROGRESS_INTERVAL).await;
            if live {
                let done = self.observed().latency.summary().count;
                output.message(format_args!("{} operations", grouped(done)));
            }
        }
    }

    /// Sends one operation after the other.
    async fn work<S: CountingService>(self: Arc<Self>, client: u64, pace: Pace) {
        let mut pace = pace.of_client(client);
        while let Some(start) = pace.await_turn().await {
            let reply = self.clone().operate::<S>(client, self.padding.clone()).await;
            self.observed().record(&reply, start.elapsed());
            if !matches!(reply, Ok(Some(_))) {
                sleep(REJECTION_DELAY).await;
            }
        }
        let mut observed = self.observed();
        for (waited, count) in pace.unsent() {
            observed.latency.record_uncounted(waited, count);
            observed.unsent += count;
        }
    }

    /// Sends one increment or one read. Returns the value of the counter.
    async fn operate<S: CountingService>(
        self: Arc<Self>,
        client: u64,
        padding: Bytes,
    ) -> Result<Option<u64>, ClientError> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let counter = counter_name(number, self.counters, self.name_bytes);
        let connection = &self.connections[client as usize % self.connections.len()];
        if let Some(level) = self.reads {
            let read = connection.query_as::<S>(&S::read(&counter), level).await?;
            return Ok(S::read_value(read.answer));
        }
        let command = S::increment(&counter);
        let reply = if padded::is_enabled() {
            connection.execute_as::<Padded<S>>(&(command, padding)).await
        } else {
            connection.execute_as::<S>(&command).await
        };
        reply.map(S::new_value)
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock()
    }
}

impl Observed {
    fn record(&mut self, reply: &Result<Option<u64>, ClientError>, latency: Duration) {
        match reply {
            Ok(Some(_)) => return self.latency.record(latency),
            Err(ClientError::Busy) => self.busy += 1,
            Ok(None) | Err(_) => self.failed += 1,
        }
        self.latency.record_uncounted(latency, 1);
    }
}

/// The counter for command `number`. Several counters take turns.
fn counter_name(number: u64, counters: u64, name_bytes: usize) -> String {
    let width = name_bytes.saturating_sub(COUNTER.len() + 1);
    match counters {
        1 => COUNTER.to_owned(),
        _ => format!("{COUNTER}-{:0width$}", number % counters),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        bench: Bench,
    }

    fn connections(line: &[&str]) -> u64 {
        let line = ["x"].iter().chain(line);
        Line::try_parse_from(line).unwrap().bench.connections()
    }

    #[test]
    fn clients_share_connections_by_default() {
        assert_eq!(connections(&[]), 1);
        assert_eq!(connections(&["--clients", "1024"]), 16);
        assert_eq!(connections(&["--clients", "65536"]), 64);
        assert_eq!(connections(&["--clients", "2", "--connections", "8"]), 2);
    }

    #[test]
    fn busy_and_failed_operations_count_in_the_latency() {
        let mut observed = Observed::default();
        observed.record(&Ok(Some(1)), Duration::from_micros(1));
        observed.record(&Err(ClientError::Busy), Duration::from_micros(500));
        observed.record(&Err(ClientError::Closed), Duration::from_micros(900));
        let Quantiles { p50_us, max_us, .. } = observed.latency.summary().quantiles;
        assert_eq!((p50_us, max_us), (500, 900));
        assert_eq!((observed.latency.summary().count, observed.busy, observed.failed), (1, 1, 1));
    }

    #[test]
    fn several_counters_take_turns_and_have_names_of_the_given_length() {
        let names = [0, 1, 2, 3].map(|number| counter_name(number, 3, 10));
        assert_eq!(names, ["bench-0000", "bench-0001", "bench-0002", "bench-0000"]);
        assert_eq!(counter_name(7, 1, 10), "bench");
    }

    #[test]
    fn the_report_is_as_documented() {
        let latency = Quantiles { p50_us: 1500, p99_us: 2000, p999_us: 3000, max_us: 4000 };
        let report = BenchReport {
            cluster: "feed".to_owned(),
            cluster_file: Some("dev/cluster.toml".to_owned()),
            nodes: vec!["h1:7400".to_owned()],
            clients: 64,
            connections: 1,
            payload: 0,
            reads: None,
            rate: None,
            seconds: 10.0,
            operations: 1000,
            throughput: 100.0,
            latency,
            busy: 0,
            failed: 2,
            unsent: 0,
        };
        let text = report.to_string();
        let first =
            "64 clients, 1 connections, payload 0 bytes, 10.0 s, on h1:7400 of dev/cluster.toml";
        assert!(text.starts_with(&format!("{first}\nms ")), "{text}");
        assert!(text.ends_with("\n100 increments/s, 0 busy, 2 failed"), "{text}");
        let json = paxos_app::internal::json(&report).unwrap();
        let end = r#""throughput":100.0,"p50_us":1500,"p99_us":2000,"p999_us":3000,"max_us":4000,"#;
        assert!(json.contains(end), "{json}");
    }
}
