//! Heartbeats: what this node reports to its peers, and what it concludes from their reports.

use std::time::Duration;

use super::detector::Detector;
use super::successor::Transfer;
use super::{Election, Stage};
use crate::base::ids::{Ballot, NodeId, Time};
use crate::protocol::effect::{Effect, LeaderChange};
use crate::protocol::local::{DiskCondition, LocalMessage};
use crate::protocol::message::{ElectionMessage, Heartbeat};
use crate::protocol::routing::{Envelope, Message};

impl Election {
    pub(super) fn send_heartbeats(&mut self, now: Time, out: &mut Vec<Effect>) {
        let interval = self.options.heartbeat_interval;
        let next = if self.waits_for_successor() { interval / 10 } else { interval };
        self.heartbeat_at = now.after(next);
        self.send_heartbeats_to(self.peers.others(now), now, out);
        out.push(self.local(LocalMessage::ReportSynced));
        if let Some(beat) = &mut self.beat {
            beat.is_unreported = true;
        }
    }

    fn send_heartbeats_to(&mut self, nodes: Vec<NodeId>, now: Time, out: &mut Vec<Effect>) {
        self.sequence += 1;
        let leading = match self.stage {
            Stage::Leading(ballot) => Some(ballot),
            Stage::Following | Stage::Campaigning => None,
        };
        let heartbeat = Heartbeat {
            incarnation: self.incarnation,
            sequence: self.sequence,
            sent: now,
            leading,
            leader: self.leader,
            next: self.peers.next(),
            snapshot_end: self.snapshot.0,
            checksum: self.snapshot.1,
            service_version: self.service_version,
            synced: self.synced,
            can_lead: self.is_suitable_leader(now),
            full: self.disk == DiskCondition::Full,
            transferring: self.waits_for_successor(),
        };
        for to in nodes {
            let message = Message::Election(ElectionMessage::Heartbeat(heartbeat.clone()));
            out.push(Effect::Send(Envelope { from: self.me, to, message }));
        }
    }

    /// Whether this node leads, and only its successor has to catch up.
    pub(super) fn waits_for_successor(&self) -> bool {
        self.transfer.as_ref().is_some_and(Transfer::waits_for_successor)
    }

    pub(super) fn on_heartbeat(
        &mut self,
        now: Time,
        from: NodeId,
        heartbeat: &Heartbeat,
        out: &mut Vec<Effect>,
    ) {
        let stopped = self.peers.clock_stopped(now, from, heartbeat);
        if !self.peers.record(now, from, heartbeat) {
            return;
        }
        self.closed_port = self.closed_port.filter(|node| *node != from);
        if let Some(suspected) = self.suspected.take_if(|ballot| ballot.node == from) {
            // If it has restarted since, the suspicion was right.
            let had_failed = suspected.incarnation != heartbeat.incarnation;
            self.false_suspicions += u64::from(!had_failed);
        }
        // The stage does not matter: the proposer can hold a lease before `Elected` arrives here.
        if stopped && self.lease > Duration::ZERO && self.peers.has_proposer {
            out.push(self.local(LocalMessage::ClockStopped));
        }
        let claim = heartbeat.leading.filter(|ballot| {
            ballot.is_within_reach_of(self.highest_ballot.round)
                && ballot.node == from
                && (*ballot >= self.highest_ballot || self.leads_despite_lower_ballot(*ballot))
        });
        // A deposed leader that still claims to lead does not count as alive: otherwise every node
        // would wait for it.
        if claim.is_some() || heartbeat.leading.is_none() {
            self.detector.heartbeat(from, heartbeat.sequence, heartbeat.sent, now);
        }
        self.compare_logs(now, from, heartbeat);
        self.observe_follower(now, from, heartbeat);
        self.transfer_if_caught_up(from, heartbeat, out);
        if heartbeat.transferring && self.stage == Stage::Following {
            self.send_heartbeats_to(vec![from], now, out);
        }
        let Some(ballot) = claim else {
            return self.on_heartbeat_of_follower(now, from, heartbeat, out);
        };
        self.highest_ballot = ballot;
        if let Stage::Leading(mine) = self.stage {
            out.push(self.local(LocalMessage::Resign { ballot: mine }));
        } else if self.leader != Some(ballot) && !self.detector.suspects(from, now) {
            out.push(LeaderChange::effect(Some(ballot), format!("{from} leads with {ballot}")));
            self.failures = 0;
            self.leader = Some(ballot);
            self.closed_port = None;
        }
        if self.leader == Some(ballot) {
            self.rival_since = None;
            self.join_beat(now, from, out);
        }
    }

    /// New acceptors do not know the ballots of earlier leaders, and can elect a lower one. Only a
    /// `Nack` makes that leader raise its ballot, so a node that sends none must follow it.
    fn leads_despite_lower_ballot(&self, ballot: Ballot) -> bool {
        let sends_nack =
            self.promised > ballot && self.peers.membership().quorums.contains(self.me);
        self.leader.is_none() && !sends_nack && self.peers.quorum_follows(self.now, ballot)
    }

    /// If the leader reports that it no longer leads, this node does not wait for a suspicion. It
    /// can campaign as soon as the lease of that leader has expired.
    fn on_heartbeat_of_follower(
        &mut self,
        now: Time,
        from: NodeId,
        heartbeat: &Heartbeat,
        out: &mut Vec<Effect>,
    ) {
        let was_leader = self.leader.is_some_and(|ballot| ballot.node == from);
        if was_leader && heartbeat.leading.is_none() {
            out.push(LeaderChange::effect(None, format!("{from} says that it no longer leads")));
            self.lose_leader(now, out);
            self.schedule_campaign(now.after(self.lease.max(self.notice_time())));
        }
    }
}
