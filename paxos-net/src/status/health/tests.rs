//! Findings and survivable failures, for given answers.

use std::time::Duration;

use paxos_core::MemberRole::{Learner, ReadReplica, Voter, Witness};
use paxos_core::internal::{HostedRoles, Life, Quorums, UpkeepStatus};
use paxos_core::{Ballot, Member, MemberRole, Slot, Status};

use super::*;
use crate::pki::credentials::CertificateReport;

/// The answers of a cluster in which node 1 leads.
struct Cluster(AnswersByNode);

impl Cluster {
    fn of(roles: &[MemberRole]) -> Self {
        let members = roles.iter().map(|role| Member { role: *role, address: String::new() });
        let membership = Membership::of((1..).map(NodeId).zip(members).collect()).unwrap();
        Cluster(
            membership
                .members
                .keys()
                .map(|node| (*node, Ok(healthy(*node, &membership))))
                .collect(),
        )
    }

    fn weighted(weights: &[u64], phase1: u64, phase2: u64) -> Self {
        let by_node = (1..).map(NodeId).zip(weights.iter().copied()).collect();
        Cluster::of(&vec![Voter; weights.len()]).with(1, |answer| {
            answer.members.from = Slot(5);
            answer.members.membership.quorums = Quorums::weighted(by_node, phase1, phase2).unwrap();
        })
    }

    fn with(mut self, node: u64, change: impl FnOnce(&mut NodeAnswers)) -> Self {
        change(self.0.get_mut(&NodeId(node)).unwrap().as_mut().unwrap());
        self
    }

    fn with_symptom(self, node: u64, symptom: Symptom) -> Self {
        self.with(node, |answer| answer.report.findings.push(HealthFinding::new(symptom, None, "")))
    }

    fn crash(mut self, node: u64) -> Self {
        self.0.insert(NodeId(node), Err(ClientError::Unreachable { total: 1, reasons: [].into() }));
        self
    }

    fn health(self) -> ClusterHealth {
        let addresses = self.0.keys().map(|node| (*node, String::new())).collect();
        ClusterHealth::new(self.0, BTreeMap::new(), &addresses)
    }

    fn symptoms(self) -> Vec<Symptom> {
        self.health().findings.iter().map(|finding| finding.symptom).collect()
    }

    #[track_caller]
    fn assert_survives(self, failures: usize, can_stop: &[u64]) {
        let health = self.health();
        let nodes = health.reports.keys().filter(|node| health.check_without(&[**node]).is_ok());
        let nodes: Vec<_> = nodes.map(|node| node.0).collect();
        assert_eq!((health.survivable_failures(), &nodes[..]), (failures, can_stop));
    }
}

fn healthy(node: NodeId, membership: &Membership) -> NodeAnswers {
    let role = membership.members[&node].role;
    let next = Slot(50_000);
    let hosted =
        HostedRoles { accepts: role.accepts(), learns: role.learns(), leads: role.leads() };
    let votes = membership.quorums.acceptors().count() as u64;
    let status = Status {
        leader: Some(Ballot { round: 1, node: NodeId(1), incarnation: 1 }),
        reached: membership.members.keys().copied().collect(),
        reached_weight: votes,
        total_weight: votes,
        needed_weight: membership.quorums.phase2(),
        next,
        ..Status::default()
    };
    let report = NodeStatus {
        node,
        address: String::new(),
        role: Some(role),
        hosts: hosted.roles().collect(),
        status,
        next: if role.learns() { next } else { Slot::FIRST },
        links: BTreeMap::new(),
        certificate: CertificateReport { expires_s: 1 << 36, ..CertificateReport::default() },
        ..NodeStatus::default()
    };
    let genesis = membership.clone();
    let members = MembersReport {
        genesis,
        from: Slot::FIRST,
        membership: membership.clone(),
        settled: true,
        next,
    };
    NodeAnswers { report, members }
}

fn three() -> Cluster {
    Cluster::of(&[Voter; 3])
}

