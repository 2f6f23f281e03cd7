//! Finds out which nodes hear each other, for the guard of the leader.
//!
//! The leader sends a round to its peers, and each node sends a new round on to all of its own
//! peers. Each node then answers from which peers the rounds have arrived. A link that failed just
//! before the first round therefore never counts as working.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use paxos_core::internal::{SurveyAnswer, SurveyRound};
use paxos_core::{NodeId, Time};

/// A reported time for a write counts for this long, and for as long as this many such writes take.
/// By then, a transfer or the removal of a leader is over.
const WRITE_TIME_KEPT: Duration = Duration::from_secs(10);
const KEPT_WRITES: u32 = 30;

/// A command needs two writes, and waits for at most 60 s.
const WRITE_TIME_MAX: Duration = Duration::from_secs(30);

/// The part of one node in the surveys of the newest ballot. Pure, like a role.
#[derive(Debug, Default)]
pub(crate) struct NodeSurvey {
    round: Option<SurveyRound>,
    /// For each peer: when the newest round that arrived from it began.
    heard: BTreeMap<NodeId, Time>,
    /// On the leader: the last answer of each peer.
    answers: BTreeMap<NodeId, SurveyAnswer>,
    /// For each node: the longest recent time for a write to its log, and until when it counts.
    write_times: BTreeMap<NodeId, (Duration, Time)>,
    /// The longest of them that the roles know.
    slowest_write: Duration,
}

/// The messages that a node has to send after a round has arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SurveyReaction {
    /// The round goes to all peers.
    pub(crate) passes_on: bool,
    /// An answer goes to the leader.
    pub(crate) answers: bool,
}

/// The links of a node, as far as a survey cannot show them.
#[derive(Debug, Default)]
pub(crate) struct OwnLinks {
    /// The peers that send heartbeats.
    pub(crate) awaited: BTreeSet<NodeId>,
    /// The peers that only small packets reach.
    pub(crate) narrow: BTreeSet<NodeId>,
}

impl NodeSurvey {
    /// Makes this round the newest one, unless it is outdated. Returns whether it is new.
    pub(super) fn begin(&mut self, round: SurveyRound) -> bool {
        if self.round >= Some(round) {
            return false;
        }
        if self.round.is_some_and(|last| last.ballot != round.ballot) {
            self.heard.clear();
            self.answers.clear();
        }
        self.round = Some(round);
        true
    }

    /// A round has arrived. The node answers each round of the leader, and once more as soon as it
    /// has heard all peers. So a survey of a healthy cluster needs one round.
    pub(crate) fn on_round(
        &mut self,
        from: NodeId,
        round: SurveyRound,
        links: &OwnLinks,
    ) -> SurveyReaction {
        let passes_on = self.begin(round);
        if self.round.is_some_and(|newest| newest.ballot != round.ballot) {
            return SurveyReaction::default();
        }
        let heard = self.heard.entry(from).or_default();
        *heard = round.began.max(*heard);
        let is_complete =
            links.awaited.iter().all(|peer| self.heard.get(peer) >= Some(&round.began));
        SurveyReaction { passes_on, answers: from == round.ballot.node || is_complete }
    }

    /// The answer of this node; `None` before the first round.
    pub(crate) fn answer(&self, links: &OwnLinks, is_log_stalled: bool) -> Option<SurveyAnswer> {
        let ballot = self.round?.ballot;
        let mut heard = self.heard.clone();
        heard.retain(|peer, _| !links.narrow.contains(peer));
        Some(SurveyAnswer { ballot, heard, is_log_stalled })
    }

    pub(crate) fn on_answer(&mut self, from: NodeId, answer: SurveyAnswer) {
        if self.round.is_some_and(|round| round.ballot == answer.ballot) {
            self.answers.insert(from, answer);
        }
    }

    /// A node has reported this time for a write.
    pub(crate) fn on_write_time(&mut self, now: Time, node: NodeId, reported: Duration) {
        let reported = reported.min(WRITE_TIME_MAX);
        if self.write_times.get(&node).is_none_or(|(before, _)| reported >= *before) {
            let until = now.after(WRITE_TIME_KEPT + KEPT_WRITES * reported);
            self.write_times.insert(node, (reported, until));
        }
    }

