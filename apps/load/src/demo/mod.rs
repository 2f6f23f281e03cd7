//! The steps that all demos share: start a cluster, kill its leader under load, and restart it.

mod play;

use std::time::{Duration, Instant};

use anyhow::bail;
use paxos_actors::node::bootstrap::Preset;
use paxos_app::block_on;
use paxos_app::exit::{Exit, Fault};
use paxos_app::internal::{Children, poll, table, unless_stopped};
use paxos_app::output::Output;
use paxos_core::{NodeId, StateMachine};
use paxos_net::Credentials;
use paxos_net::internal::{Authority, Identity};
use tokio::time::sleep;

use crate::timeline::Timeline;

pub use paxos_app::internal::{Layout, PolicyOptions, grouped, is_interactive, is_node_of_demo};

/// Time limit for an election. Like the next one, it allows for a very slow machine.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for nodes to catch up.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
/// Each part of a demo that runs load lasts at least this long, so that progress is visible.
const PART_MIN: Duration = Duration::from_millis(1500);
/// Each part of a demo that runs load lasts at most this long, if it has made any progress.
pub const PART_MAX: Duration = Duration::from_secs(20);
/// The interval between two progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between two checks of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The cluster of a demo, and the timeline that reports what happens.
pub struct DemoCluster {
    /// Prints what happens.
    pub timeline: Timeline,
    /// The nodes.
    pub children: Children,
    /// The first leader.
    pub leader: NodeId,
}

/// A leader that was killed.
#[derive(Clone, Copy, Debug)]
pub struct KilledLeader {
    /// The killed node.
    pub node: NodeId,
    /// When its process had exited.
    pub at: Instant,
}

/// The result of a demo, and the minimum that makes it meaningful.
#[derive(Clone, Copy, Debug)]
pub struct DemoResult<'a> {
    /// A violated guarantee, if there is one.
    pub broken: Option<&'a str>,
    /// The name of the counted operations, for messages.
    pub done: &'a str,
    /// The number of operations, and the required minimum.
    pub count: (u64, u64),
    /// The number of operations after the leader change, and the required minimum.
    pub after: (u64, u64),
    /// Whether the leader changed.
    pub changed: bool,
}

/// Runs a demo. A signal drops it, which stops its nodes and removes their folder.
///
/// # Errors
/// The errors of the demo.
pub fn run(demo: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    block_on(unless_stopped(demo))
}

impl DemoResult<'_> {
    /// The exit code of the demo.
    ///
    /// # Errors
    /// If a guarantee was violated, or if the demo did not reach a minimum.
    pub fn exit(&self) -> Result<Exit, Fault> {
        match self.problems().as_slice() {
            [] => Ok(Exit::Done),
            problems => Err(Fault::new(Exit::CheckFailed, problems.join("; "))),
        }
    }

    fn problems(&self) -> Vec<String> {
        let DemoResult { broken, done, count: (count, least), after, changed } = *self;
        let (after, after_least) = after;
        let mut problems: Vec<_> = broken.map(str::to_owned).into_iter().collect();
        if count < least {
            problems.push(format!("fewer than {least} {done}"));
        }
        if after < after_least {
            problems.push(format!("only {after} {done} after the leader change"));
        }
        if !changed {
            problems.push("the leader did not change".to_owned());
        }
        problems
    }
}

impl DemoCluster {
    /// Starts a cluster of this program, and waits until it has a leader.
    ///
    /// # Errors
    /// If a node does not become ready, or if no leader is elected in time.
    pub async fn start<S: StateMachine>(
        output: &Output,
        layout: Layout,
        preset: Preset,
    ) -> anyhow::Result<DemoCluster> {
        let timeline = Timeline::start(output);
        let nodes = match layout {
            Layout { voters, read_replicas: 0, .. } => format!("{voters} nodes"),
            Layout { voters, read_replicas, .. } => {
                format!("{voters} voters and {read_replicas} read replicas")
            }
        };
        timeline
            .print(format_args!("starting {nodes}: separate processes, connected by mutual TLS"))?;
        let children = Children::start::<S>(std::env::current_exe()?, layout, preset).await?;
        for (node, address) in &children.cluster().nodes {
            let process = children.process_id(*node).unwrap_or_default();
            let node = node.0;
            timeline.print(format_args!("node {node} is ready at {address}, process {process}"))?;
        }
        let leader = children.leader_within(ELECTION_TIMEOUT).await?;
        timeline.print(format_args!("node {} leads", leader.0))?;
        Ok(DemoCluster { timeline, children, leader })
    }

    /// A new certificate for a client with this name.
    ///
    /// # Errors
    /// If the name is invalid, or if the authority of the cluster cannot be read.
    pub fn credentials(&self, name: &str) -> anyhow::Result<Credentials> {
        let authority = Authority::load(&self.children.cluster_path().with_file_name("ca"))?;
        let identity = Identity::client(self.children.cluster().cluster, name)?;
        Ok(Credentials::of_leaf(&authority.issue(&identity)?)?)
    }