#[test]
fn majorities_survive_the_failure_of_a_minority() {
    Cluster::of(&[Voter]).assert_survives(0, &[]);
    three().assert_survives(1, &[1, 2, 3]);
    three().crash(3).assert_survives(0, &[3]);
    three().crash(1).assert_survives(0, &[]);
    Cluster::of(&[Voter; 5]).assert_survives(2, &[1, 2, 3, 4, 5]);
    Cluster::of(&[Voter; 5]).crash(2).assert_survives(1, &[1, 2, 3, 4, 5]);
}

#[test]
fn the_heaviest_nodes_and_the_larger_quorum_count() {
    Cluster::weighted(&[1, 3, 1], 3, 3).assert_survives(0, &[1, 3]);
    Cluster::weighted(&[1, 1, 1, 2], 3, 3).crash(2).assert_survives(0, &[1, 2, 3]);
    for (phase1, phase2) in [(4, 2), (2, 4)] {
        Cluster::weighted(&[1; 5], phase1, phase2).assert_survives(1, &[1, 2, 3, 4, 5]);
        Cluster::weighted(&[1; 5], phase1, phase2).crash(5).assert_survives(0, &[5]);
    }
}

#[test]
fn a_node_that_can_lead_must_remain() {
    Cluster::of(&[Voter, Voter, Witness]).assert_survives(1, &[1, 2, 3]);
    Cluster::of(&[Voter, Witness, Witness, ReadReplica]).assert_survives(0, &[2, 3, 4]);
    Cluster::of(&[Voter, Witness, Witness, Learner]).assert_survives(1, &[1, 2, 3, 4]);
    Cluster::of(&[Voter, Voter, Witness])
        .with(2, |answer| answer.report.hosts.retain(|role| *role != RoleKind::Proposer))
        .assert_survives(0, &[2, 3]);
}

#[test]
fn a_node_that_answers_may_still_not_count() {
    for symptom in [Symptom::Behind, Symptom::DiskStalled, Symptom::DiskFull, Symptom::Forked] {
        three().with_symptom(3, symptom).assert_survives(0, &[3]);
        assert!(!three().with_symptom(3, symptom).health().is_healthy());
    }
    let changes: [fn(&mut NodeAnswers); 3] = [
        |answer| answer.report.next = Slot(9),
        |answer| answer.report.elects_after = Some(Duration::from_secs(1)),
        |answer| answer.report.hosts.retain(|role| *role != RoleKind::Acceptor),
    ];
    changes.into_iter().for_each(|change| three().with(3, change).assert_survives(0, &[3]));
    three().with_symptom(3, Symptom::DiskSlow).assert_survives(1, &[1, 2, 3]);
}

#[test]
fn followers_that_do_not_hear_each_other_need_their_leader() {
    let deaf = three().with(3, |answer| answer.report.status.reached.retain(|node| node.0 != 2));
    deaf.assert_survives(0, &[2, 3]);
}

#[test]
fn a_node_without_a_link_to_the_leader_counts_only_if_the_leader_stops() {
    let apart = three().with(3, |three| three.report.status.reached.retain(|node| node.0 != 1));
    apart.assert_survives(0, &[1, 3]);
}

#[test]
fn a_former_life_is_reported_and_does_not_count() {
    let rejoined = |life| {
        Cluster::of(&[Voter, Voter, Witness])
            .with(2, |two| two.report.lives = [(NodeId(3), Life::FIRST.next().unwrap())].into())
            .with(3, |three| three.report.life = life)
    };
    assert_eq!(rejoined(Life::FIRST).symptoms(), [Symptom::FormerLife]);
    rejoined(Life::FIRST).assert_survives(0, &[3]);
    rejoined(Life::FIRST.next().unwrap()).assert_survives(1, &[1, 2, 3]);
}

