//! Leadership transfer: the leader waits until its successor has the whole log, then gives up its
//! ballot and asks the successor to campaign immediately.
//!
//! Invariant: a leader gives up its ballot by its own decision only while it hears a phase 1 quorum
//! that can promise. It may be working with fewer nodes: quorums can be flexible, and an acceptor
//! that has just started votes but does not promise. Checked by the checker `outages`.
//!
//! A leader infers from a new incarnation in a heartbeat that its sender promises nothing for one
//! lease. That needs no further message, so the guard of transfers also works during an upgrade.
//!
//! A request to transfer leadership names the current leader, so a repeated request has no further
//! effect.

use super::options::ElectionPolicy;
use super::placement::CatchUpGoal;
use super::successor::{Transfer, may_succeed};
use super::{Election, Stage};
use crate::base::ids::{Ballot, NodeId, Time};
use crate::cluster::membership::Shortfall;
use crate::protocol::effect::{Effect, LeaderChange};
use crate::protocol::local::LocalMessage;
use crate::protocol::message::Heartbeat;
use crate::roles::election::detector::Detector;

impl Election {
    /// Starts a transfer if this node leads and there is a possible successor: a member that has
    /// not reported in its last heartbeat that it cannot lead. The member may be unreachable. If no
    /// successor catches up in time, [`Self::end_transfer`] abandons the transfer.
    pub(super) fn begin_transfer(&mut self, now: Time, to: Option<NodeId>, out: &mut Vec<Effect>) {
        let Stage::Leading(ballot) = self.stage else { return };
        if self.transfer.is_some() {
            return;
        }
        let suits = |node: &NodeId| {
            self.peers.can_node_lead(*node)
                && may_succeed(*node, self.me, to, self.peers.membership())
        };
        self.has_deferred_transfer = self.obstacle_to_election(now).is_some();
        if !self.has_deferred_transfer && self.peers.others(now).iter().any(suits) {
            let transfer = Transfer::new(ballot, to, now, self.transfer_timeout());
            let until = transfer.until;
            self.transfer = Some(transfer);
            out.push(self.local(LocalMessage::PauseProposals { ballot, until }));
        } else if let Some(to) = to.filter(|to| *to != self.me) {
            let why = format!("{} continues to lead: {to} cannot lead", self.me);
            out.push(LeaderChange::effect(Some(ballot), why));
        }
    }

    /// Starts the transfer that an operator asks for, or reports why the leader refuses it.
    pub(super) fn on_transfer(&mut self, now: Time, to: Option<NodeId>, out: &mut Vec<Effect>) {
        match (&self.stage, self.obstacle_to_election(now)) {
            (Stage::Leading(ballot), Some(obstacle)) if to != Some(self.me) => {
                let why = format!("{} continues to lead: {obstacle}", self.me);
                out.push(LeaderChange::effect(Some(*ballot), why));
            }
            _ => self.begin_transfer(now, to, out),
        }
    }

    /// Why no other node could be elected now. An acceptor keeps a `Prepare` until it may answer,
    /// so it counts if that happens within the time of a campaign.
    pub(super) fn obstacle_to_election(&self, now: Time) -> Option<String> {
        let by = now.after(self.campaign_time());
        let would_promise = self.started.after(self.lease) <= by && self.has_working_log();
        let evidence = self.peers.evidence(now, by, would_promise);
        Some(match evidence.shortfall(self.peers.membership())? {
            Shortfall::Commands { votes, needed } | Shortfall::Elections { votes, needed } => {
                format!(
                    "an election needs {needed} votes, and {votes} can be given now. A node that \
                     has just started gives none for the length of a lease"
                )
            }
            Shortfall::Candidate => "no other node that can lead reaches a quorum".to_owned(),
        })
    }

    /// Tries again where the reason for a transfer is reported only once.
    pub(super) fn resume_transfer(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.leave_if_not_a_member(now, out);
        if self.has_deferred_transfer && self.is_suspected() {
            self.begin_transfer(now, None, out);
        }
    }

    /// Records whether a follower with a priority could take over within a transfer.
    pub(super) fn observe_follower(&mut self, now: Time, from: NodeId, heartbeat: &Heartbeat) {
        if matches!(self.stage, Stage::Leading(_)) {
            let due = now.after((self.transfer_timeout() / 2).max(self.options.suspect_after));
            let goal = CatchUpGoal { next: self.peers.next(), due };
            self.placement.on_heartbeat(now, from, heartbeat, goal);
        }
    }

