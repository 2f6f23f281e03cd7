//! Kills and restarts the leaders of a local cluster.

use std::time::{Duration, Instant};

use anyhow::bail;
use paxos_app::internal::Children;
use paxos_core::NodeId;
use serde::Serialize;

use crate::timeline::Timeline;

/// The number of kills and of leader changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LeaderKills {
    /// Leaders that were killed.
    pub kills: u64,
    /// Observed changes of the leader.
    pub leader_changes: u64,
}

/// Observes the leader and optionally kills it once per period. A killed node restarts after half a
/// period.
pub struct LeaderKiller<'a> {
    children: &'a mut Children,
    timeline: &'a Timeline,
    period: Option<Duration>,
    leader: Option<NodeId>,
    /// The killed node, until it restarts.
    down: Option<NodeId>,
    /// When the last leader was killed, until another one leads.
    killed: Option<Instant>,
    /// When the last leader was killed, or when the run started.
    last_kill: Instant,
    counts: LeaderKills,
}

impl<'a> LeaderKiller<'a> {
    /// Kills the first leader after `period`; `None`: kills no leaders.
    pub fn new(
        children: &'a mut Children,
        timeline: &'a Timeline,
        period: Option<Duration>,
    ) -> Self {
        let last_kill = Instant::now();
        let counts = LeaderKills::default();
        LeaderKiller {
            children,
            timeline,
            period,
            leader: None,
            down: None,
            killed: None,
            last_kill,
            counts,
        }
    }

    /// Kills the leader or restarts the killed node if that is due. Returns the number of kills so
    /// far. Call this at short intervals.
    ///
    /// # Errors
    /// If a node does not restart, or exits by itself.
    pub async fn step(&mut self) -> anyhow::Result<u64> {
        let leader = self.observe_leader().await?;
        let elapsed = self.last_kill.elapsed();
        match (self.period, self.down, leader) {
            (Some(period), Some(_), _) if elapsed >= period / 2 => self.restart().await?,
            (Some(period), None, Some(leader)) if elapsed >= period => self.kill(leader).await?,
            _ => {}
        }
        Ok(self.counts.kills)
    }

    /// Restarts the killed node, if any, and returns the totals.
    ///
    /// # Errors
    /// If a node does not restart, or exits by itself.
    pub async fn finish(mut self) -> anyhow::Result<LeaderKills> {
        self.restart().await?;
        self.observe_leader().await?;
        Ok(self.counts)
    }

    /// Returns the current leader, and reports it if it changed.
    async fn observe_leader(&mut self) -> anyhow::Result<Option<NodeId>> {
        if let Some((node, status)) = self.children.ended() {
            let log = self.children.end_of_log(node);
            bail!("node {} exited unexpectedly ({status}); the end of its log:\n{log}", node.0);
        }
        let found = self.children.leader().await;
        let Some(leader) = found.filter(|found| self.leader != Some(*found)) else {
            return Ok(found);
        };
        let since = self.killed.take().map_or(String::new(), |killed| {
            format!(", {} ms after the kill", killed.elapsed().as_millis())
        });
        self.timeline.print(format_args!("node {} leads{since}", leader.0))?;
        self.counts.leader_changes += u64::from(self.leader.is_some());
        self.leader = Some(leader);
        Ok(found)
    }

    async fn kill(&mut self, node: NodeId) -> anyhow::Result<()> {
        self.children.kill(node).await?;
        self.counts.kills += 1;
        self.last_kill = Instant::now();
        self.down = Some(node);
        self.killed = Some(self.last_kill);
        Ok(self.timeline.print(format_args!("node {} killed: it was the leader", node.0))?)
    }

    async fn restart(&mut self) -> anyhow::Result<()> {
        let Some(node) = self.down.take() else { return Ok(()) };
        self.children.start_node(node).await?;
        Ok(self.timeline.print(format_args!("node {} restarted", node.0))?)
    }
}
