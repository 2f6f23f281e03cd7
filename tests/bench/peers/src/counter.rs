//! The counter of this project. Its own benchmark starts the nodes and the clients.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tempfile::TempDir;

use crate::http;
use crate::load::{Measurement, Operation, Process, Workload, free_ports};

/// An increment without padding has about this many bytes.
const INCREMENT_BYTES: usize = 8;

#[derive(Deserialize)]
struct Report {
    throughput: f64,
    p50_us: f64,
    p99_us: f64,
    busy: u64,
    failed: u64,
}

/// Nodes of the counter, which also serve HTTP.
pub struct Cluster {
    _nodes: Vec<Process>,
    /// It has the cluster file and the certificates.
    pub folder: TempDir,
    /// The address of the leader.
    leader: String,
}

pub async fn measure(
    program: &Path,
    workload: Workload,
    duration: Duration,
) -> anyhow::Result<Measurement> {
    let Workload { operation, clients, connections, nodes, rate, warm_up } = workload;
    let (option, value) = match operation {
        Operation::Command { bytes } => ("--payload", (bytes - INCREMENT_BYTES).to_string()),
        Operation::Http => return measure_http(program, workload, duration).await,
        Operation::LinearizableRead => ("--reads", "linearizable".to_owned()),
        Operation::LeaseRead => ("--reads", "lease".to_owned()),
    };
    let mut command = Command::new(program);
    command
        .args(["bench", "-o", "json", "--quiet"])
        .args(["--clients", &clients.to_string(), "--connections", &connections.to_string()])
        .args(["--nodes", &nodes.to_string()])
        .arg(format!("--warm-up={}ms", warm_up.as_millis()))
        .args(rate.map(|rate| format!("--rate={rate}")))
        .args(["--duration", &format!("{}s", duration.as_secs()), option, &value]);
    // After failed calls, the exit code is an error, but the report is complete.
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    let report = Report::deserialize(&mut serde_json::Deserializer::from_slice(&output.stdout))
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    Ok(Measurement {
        per_second: report.throughput,
        p50_ms: report.p50_us / 1000.0,
        p99_ms: report.p99_us / 1000.0,
        failed: report.busy + report.failed,
    })
}

async fn measure_http(
    program: &Path,
    workload: Workload,
    duration: Duration,
) -> anyhow::Result<Measurement> {
    let cluster = Cluster::start(program, workload.nodes)?;
    let (host, increment) = (cluster.leader.clone(), r#"{"by":1}"#.to_owned());
    http::measure(workload, duration, host, "/v1/counters/bench/incr", increment).await
}

impl Cluster {
    /// Starts the nodes, and waits until they have a leader.
    pub fn start(program: &Path, nodes: usize) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Status {
            leader: usize,
        }
        let folder = tempfile::tempdir()?;
        let program = std::path::absolute(program)?;
        let counter = |words: &[&str]| {
            let mut command = Command::new(&program);
            command.current_dir(folder.path()).args(words).stdout(Stdio::piped());
            command
        };
        let ports = free_ports(nodes)?;
        let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        output_of(&mut counter(&["init", "--nodes", &hosts.join(",")]))?;
        let serve = |(index, host): (usize, &String)| {
            let mut node = counter(&["serve", "--node", &(index + 1).to_string(), "--http", host]);
            node.stderr(Stdio::null()).spawn().map(Process)
        };
        let _nodes = hosts.iter().enumerate().map(serve).collect::<Result<Vec<_>, _>>()?;
        output_of(&mut counter(&["incr", "bench", "--timeout", "20s"]))?;
        let Status { leader } =
            serde_json::from_slice(&output_of(&mut counter(&["status", "-ojson"]))?)?;
        Ok(Cluster { _nodes, folder, leader: hosts[leader - 1].clone() })
    }
}

/// The longest time in ms without an answer, in a run that kills at least three leaders.
pub fn failover(program: &Path) -> anyhow::Result<f64> {
    #[derive(Deserialize)]
    struct Report {
        longest_gap_ms: f64,
    }
    let mut command = Command::new(program);
    command.args(["torture", "--kill-leader-every", "2s", "-o", "json", "--quiet"]);
    let report: Report = serde_json::from_slice(&output_of(&mut command)?)?;
    Ok(report.longest_gap_ms)
}

/// Commands per second of `core-speed` or `graph-speed`.
pub fn measure_in_memory(program: &Path, clients: usize, commands: usize) -> anyhow::Result<f64> {
    let mut command = Command::new(program);
    command.args(["--clients", &clients.to_string(), "--commands", &commands.to_string()]);
    let text = String::from_utf8(output_of(&mut command)?)?;
    let (rate, _) = text.split_once(' ').context("the program prints a rate")?;
    Ok(rate.parse()?)
}

/// Runs a program, and returns its output.
fn output_of(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
