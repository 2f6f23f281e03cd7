//! The command `record`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use paxos_app::exit::{Exit, Fault, Signals};
use paxos_app::internal;
use paxos_app::options::{Common, parse_seconds};
use paxos_core::{NodeId, Time};
use paxos_net::internal::{HeartbeatPage, ReceivedHeartbeat};
use paxos_net::{Client, ClientError};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{interval, sleep};

use crate::statistics::millis;

/// The pause between two requests to a node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const HEADER: &str = "from,to,series,sequence,sent_us,received_us,round_trip_ms,link_timeout_ms";

const EXAMPLES: &str = "\
Examples:
  leadership record --out heartbeats.csv    (with PAXOS_PEERS, and a credential or the secret)
  leadership record --cluster my-cluster/cluster.toml --duration 4h >heartbeats.csv
  leadership record --duration 30s | leadership replay -";

/// Record the heartbeats between the nodes of a running cluster, for `replay`
///
/// Each node reports when the heartbeats of its peers have arrived, so the link from this host adds
/// no error. New members join the recording. Ctrl-C ends it early, and keeps it.
///
/// A restart of a node does not count as a silence of its links. A pause of the receiving process
/// does, although a real detector discounts it. So the replay can show more mistakes than the
/// cluster would make.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct RecordTrace {
    /// How long to record
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_seconds)]
    duration: Duration,
    /// A new file for the trace [default: stdout]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

/// The answer of a node.
type Answer = (NodeId, Result<HeartbeatPage, ClientError>);

impl RecordTrace {
    pub fn run(&self) -> anyhow::Result<Exit> {
        let config = self.common.client_config()?;
        if config.nodes.len() < 2 || config.via.is_some() {
            let text = "a recording needs a cluster of two or more nodes, and no --via";
            return Err(Fault::usage(text).into());
        }
        let nodes = config.nodes.into_keys().collect();
        let mut recording = Recording::new(self.open()?);
        let done = self
            .common
            .with_client(async |client| self.record(client, nodes, &mut recording).await);
        if recording.count == 0 {
            if let Some(path) = &self.out {
                std::fs::remove_file(path).ok();
            }
            done?;
            let text = "no node has reported a heartbeat: start the nodes, or raise --duration";
            return Err(Fault::new(Exit::NoQuorum, text).into());
        }
        internal::write(format!("recorded {} heartbeats\n", recording.count));
        done.map(|()| Exit::Done)
    }

    fn open(&self) -> anyhow::Result<Box<dyn Write>> {
        let Some(path) = &self.out else { return Ok(Box::new(io::stdout())) };
        let file = File::create_new(path);
        Ok(Box::new(file.with_context(|| format!("cannot create {}", path.display()))?))
    }

    async fn record(
        &self,
        client: &Client,
        mut nodes: BTreeSet<NodeId>,
        recording: &mut Recording<impl Write>,
    ) -> anyhow::Result<()> {
        let (sender, mut answers) = mpsc::channel(nodes.len());
        let mut polls = NodePolls::default();
        let mut checks = interval(POLL_INTERVAL);
        let mut signals = Signals::catch()?;
        let mut failed = BTreeSet::new();
        let mut end = std::pin::pin!(sleep(self.duration));
        loop {
            let answer = tokio::select! {
                Some(answer) = answers.recv() => answer,
                _ = checks.tick() => {
                    let (_, members) = client.member_addresses();
                    if !members.is_empty() {
                        nodes = members.into_keys().collect();
                    }
                    polls.set_nodes(&nodes, client, &sender);
                    continue;
                }
                _ = signals.next() => return Ok(()),
                () = &mut end => return Ok(()),
            };
            match answer {
                (node, Ok(page)) => {
                    failed.remove(&node);
                    recording.add(node, &page)?;
                }
                (node, Err(error)) if failed.insert(node) => {
                    if failed.is_superset(&nodes) && recording.count == 0 {
                        return Err(error.into());
                    }
                    internal::write(format!("{node} is left out until it answers: {error}\n"));
                }
                (_, Err(_)) => {}
            }
        }
    }
}

/// One task for each member, which asks it for its heartbeats.
#[derive(Default)]
struct NodePolls {
    tasks: JoinSet<()>,
    nodes: BTreeMap<NodeId, AbortHandle>,
}

