//! The findings about elections, links and settings, for given surveys.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{ElectionPhase, LinkMeasurement, Quorums, Resignation};
use paxos_core::{Ballot, ElectionPolicy, LeaderChange, Membership, NodeId, RoleKind};
use paxos_net::internal::{ChangeRecord, LinkReport};
use paxos_net::{HealthFinding, NodeStatus, Symptom};
use serde_json::json;

use super::findings::{FindingLine, is_about_configuration};
use super::problems_of_survey;
use super::survey::ClusterSurvey;

const MS: Duration = Duration::from_millis(1);

fn ballot(round: u64) -> Ballot {
    Ballot { round, node: NodeId(1), incarnation: 1 }
}

/// Three voters with the round trips 1-2, 1-3 and 2-3 in milliseconds. Node 1 leads.
fn survey(round_trips: [u32; 3]) -> ClusterSurvey {
    let node = |id: u64| {
        let link =
            |peer| LinkMeasurement::of_round_trip(round_trips[(id + peer - 3) as usize] * MS);
        let mut node = NodeStatus { hosts: vec![RoleKind::Proposer], ..NodeStatus::default() };
        node.status.leader = Some(ballot(99));
        let peers = (1..=3).filter(|peer| *peer != id);
        node.network.links = peers.map(|peer| (NodeId(peer), link(peer))).collect();
        node.network.lease = Some(Membership::LEASE);
        (NodeId(id), node)
    };
    let membership = Membership::of_voters((1..=3).map(|id| (NodeId(id), String::new()))).unwrap();
    ClusterSurvey { nodes: (1..=3).map(node).collect(), changes: BTreeMap::new(), membership }
}

impl ClusterSurvey {
    fn node(&mut self, id: u64) -> &mut NodeStatus {
        self.nodes.get_mut(&NodeId(id)).unwrap()
    }

    fn change_link(&mut self, from: u64, to: u64, change: impl Fn(&mut LinkMeasurement)) {
        let mut links = self.node(from).network.links.links().clone();
        change(links.get_mut(&NodeId(to)).unwrap());
        self.node(from).network.links = links.into_iter().collect();
    }

    /// A node records that node 1 has led in this round, and that this has ended.
    fn record(&mut self, node: u64, round: u64, why: String, took: Option<ElectionPhase>) {
        let begin = LeaderChange { leader: Some(ballot(round)), why: String::new(), took: None };
        let end = LeaderChange { leader: None, why, took };
        self.changes
            .entry(NodeId(node))
            .or_default()
            .extend([begin, end].map(|change| ChangeRecord { at_ms: 0, change }));
    }

    fn suspect(&mut self, round: u64) {
        for node in [2, 3] {
            self.record(node, round, String::new(), Some(ElectionPhase::Detect(250 * MS)));
        }
    }

    fn resign(&mut self, round: u64, why: Resignation) {
        self.record(1, round, why.to_string(), None);
    }

    /// Asserts that there is one problem for each text, in this order.
    #[track_caller]
    fn assert_problems(&self, texts: &[&str]) {
        let problems = problems_of_survey(self);
        let found: Vec<_> =
            problems.iter().map(|problem| FindingLine::new(problem).to_string()).collect();
        assert_eq!(found.len(), texts.len(), "{found:#?}");
        assert!(found.iter().zip(texts).all(|(line, text)| line.contains(text)), "{found:#?}");
        for (problem, text) in problems.iter().zip(texts) {
            let advises_a_setting = text.contains("set `");
            assert!(!advises_a_setting || is_about_configuration(problem), "{problem}");
        }
    }
}

#[test]
fn default_settings_suit_every_distance() {
    for round_trips in [[1; 3], [600; 3], [150, 220, 80], [2, 200, 200], [0; 3]] {
        survey(round_trips).assert_problems(&[]);
    }
}

#[test]
fn the_json_of_a_finding_has_its_check_whatever_its_text_is() {
    let json = |symptom, node| {
        serde_json::to_value(FindingLine::new(&HealthFinding::new(symptom, node, "x"))).unwrap()
    };
    for (symptom, check) in [
        (Symptom::SeveralClusters, "address"),
        (Symptom::Moved, "address"),
        (Symptom::AddressOutdated, "network"),
        (Symptom::CertificateUnusable, "certificate"),
        (Symptom::OtherService, "service"),
        (Symptom::OldProgram, "version"),
        (Symptom::WrongClock, "clock"),
        (Symptom::DataLost, "data"),
        (Symptom::FilesUnusable, "data"),
        (Symptom::FrequentElections, "elections"),
        (Symptom::TightTimers, "timers"),
        (Symptom::ShortLease, "lease"),
        (Symptom::PacketLoss, "loss"),
        (Symptom::FarLeader, "placement"),
        (Symptom::SettingsDiffer, "settings"),
    ] {
        assert_eq!(json(symptom, None), json!({"check": check, "text": "x"}));
    }
    assert_eq!(json(Symptom::Down, Some(NodeId(2)))["node"], 2);
}

#[test]
fn a_busy_processor_is_no_distance() {
    let mut survey = survey([1; 3]);
    survey.nodes.values_mut().for_each(|node| node.network.has_fixed_timers = true);
    for peer in [2, 3] {
        survey.change_link(1, peer, |link| *link = LinkMeasurement::of_round_trip(300 * MS));
        survey.change_link(peer, 1, |link| link.round_trip = 300 * MS);
    }
    survey.assert_problems(&[]);
}

