//! Logs when a node reaches no quorum: operators look there first.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{NodeId, Time};
use paxos_net::internal::{LinkReport, Unavailable};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::gateway::quorum_log";

/// A shorter loss is not logged: it ends by itself, as after a restart of a node.
const PATIENCE: Duration = Duration::from_secs(1);

/// The longest pause between two warnings. The first pauses are shorter.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Decides when to log that no quorum is reachable, and what.
#[derive(Debug, Default)]
pub(super) struct QuorumLog {
    /// Since when the node has reached no quorum.
    lost_at: Option<Time>,
    /// The pause before the next warning; `None` before the first one.
    pause: Option<Duration>,
    warned_at: Time,
}

impl QuorumLog {
    /// Handles how many acceptors the node reaches now, and logs it if necessary.
    pub(super) fn update(
        &mut self,
        now: Time,
        reach: &Unavailable,
        links: impl FnOnce() -> BTreeMap<NodeId, LinkReport>,
    ) {
        if reach.total == 0 || reach.reached >= reach.needed {
            if let (Some(lost_at), Some(_)) = (self.lost_at, self.pause) {
                let seconds = now.since(lost_at).as_secs();
                tracing::info!(
                    target: LOG_TARGET,
                    "this node reaches a quorum again, after {seconds} s"
                );
            }
            *self = QuorumLog::default();
        } else if let Some(warning) = self.warning(now, reach, links) {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
    }

    fn warning(
        &mut self,
        now: Time,
        reach: &Unavailable,
        links: impl FnOnce() -> BTreeMap<NodeId, LinkReport>,
    ) -> Option<String> {
        let lost_at = *self.lost_at.get_or_insert(now);
        let due = match self.pause {
            None => lost_at.after(PATIENCE),
            Some(pause) => self.warned_at.after(pause),
        };
        if now < due {
            return None;
        }
        self.warned_at = now;
        self.pause = Some(self.pause.map_or(2 * PATIENCE, |pause| (2 * pause).min(PAUSE_MAX)));
        let down = links().into_iter().filter(|(_, link)| !link.up);
        let reasons = down.map(|(peer, link)| match link.last_error {
            Some(error) => error,
            None => format!("no connection to node {} yet", peer.0),
        });
        let reasons: Vec<_> = reasons.collect();
        let reasons = if reasons.is_empty() {
            "the other nodes do not answer".to_owned()
        } else {
            reasons.join("; ")
        };
        Some(format!("{reach}: {reasons}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_become_rarer_and_name_the_missing_nodes() {
        let reach = Unavailable { reached: 1, total: 3, needed: 2 };
        let last_error = Some("node 2 is silent".to_owned());
        let down = LinkReport { last_error, ..LinkReport::default() };
        let up = LinkReport { up: true, ..LinkReport::default() };
        let links = || BTreeMap::from([(NodeId(2), down.clone()), (NodeId(3), up.clone())]);
        let mut log = QuorumLog::default();
        let mut warned = Vec::new();
        for second in 0..3600 {
            if let Some(warning) = log.warning(Time(second * 1_000_000), &reach, links) {
                assert_eq!(warning, "no quorum: reached 1 of 3, need 2: node 2 is silent");
                warned.push(second);
            }
        }
        assert_eq!(warned[..6], [1, 3, 7, 15, 31, 63]);
        assert!(warned.len() <= 15, "{warned:?}");
        let enough = Unavailable { reached: 2, ..reach };
        log.update(Time(3_600_000_000), &enough, links);
        assert!(log.lost_at.is_none() && log.pause.is_none());
    }
}
