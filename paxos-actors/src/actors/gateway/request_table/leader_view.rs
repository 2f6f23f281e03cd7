//! What a gateway knows about the leader, and how long requests wait for one.

use std::time::Duration;

use paxos_core::internal::{ElectionPhase, Paths};
use paxos_core::{LeaderChange, NodeId, Time};
use paxos_net::internal::Unavailable;

/// The leader, as far as this node knows, and whether it answers.
#[derive(Debug)]
pub(super) struct LeaderView {
    /// How long requests wait for a leader.
    timeout: Duration,
    timeout_min: Duration,
    /// The nodes with working links, if they are no quorum.
    minority: Option<Vec<NodeId>>,
    node: Option<NodeId>,
    /// Since when no leader has been known.
    leaderless_since: Option<Time>,
    /// When the leader's gateway last answered, or when nothing was requested from it.
    answered: Time,
    /// Whether [`LeaderView::take_lost`] has returned the leader since its last sign.
    is_lost: bool,
    rejects_watchers: bool,
}

impl LeaderView {
    pub(super) fn new(timeout: Duration) -> Self {
        LeaderView {
            timeout,
            timeout_min: timeout,
            minority: None,
            node: None,
            leaderless_since: None,
            answered: Time(0),
            is_lost: false,
            rejects_watchers: false,
        }
    }

    /// The node that leads.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.node
    }

    pub(super) fn links_measured(&mut self, now: Time, answer_time: Duration, paths: Paths) {
        self.timeout = self.timeout_min.max(answer_time);
        self.minority = paths.minority;
        // On a slow link, the answers of the leader wait behind large relays.
        if let Some(node) = self.node
            && paths.leader.carries_relays
        {
            self.on_response(now, node);
        }
    }

    /// Whether this node can neither relay to a leader nor take part in an election. Heartbeats do
    /// not show this if only its own packets are lost.
    fn is_cut_off(&self) -> bool {
        let lacks_leader = |reached: &Vec<_>| self.node.is_none_or(|node| !reached.contains(&node));
        self.minority.as_ref().is_some_and(lacks_leader)
    }

    /// Whether the leader has vanished with this change. One that leaves in order says so before
    /// another one is elected.
    pub(super) fn vanishes_with(&self, change: &LeaderChange) -> bool {
        match change.leader {
            None => matches!(change.took, Some(ElectionPhase::Detect(_))),
            Some(ballot) => self.node != Some(ballot.node),
        }
    }

    pub(super) fn on_change(&mut self, now: Time, leader: Option<NodeId>) {
        self.node = leader;
        if leader.is_some() {
            self.leaderless_since = None;
            self.is_lost = false;
            self.rejects_watchers = false;
            self.answered = now;
        }
    }

    /// The gateway of another node has answered.
    pub(super) fn on_response(&mut self, now: Time, from: NodeId) {
        if self.node == Some(from) {
            self.answered = now;
            self.is_lost = false;
        }
    }

    /// The leader has vanished. One death shows in several ways, and only the first returns it.
    pub(super) fn take_lost(&mut self) -> Option<NodeId> {
        let is_new = !std::mem::replace(&mut self.is_lost, true);
        self.node.filter(|_| is_new)
    }

    /// Advances the timeout. The silence of a leader counts only while it `is_awaited`.
    pub(super) fn tick(
        &mut self,
        now: Time,
        is_awaited: bool,
        reach: Unavailable,
    ) -> LeaderContact {
        if self.node.is_none() {
            let alone = reach.reached < reach.needed || self.is_cut_off();
            let timeout = if alone { Duration::ZERO } else { self.timeout };
            let timed_out = self.leaderless_since.get_or_insert(now).after(timeout) <= now;
            if timed_out { LeaderContact::Lost } else { LeaderContact::Recent }
        } else if !is_awaited {
            self.answered = now;
            LeaderContact::Recent
        } else if self.answered.after(self.timeout) <= now || self.is_cut_off() {
            LeaderContact::Lost
        } else if self.answered.after(self.timeout / 2) <= now {
            LeaderContact::Overdue
        } else {
            LeaderContact::Recent
        }
    }

    /// Whether watchers are rejected, because this node reaches no leader.
    pub(super) fn rejects_watchers(&self) -> bool {
        self.rejects_watchers
    }

    /// If no leader is known, rejects watchers until there is one. Returns whether this is new.
    pub(super) fn start_rejecting_watchers(&mut self) -> bool {
        self.node.is_none() && !std::mem::replace(&mut self.rejects_watchers, true)
    }
}

/// How long ago there was a sign of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderContact {
    /// Requests keep waiting.
    Recent,
    /// The leader has not answered for half of the timeout.
    Overdue,
    /// The timeout has expired.
    Lost,
}