#[test]
fn elections_count_once_and_only_while_they_are_recent() {
    let mut survey = survey([1; 3]);
    for round in 1..=4 {
        survey.assert_problems(&[]);
        survey.suspect(round);
    }
    survey.assert_problems(&["4 elections in the last 5 minutes, because leaders stopped"]);
    (1..=4).for_each(|round| survey.resign(round, Resignation::NoQuorum(250 * MS)));
    survey.assert_problems(&["set `suspect_after = \"500ms\"` in [election] of the cluster file"]);
    survey.nodes.values_mut().for_each(|node| node.network.election.policy = ElectionPolicy::Phi);
    survey.assert_problems(&["`min_deviation = \"50ms\"` in [election.phi]"]);
    survey.nodes.values_mut().for_each(|node| node.clock_ms = 301_000);
    survey.assert_problems(&[]);
}

#[test]
fn transfers_and_withdrawn_suspicions_are_no_elections() {
    let mut survey = survey([1; 3]);
    for round in 1..=10 {
        survey.suspect(round);
        survey.resign(round, Resignation::Transferred(NodeId(2)));
    }
    [11, 12, 13, 99, 99].into_iter().for_each(|round| survey.suspect(round));
    survey.assert_problems(&[]);
}

#[test]
fn a_transfer_of_the_last_release_is_recognized() {
    let why = "n1 resigned: it transferred leadership to n2".to_owned();
    assert!(LeaderChange { leader: None, why, took: None }.is_transfer());
}

#[test]
fn loss_counts_only_between_hosts() {
    let mut survey = survey([1; 3]);
    survey.change_link(1, 2, |link| link.loss_ppm = 4000);
    survey.assert_problems(&[]);
    survey.change_link(1, 2, |link| link.loss_ppm = 12_000);
    survey.assert_problems(&["node 1: it loses packets, 1.2 % to node 2"]);
    survey.assert_problems(&["`priority = 1` in settings.toml of node 3"]);
    survey.node(1).network.settings.insert("congestion_control".into(), "\"other\"".into());
    survey.assert_problems(&["set `congestion_control = "]);
    let local = LinkReport { address: Some("127.0.0.1:7402".to_owned()), ..LinkReport::default() };
    survey.node(1).links.insert(NodeId(2), local);
    survey.assert_problems(&[]);
}

#[test]
fn a_node_that_has_just_started_is_not_advised_as_a_leader_without_loss() {
    let mut survey = survey([1; 3]);
    survey.change_link(1, 2, |link| link.loss_ppm = 12_000);
    survey.record(3, 99, String::new(), None);
    assert!(!problems_of_survey(&survey)[0].to_string().contains("priority"));
    survey.node(3).clock_ms = 31_000;
    survey.assert_problems(&["`priority = 1` in settings.toml of node 3"]);
}

#[test]
fn the_advised_values_suit_fixed_timers() {
    let mut survey = survey([150; 3]);
    survey.nodes.values_mut().for_each(|node| node.network.has_fixed_timers = true);
    let timers = "`suspect_after = \"650ms\"`";
    survey.assert_problems(&[timers, timers, timers, "run `lease set 450ms`"]);
    for node in survey.nodes.values_mut() {
        node.network.election.suspect_after = 650 * MS;
        node.network.lease = Some(450 * MS);
    }
    survey.assert_problems(&[]);
}

#[test]
fn a_short_lease_is_a_problem_if_it_cannot_grow() {
    let mut survey = survey([100; 3]);
    survey.node(1).network.has_fixed_lease = true;
    survey.assert_problems(&["run `lease set auto` or `lease set 300ms`"]);
    survey.node(1).network.lease = Some(Duration::ZERO);
    survey.assert_problems(&[]);
}

#[test]
fn a_node_with_other_settings_gets_the_common_values() {
    let mut survey = survey([1; 3]);
    survey.node(1).network.election.spread = 30 * MS;
    survey.node(1).network.has_fixed_timers = true;
    survey.assert_problems(&[
        "unlike nodes 2, 3: set `spread = \"100ms\"` in [election] of its cluster file",
        "set `timers = \"adaptive\"` in its settings.toml",
    ]);
}

#[test]
fn a_setting_without_a_default_is_added_or_removed() {
    let with_detectors = |values: [&str; 3]| {
        let mut survey = survey([1; 3]);
        for (node, value) in (1..).zip(values) {
            survey.node(node).network.settings.insert("detector".to_owned(), value.to_owned());
        }
        survey
    };
    let chen = "\"chen\"";
    with_detectors([chen, "", ""]).assert_problems(&["remove `detector` from its settings.toml"]);
    with_detectors(["", chen, chen]).assert_problems(&["runs without detector, unlike nodes 2, 3"]);
}

#[test]
fn a_far_leader_is_badly_placed_unless_priorities_or_quorums_explain_it() {
    let mut far = survey([60, 60, 2]);
    far.assert_problems(&["node 2 would have 2 ms: set `priority = 1` in settings.toml of node 2"]);
    far.membership.quorums = Quorums::flexible((1..=3).map(NodeId), 1, 3).unwrap();
    far.assert_problems(&[]);
    for preferred in [1, 2] {
        let mut far = survey([60, 60, 2]);
        far.node(preferred).network.priority = 1;
        far.assert_problems(&[]);
    }
}