    /// The slowest recent write of this node or of one that votes, if that time has changed.
    pub(crate) fn slowest_write(
        &mut self,
        now: Time,
        own: Duration,
        votes: impl Fn(NodeId) -> bool,
    ) -> Option<Duration> {
        self.write_times.retain(|node, (_, until)| now < *until && votes(*node));
        let reported = self.write_times.values().map(|(time, _)| *time);
        let slowest = reported.fold(own.min(WRITE_TIME_MAX), Duration::max);
        (mem::replace(&mut self.slowest_write, slowest) != slowest).then_some(slowest)
    }

    /// Forgets the nodes that are no longer peers.
    pub(crate) fn retain(&mut self, peers: &[NodeId]) {
        self.heard.retain(|node, _| peers.contains(node));
        self.answers.retain(|node, _| peers.contains(node));
    }

    /// On the leader `me`: the last answer of each node. The guard never asks whether the log of
    /// the leader is stalled.
    pub(super) fn answers(&self, me: NodeId, links: &OwnLinks) -> BTreeMap<NodeId, SurveyAnswer> {
        let mut answers = self.answers.clone();
        answers.extend(self.answer(links, false).map(|own| (me, own)));
        answers
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::Ballot;

    use super::*;

    const LEADER: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(3);

    fn round(ballot: u64, began: u64) -> SurveyRound {
        let ballot = Ballot { round: ballot, node: LEADER, incarnation: 1 };
        SurveyRound { ballot, began: Time(began) }
    }

    fn reaction(passes_on: bool, answers: bool) -> SurveyReaction {
        SurveyReaction { passes_on, answers }
    }

    #[test]
    fn a_node_passes_each_round_on_once_and_reports_the_newest_one_of_each_peer() {
        let links = OwnLinks { awaited: [LEADER, PEER].into(), ..OwnLinks::default() };
        let mut survey = NodeSurvey::default();
        assert_eq!(survey.on_round(PEER, round(1, 10), &links), reaction(true, false));
        assert_eq!(survey.on_round(LEADER, round(1, 10), &links), reaction(false, true));
        assert_eq!(survey.on_round(LEADER, round(1, 20), &links), reaction(true, true));
        let heard = survey.answer(&links, false).unwrap().heard;
        assert_eq!(heard, [(LEADER, Time(20)), (PEER, Time(10))].into());
        assert_eq!(survey.on_round(PEER, round(1, 20), &links), reaction(false, true));
    }

    #[test]
    fn the_slowest_write_counts_until_it_expires() {
        let mut survey = NodeSurvey::default();
        let second = Duration::from_secs(1);
        let at = |seconds| Time(0).after(seconds * second);
        survey.on_write_time(at(0), PEER, second);
        assert_eq!(survey.slowest_write(at(0), Duration::ZERO, |_| true), Some(second));
        survey.on_write_time(at(39), PEER, Duration::ZERO);
        assert_eq!(survey.slowest_write(at(39), Duration::ZERO, |_| true), None);
        assert_eq!(survey.slowest_write(at(40), Duration::ZERO, |_| true), Some(Duration::ZERO));
        assert_eq!(survey.slowest_write(at(41), Duration::ZERO, |_| true), None);
    }

    #[test]
    fn the_disk_of_a_node_without_a_vote_delays_no_election() {
        let mut survey = NodeSurvey::default();
        let fast = Duration::from_millis(5);
        let slow = Duration::from_secs(10);
        survey.on_write_time(Time(0), LEADER, fast);
        survey.on_write_time(Time(0), PEER, slow);
        assert_eq!(survey.slowest_write(Time(0), Duration::ZERO, |_| true), Some(slow));
        assert_eq!(survey.slowest_write(Time(1), Duration::ZERO, |node| node != PEER), Some(fast));
    }

    #[test]
    fn the_times_of_another_ballot_prove_nothing() {
        let links = OwnLinks::default();
        let mut survey = NodeSurvey::default();
        survey.on_round(PEER, round(1, 900), &links);
        survey.on_round(LEADER, round(2, 10), &links);
        assert_eq!(survey.on_round(PEER, round(1, 901), &links), reaction(false, false));
        assert_eq!(survey.answer(&links, false).unwrap().heard, [(LEADER, Time(10))].into());
    }

    #[test]
    fn a_narrow_link_never_counts() {
        let links = OwnLinks { narrow: [LEADER].into(), ..OwnLinks::default() };
        let mut survey = NodeSurvey::default();
        survey.on_round(LEADER, round(1, 10), &links);
        survey.on_round(PEER, round(1, 10), &links);
        assert_eq!(survey.answer(&links, false).unwrap().heard, [(PEER, Time(10))].into());
    }
}
