//! Drives the [guard](crate::actors::guard): collects its evidence, sends its messages, and
//! passes its verdicts to the request table.

use actix::{Context, Handler};
use paxos_core::internal::{LinkMeasurement, SurveyRound, UpkeepMessage};
use paxos_core::{Ballot, Input, NodeId, Time};
use paxos_net::internal::has_small_mtu;

use super::GatewayActor;
use crate::actors::guard::leader_evidence::LeaderEvidence;
use crate::actors::guard::link_survey::OwnLinks;
use crate::actors::guard::{GuardMessages, GuardVerdict, GuardedChange};
use crate::runtime::messages::SurveyMessage;
use crate::runtime::peers::Peers;
use crate::runtime::rejoins;

impl GatewayActor {
    /// Lets the guard decide about the first waiting change and the first transfer. Call it before
    /// each tick of the table, which would refuse an expired request without the reason.
    pub(super) fn guard_requests(&mut self, now: Time) {
        let Some(ballot) = self.ballot.filter(|ballot| ballot.node == self.router.me) else {
            return;
        };
        let router = self.router.clone();
        let Some(peers) = router.peers.get() else { return };
        if let Some(change) = self.request_table.first_change() {
            let evidence = self.evidence(peers, ballot, Some(&change));
            match self.guard.check_change(now, &change, &evidence) {
                GuardVerdict::Pass(()) => self.request_table.decide_change(Ok(())),
                GuardVerdict::Refuse(why) => self.request_table.decide_change(Err(why)),
                GuardVerdict::Wait(messages) => self.send_for_guard(peers, messages),
            }
        }
        if let Some(transfer) = self.request_table.first_transfer() {
            let evidence = self.evidence(peers, ballot, None);
            match self.guard.check_transfer(now, transfer, &evidence) {
                GuardVerdict::Pass(to) => self.request_table.decide_transfer(Ok(to)),
                GuardVerdict::Refuse(why) => self.request_table.decide_transfer(Err(why)),
                GuardVerdict::Wait(messages) => self.send_for_guard(peers, messages),
            }
        }
    }

    fn evidence(
        &self,
        peers: &Peers,
        ballot: Ballot,
        change: Option<&GuardedChange>,
    ) -> LeaderEvidence {
        let known = peers.known();
        let obstacle = |node| rejoins::obstacle(&self.router, &known, node);
        let measured = self.router.upkeep.status().links.clone();
        let farthest = measured.links().values().map(LinkMeasurement::distance).max();
        LeaderEvidence {
            ballot,
            rejoin_obstacle: change.and_then(GuardedChange::rejoining_node).and_then(obstacle),
            configurations: known.configurations,
            next: self.next,
            reached: self.reached.clone(),
            heartbeats: peers.last_heartbeats(),
            links: self.own_links(peers),
            report_time: farthest.unwrap_or_default() + self.heartbeat_interval,
            pace: self.router.slot_time() + self.heartbeat_interval,
        }
    }

    fn send_for_guard(&mut self, peers: &Peers, messages: GuardMessages) {
        if let Some(round) = messages.round {
            self.guard.survey.retain(&peers.links.peers());
            self.send_to_all(peers, round);
        }
        if let Some(probe) = messages.probe {
            self.router.send_local(probe);
        }
    }

    fn on_round(&mut self, from: NodeId, round: SurveyRound) {
        let Some(peers) = self.router.peers.get() else { return };
        let links = self.own_links(peers);
        let reaction = self.guard.survey.on_round(from, round, &links);
        if reaction.passes_on {
            self.guard.survey.retain(&peers.links.peers());
            self.send_to_all(peers, round);
        }
        if reaction.answers
            && let Some(answer) =
                self.guard.survey.answer(&links, self.router.gauges.is_log_stalled())
        {
            peers.links.send(round.ballot.node, &UpkeepMessage::Surveyed(answer).into());
        }
    }

    fn send_to_all(&self, peers: &Peers, round: SurveyRound) {
        let message =
            UpkeepMessage::Survey { round, write_time: self.router.gauges.steady_write_time() }
                .into();
        for peer in peers.links.peers() {
            peers.links.send(peer, &message);
        }
    }

    /// The roles allow for the disk of this node. An election may follow a survey, so they then
    /// also allow for the slowest disk of an acceptor.
    pub(super) fn update_write_time(&mut self, now: Time) {
        let Some(peers) = self.router.peers.get() else { return };
        let own = self.router.gauges.slow_write_time();
        if let Some(slowest) =
            self.guard.survey.slowest_write(now, own, |node| peers.needs_votes_of(node))
        {
            self.router.send_to_roles(Input::WriteTime(slowest));
        }
    }

    fn own_links(&self, peers: &Peers) -> OwnLinks {
        let mut links = OwnLinks::default();
        for (peer, link) in peers.links.report() {
            if link.up && self.reached.contains(&peer) {
                links.awaited.insert(peer);
            }
            if has_small_mtu(&link) {
                links.narrow.insert(peer);
            }
        }
        links
    }
}

impl Handler<SurveyMessage> for GatewayActor {
    type Result = ();

    fn handle(&mut self, message: SurveyMessage, _: &mut Context<Self>) {
        match message {
            SurveyMessage::Round { from, round, write_time } => {
                self.on_round(from, round);
                let now = self.router.clock.now();
                self.guard.survey.on_write_time(now, from, write_time);
                let own = self.router.gauges.steady_write_time();
                self.guard.survey.on_write_time(now, self.router.me, own);
                self.update_write_time(now);
            }
            SurveyMessage::Answer(from, answer) => self.guard.survey.on_answer(from, answer),
        }
    }
}