    /// Starts a transfer to a steady node with a higher priority.
    pub(super) fn hand_back(&mut self, now: Time, out: &mut Vec<Effect>) {
        if !matches!(self.stage, Stage::Leading(_)) || self.transfer.is_some() {
            return;
        }
        let is_external = self.options.policy == ElectionPolicy::External;
        self.placement.interrupt(|node| {
            !self.peers.is_recent(now, node) || (is_external && self.detector.suspects(node, now))
        });
        if let Some(to) = self.placement.take_hand_back(now, self.me) {
            self.begin_transfer(now, Some(to), out);
        }
    }

    /// A leader that is no longer a member transfers leadership to a member, or gives up. It waits
    /// until the members could elect one.
    pub(super) fn leave_if_not_a_member(&mut self, now: Time, out: &mut Vec<Effect>) {
        if let Stage::Leading(ballot) = self.stage
            && !self.peers.can_lead()
            && self.transfer.is_none()
            && self.obstacle_to_election(now).is_none()
        {
            self.begin_transfer(now, None, out);
            if self.transfer.is_none() {
                out.push(self.local(LocalMessage::Resign { ballot }));
            }
        }
    }

    /// Completes the transfer if the sender of the heartbeat has caught up. Each further heartbeat
    /// repeats the message; the proposer acts on the first one.
    pub(super) fn transfer_if_caught_up(
        &mut self,
        from: NodeId,
        heartbeat: &Heartbeat,
        out: &mut Vec<Effect>,
    ) {
        let Some(transfer) = &self.transfer else { return };
        let suits = transfer.suits(from, heartbeat, self.peers.membership());
        // A node with a higher priority has half of the time to catch up.
        let awaits_better = !transfer.is_named()
            && self.placement.priority(from) < self.placement.best_priority()
            && self.now.after(self.transfer_timeout() / 2) < transfer.until;
        let can_be_elected =
            !self.peers.cut_off.contains(&from) && self.obstacle_to_election(self.now).is_none();
        if suits && can_be_elected && !awaits_better && !self.detector.suspects(from, self.now) {
            let ballot = transfer.ballot;
            out.push(self.local(LocalMessage::TransferTo { ballot, to: from }));
        }
    }

    /// While slow disks delay the proposals of the leader, the successor keeps at least half of its
    /// time. The longer pause costs nothing: further commands would wait for these proposals.
    pub(super) fn extend_transfer(&mut self, now: Time, out: &mut Vec<Effect>) {
        let timeout = self.transfer_timeout();
        if let Some(transfer) = &mut self.transfer
            && transfer.extend(now, timeout)
        {
            let pause =
                LocalMessage::PauseProposals { ballot: transfer.ballot, until: transfer.until };
            out.push(self.local(pause));
        }
    }

    /// Abandons a transfer that took too long.
    pub(super) fn end_transfer(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(transfer) = self.transfer.take_if(|transfer| transfer.until <= now) else {
            return;
        };
        let ballot = transfer.ballot;
        let obstacle = self.obstacle_to_election(now);
        if !self.peers.can_lead() && obstacle.is_none() {
            return out.push(self.local(LocalMessage::Resign { ballot }));
        }
        let failure = obstacle.unwrap_or_else(|| transfer.failure());
        let why = format!("{} continues to lead: {failure}", self.me);
        out.push(LeaderChange::effect(Some(ballot), why));
        // A suspicion is reported once. It may have arrived just after the request for a transfer.
        if transfer.is_named() && self.is_suspected() {
            self.begin_transfer(now, None, out);
        }
    }

    /// The leader has given up its ballot in favour of this node.
    pub(super) fn on_timeout_now(&mut self, now: Time, ballot: Ballot, out: &mut Vec<Effect>) {
        let able = self.peers.can_lead() && !self.defers_to_working_disk();
        if able && self.stage == Stage::Following && ballot >= self.highest_ballot {
            self.stage = Stage::Campaigning;
            self.leaderless_since = now;
            out.push(self.local(LocalMessage::Campaign { given_up: Some(ballot) }));
        }
    }
}