    /// Waits until the load has done `enough` operations, or until the time for this part is over.
    /// Prints the progress; `done` is the name of the counted operations.
    ///
    /// # Errors
    /// If stdout cannot be written.
    pub async fn run_load(
        &self,
        count: impl Fn() -> u64,
        enough: u64,
        done: &str,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        let mut reported = Instant::now();
        let first = count();
        while start.elapsed() < if count() == first { ELECTION_TIMEOUT } else { PART_MAX } {
            let count = count();
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                self.timeline.print(format_args!("    {:>7} {done}", grouped(count)))?;
            }
            if count >= enough && start.elapsed() >= PART_MIN {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Kills the leader with SIGKILL.
    ///
    /// # Errors
    /// If there is no leader.
    pub async fn kill_leader(&mut self) -> anyhow::Result<KilledLeader> {
        let node = self.children.leader_within(ELECTION_TIMEOUT).await?;
        let process = self.children.process_id(node).unwrap_or_default();
        self.children.kill(node).await?;
        self.timeline.print(format_args!("kill -9 {process}: node {}, the leader", node.0))?;
        Ok(KilledLeader { node, at: Instant::now() })
    }

    /// Waits until another node leads, and returns it.
    ///
    /// # Errors
    /// If no leader is elected in time.
    pub async fn await_leader(&self, killed: KilledLeader) -> anyhow::Result<NodeId> {
        let leader = self.children.leader_within(ELECTION_TIMEOUT).await?;
        let millis = killed.at.elapsed().as_millis();
        self.timeline.print(format_args!("node {} leads, {millis} ms later", leader.0))?;
        Ok(leader)
    }

    /// Waits until the load has done more than `before` operations, and prints how long that took.
    /// `operations` is their name.
    ///
    /// # Errors
    /// If stdout cannot be written.
    pub async fn await_progress(
        &self,
        killed: KilledLeader,
        count: impl Fn() -> u64,
        before: u64,
        operations: &str,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        while count() == before && start.elapsed() < ELECTION_TIMEOUT {
            sleep(POLL_INTERVAL).await;
        }
        let millis = killed.at.elapsed().as_millis();
        let node = killed.node.0;
        Ok(self.timeline.print(format_args!(
            "{operations} continue {millis} ms after the kill; node {node} is still down"
        ))?)
    }

    /// Restarts the killed node, and waits until it has applied what it missed.
    ///
    /// # Errors
    /// If the node does not start or does not catch up in time.
    pub async fn restart(&mut self, killed: KilledLeader) -> anyhow::Result<()> {
        let node = killed.node;
        let applied =
            self.children.status().await.nodes.into_iter().filter_map(|line| line.applied);
        let target = applied.max().unwrap_or(0);
        self.timeline.print(format_args!("restarting node {}", node.0))?;
        self.children.start_node(node).await?;
        let caught_up = async || {
            let status = self.children.status().await;
            let line = status.nodes.into_iter().find(|line| line.node == node.0)?;
            line.applied.filter(|applied| *applied >= target)
        };
        if poll(CATCH_UP_TIMEOUT, caught_up).await.is_none() {
            bail!("node {} did not catch up within {CATCH_UP_TIMEOUT:?}", node.0);
        }
        let slots = grouped(target);
        Ok(self.timeline.print(format_args!("node {} has caught up: {slots} slots", node.0))?)
    }

    /// Waits until all nodes have applied the same slots, and prints their status.
    ///
    /// # Errors
    /// If they do not catch up in time.
    pub async fn await_level(&self) -> anyhow::Result<()> {
        let table = table(&self.children.level_within(CATCH_UP_TIMEOUT).await?);
        let table: Vec<_> = table.lines().map(|line| format!("            {line}")).collect();
        Ok(self.timeline.print(format_args!("status:\n{}", table.join("\n")))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demo_fails_if_a_guarantee_is_violated_or_a_minimum_is_missed() {
        let count = (100, 100);
        let after = (30, 30);
        let good = DemoResult { broken: None, done: "grants", count, after, changed: true };
        assert_eq!(good.exit(), Ok(Exit::Done));
        for (bad, words) in [
            (DemoResult { broken: Some("two held it"), ..good }, "two held it"),
            (DemoResult { count: (99, 100), ..good }, "fewer than 100 grants"),
            (DemoResult { after: (29, 30), ..good }, "only 29 grants after the leader change"),
            (DemoResult { changed: false, ..good }, "the leader did not change"),
        ] {
            assert_eq!(bad.exit(), Err(Fault::new(Exit::CheckFailed, words)));
        }
        let worse = DemoResult { count: (0, 100), changed: false, ..good };
        let words = "fewer than 100 grants; the leader did not change";
        assert_eq!(worse.exit(), Err(Fault::new(Exit::CheckFailed, words)));
    }
}
