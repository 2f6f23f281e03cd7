//! Collects the evidence for the guard, and takes part in the surveys of links.

use actix::{Context, Handler};
use paxos_core::internal::{LinkMeasurement, SurveyAnswer, SurveyRound, UpkeepMessage};
use paxos_core::{Input, NodeId, Time};
use paxos_net::internal::has_small_mtu;

use super::GatewayActor;
use crate::actors::guard::leader_evidence::LeaderEvidence;
use crate::actors::guard::link_survey::OwnLinks;
use crate::runtime::messages::SurveyMessage;
use crate::runtime::peers::Peers;
use crate::runtime::rejoins;

impl GatewayActor {
    /// Lets the guard decide about waiting changes and transfers.
    pub(super) fn guard_requests(&mut self, now: Time) {
        let Some(peers) = self.router.peers.get() else { return };
        if !self.request_table.has_request_to_guard() {
            return;
        }
        let known = peers.known();
        let obstacle = |node| rejoins::obstacle(&self.router, &known, node);
        let links = self.own_links(peers);
        let mut answers = self.survey.answers().clone();
        answers.extend(self.own_answer(&links).map(|answer| (self.router.me, answer)));
        let measured = self.router.upkeep.status().links.clone();
        let farthest = measured.links().values().map(LinkMeasurement::distance).max();
        let evidence = LeaderEvidence {
            me: self.router.me,
            rejoin_obstacle: self.request_table.rejoining_node().and_then(obstacle),
            configurations: known.configurations,
            next: self.next,
            reached: self.reached.clone(),
            heartbeats: peers.last_heartbeats(),
            answers,
            report_time: farthest.unwrap_or_default() + self.heartbeat_interval,
            pace: self.router.slot_time() + self.heartbeat_interval,
        };
        self.request_table.guard_requests(now, &evidence);
    }

    /// Sends a new round to all peers, if this node still leads.
    pub(super) fn begin_survey(&mut self, began: Time) {
        let Some(peers) = self.router.peers.get() else { return };
        if let Some(ballot) = self.ballot.filter(|ballot| ballot.node == self.router.me) {
            let round = SurveyRound { ballot, began };
            self.survey.begin(round);
            self.survey.retain(&peers.links.peers());
            self.send_to_all(peers, round);
        }
    }

    fn on_round(&mut self, from: NodeId, round: SurveyRound) {
        let Some(peers) = self.router.peers.get() else { return };
        let links = self.own_links(peers);
        let reaction = self.survey.on_round(from, round, &links);
        if reaction.passes_on {
            self.survey.retain(&peers.links.peers());
            self.send_to_all(peers, round);
        }
        if reaction.answers
            && let Some(answer) = self.own_answer(&links)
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
            self.survey.slowest_write(now, own, |node| peers.needs_votes_of(node))
        {
            self.router.send_to_roles(Input::WriteTime(slowest));
        }
    }

    fn own_answer(&self, links: &OwnLinks) -> Option<SurveyAnswer> {
        self.survey.answer(links, self.router.gauges.is_log_stalled())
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
                self.survey.on_write_time(now, from, write_time);
                let own = self.router.gauges.steady_write_time();
                self.survey.on_write_time(now, self.router.me, own);
                self.update_write_time(now);
            }
            SurveyMessage::Answer(from, answer) => self.survey.on_answer(from, answer),
        }
    }
}