impl NodePolls {
    fn set_nodes(
        &mut self,
        nodes: &BTreeSet<NodeId>,
        client: &Client,
        answers: &mpsc::Sender<Answer>,
    ) {
        for (_, task) in self.nodes.iter().filter(|(node, _)| !nodes.contains(node)) {
            task.abort();
        }
        self.nodes.retain(|node, _| nodes.contains(node));
        for &node in nodes {
            let start = || self.tasks.spawn(poll(client.clone(), node, answers.clone()));
            self.nodes.entry(node).or_insert_with(start);
        }
    }
}

async fn poll(client: Client, node: NodeId, answers: mpsc::Sender<Answer>) {
    // A node can still have the heartbeats of an earlier recording. This number skips them.
    let mut next = u64::MAX;
    loop {
        let page = client.heartbeats(node, next).await;
        if let Ok(page) = &page {
            next = page.first + page.heartbeats.len() as u64;
        }
        if answers.send((node, page)).await.is_err() {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Writes a trace. A new series begins after a restart of either node, and after a gap in the
/// reports, so that neither counts as a silence.
struct Recording<W: Write> {
    out: BufWriter<W>,
    count: u64,
    /// For each receiver: the start of its recording, and the number of its next heartbeat.
    expected: BTreeMap<NodeId, (Time, u64)>,
    /// For each receiver, sender and run of the sender: the number of the series.
    series: BTreeMap<(NodeId, NodeId, u64), u64>,
    last_series: u64,
}

impl<W: Write> Recording<W> {
    fn new(out: W) -> Self {
        let (expected, series) = Default::default();
        Recording { out: BufWriter::new(out), count: 0, expected, series, last_series: 0 }
    }

    fn add(&mut self, to: NodeId, page: &HeartbeatPage) -> io::Result<()> {
        let next = page.first + page.heartbeats.len() as u64;
        if self.expected.insert(to, (page.since, next)) != Some((page.since, page.first)) {
            self.series.retain(|(receiver, ..), _| *receiver != to);
        }
        for heartbeat in &page.heartbeats {
            let ReceivedHeartbeat { from, incarnation, sequence, sent, received, .. } = *heartbeat;
            let series = self.series.entry((to, from, incarnation)).or_insert_with(|| {
                self.last_series += 1;
                self.last_series
            });
            if self.count == 0 {
                writeln!(self.out, "{HEADER}")?;
            }
            self.count += 1;
            write!(self.out, "{},{},{series},{sequence},{},{},", from.0, to.0, sent.0, received.0)?;
            writeln!(
                self.out,
                "{:.3},{:.3}",
                millis(heartbeat.distance),
                millis(heartbeat.timeout)
            )?;
        }
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leadership_traces::Trace;

    /// Three heartbeats that node 2 has sent from this second on.
    fn page(since: u64, first: u64, incarnation: u64, second: u64) -> HeartbeatPage {
        let mut page = HeartbeatPage::default();
        page.since = Time(since);
        page.first = first;
        for sequence in 20 * second..20 * second + 3 {
            let mut heartbeat = ReceivedHeartbeat::default();
            heartbeat.from = NodeId(2);
            heartbeat.incarnation = incarnation;
            heartbeat.sequence = sequence;
            heartbeat.sent = Time(sequence * 50_000);
            heartbeat.received = heartbeat.sent;
            page.heartbeats.push(heartbeat);
        }
        page
    }

    #[test]
    fn restarts_and_gaps_in_the_reports_are_no_silences() {
        let mut recording = Recording::new(Vec::new());
        let next = page(0, 3, 1, 2);
        let gap = page(0, 9, 1, 4);
        let new_sender = page(0, 12, 2, 6);
        let new_receiver = page(7, 15, 2, 8);
        for page in [page(0, 0, 1, 1), next, gap, new_sender, new_receiver] {
            recording.add(NodeId(1), &page).unwrap();
        }
        let trace = Trace::parse(recording.out.get_ref(), None).unwrap();
        assert_eq!((trace.series.len(), trace.counts.lost, trace.notes.len()), (4, 17, 0));
    }
}