#[test]
fn a_link_with_a_small_mtu_counts_as_down() {
    let address = "192.0.2.2:7400";
    // Nodes of the last release send this text.
    let text = "the MTU of the path to 192.0.2.2:7400 is too small: QUIC needs 1228 bytes; raise \
                it on the interfaces and tunnels of that path";
    let last_error = Some(text.to_owned());
    let link =
        LinkReport { up: true, address: Some(address.into()), last_error, ..LinkReport::default() };
    let narrow =
        || three().with(3, |answer| answer.report.links = [(NodeId(2), link.clone())].into());
    assert_eq!(narrow().symptoms(), [Symptom::LinkDown]);
    narrow().assert_survives(0, &[2, 3]);
}

#[test]
fn no_node_can_be_stopped_during_a_change_of_the_membership() {
    let changing = || {
        three().with(2, |answer| {
            answer.members.from = Slot(9);
            answer.members.settled = false;
        })
    };
    changing().assert_survives(0, &[]);
    assert!(!changing().health().is_healthy());
}

#[test]
fn a_node_without_a_quorum_is_cut_off_unless_it_follows_a_leader() {
    let few = || three().with(3, |answer| answer.report.status.reached_weight = 1);
    assert_eq!(few().symptoms(), []);
    assert_eq!(
        few().with(3, |answer| answer.report.status.leader = None).symptoms(),
        [Symptom::CutOff]
    );
}

#[test]
fn a_restart_helps_a_blocked_service_unless_its_disk_hangs() {
    let blocked =
        || three().with(3, |answer| answer.report.alarms.push(UpkeepStatus::BLOCKED.to_owned()));
    assert_eq!(blocked().health().findings[0].severity, Severity::Stuck);
    let hung = blocked().with_symptom(3, Symptom::DiskHung).health().findings.remove(0);
    assert_eq!((hung.symptom, hung.severity), (Symptom::DiskHung, Severity::Unready));
}

#[test]
fn a_finding_of_a_later_release_keeps_its_severity() {
    let json = r#"{"symptom":"hot","severity":"unready","node":3,"text":"\u001b"}"#;
    let later = || {
        three().with(3, |answer| answer.report.findings.push(serde_json::from_str(json).unwrap()))
    };
    later().assert_survives(0, &[3]);
    assert!(!later().health().findings[0].text.contains('\u{1b}'));
}

#[test]
fn a_leader_that_does_not_answer_is_named() {
    let findings = three().crash(1).health().findings;
    let finding = findings.iter().find(|finding| finding.symptom == Symptom::NoLeader).unwrap();
    assert!(finding.text.contains("node 1 is the last known leader"), "{}", finding.text);
}

#[test]
fn a_lost_quorum_is_reported_once() {
    let alone = three().crash(1).crash(2).with(3, |answer| {
        answer.report.status.leader = None;
        answer.report.status.reached_weight = 1;
    });
    let findings = alone.health().findings;
    assert_eq!(
        findings.iter().filter(|finding| finding.text.contains("no quorum: reached 1")).count(),
        1
    );
    assert!(findings.iter().any(|finding| finding.symptom == Symptom::NoLeader));
}

#[test]
fn a_drop_is_one_warning_for_a_day_and_stays_listed_with_the_name_of_its_caller() {
    let identity = "client/ada".to_owned();
    let command = DroppedCommand { slot: Slot(17), index: 0, identity, at_ms: Some(0) };
    let drops = DroppedCommands { count: 1, recent: vec![command] };
    for (clock_ms, findings) in [(DROP_REPORTED_MS - 1, 1), (DROP_REPORTED_MS, 0)] {
        let has_dropped = |answer: &mut NodeAnswers| {
            answer.report.clock_ms = clock_ms;
            answer.report.drops = drops.clone();
        };
        let health = Cluster::of(&[Voter, Voter, Witness])
            .with(1, has_dropped)
            .with(2, has_dropped)
            .with(2, |answer| answer.report.drops.recent[0].identity = "client/*".to_owned())
            .health();
        assert_eq!(health.findings.len(), findings);
        assert_eq!(health.drops, drops);
        assert!(health.is_healthy());
    }
}
