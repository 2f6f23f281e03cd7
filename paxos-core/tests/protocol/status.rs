//! Tests of the status that each role reports.

use paxos_core::internal::{
    ElectionMessage, Heartbeat, Manifest, Promise, SnapshotSync, SnapshotSyncOptions,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, CampaignOrder, Election, ElectionOptions, Input,
    LocalMessage, Message, NodeId, Proposal, Proposer, ProposerMessage, ProposerOptions, Role,
    Slot, Status, Time,
};

use crate::support::genesis;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);

fn ballot(round: u64, node: NodeId) -> Ballot {
    Ballot { round, node, incarnation: 1 }
}

fn receive(role: &mut dyn Role, now: u64, from: NodeId, message: Message) {
    role.handle(Time(now), Input::Message(from, message), &mut Vec::new());
}

fn status(role: &dyn Role) -> Status {
    let mut status = Status::default();
    role.describe(&mut status);
    status
}

#[test]
fn an_acceptor_reports_its_highest_promise() {
    let mut acceptor = Acceptor::new(ME);
    let ballot = ballot(3, PEER);
    let prepare = AcceptorMessage::Prepare { ballot, first: Slot::FIRST, given_up: None };
    receive(&mut acceptor, 0, PEER, Message::Acceptor(prepare));
    assert_eq!(status(&acceptor), Status { promised: ballot, ..Status::default() });
}

#[test]
fn a_proposer_reports_the_number_of_slots_in_flight() {
    let mut proposer = Proposer::new(ME, 1, ProposerOptions::default(), genesis());
    assert_eq!(status(&proposer).in_flight, 0);
    let local = Message::Local;
    receive(&mut proposer, 0, ME, local(LocalMessage::Campaign { given_up: None }));
    for node in [ME, PEER] {
        let (ballot, first, next) = (ballot(1, ME), Slot::FIRST, None);
        let page = Promise { ballot, first, next, trimmed: Slot(0), accepted: Vec::new() };
        receive(&mut proposer, 0, node, Message::Proposer(ProposerMessage::Promise(page)));
    }
    for ticket in 0..2 {
        let proposal = Proposal::Commands(b"x".as_slice().into());
        receive(&mut proposer, 0, ME, local(LocalMessage::Propose { ticket, proposal }));
    }
    assert_eq!(status(&proposer).in_flight, 3, "two batches and the first slot of the leader");
}

#[test]
fn the_snapshot_sync_reports_the_end_of_its_newest_snapshot() {
    let mut snapshot_sync = SnapshotSync::new(ME, SnapshotSyncOptions::default());
    assert_eq!(status(&snapshot_sync).snapshot_end, Slot(0));
    let snapshot = |end: u64| Manifest { end: Slot(end), bytes: 1, crc32c: 0 };
    let stored = LocalMessage::SnapshotsStored { snapshots: vec![snapshot(5), snapshot(9)] };
    receive(&mut snapshot_sync, 0, ME, Message::Local(stored));
    assert_eq!(status(&snapshot_sync), Status { snapshot_end: Slot(9), ..Status::default() });
}

#[test]
fn the_election_role_reports_the_leader_and_reachable_peers_until_they_time_out() {
    let options = ElectionOptions::default();
    let silence = options.suspect_after.as_micros() as u64;
    let mut election = Election::new(ME, 1, options, genesis(), 1, Time(0));
    let leading = Some(ballot(3, PEER));
    let heartbeat = Heartbeat {
        incarnation: 1,
        sequence: 1,
        sent: Time(0),
        leading,
        leader: leading,
        next: Slot::FIRST,
        snapshot_end: Slot(0),
        can_lead: true,
        ..Heartbeat::default()
    };
    let heartbeat = ElectionMessage::Heartbeat(heartbeat);
    receive(&mut election, 100, PEER, Message::Election(heartbeat));
    // Regular inputs, because a long pause would mean that this node itself was stopped.
    let message = Message::Local(LocalMessage::Trusted { node: NodeId(9) });
    for ago in (1..9).rev() {
        receive(&mut election, 100 + silence - ago * 30_000, ME, message.clone());
    }
    receive(&mut election, 100 + silence - 1, ME, message.clone());
    let all = |leader, reached: &[NodeId]| Status {
        leader,
        reached: reached.iter().copied().collect(),
        reached_weight: reached.len() as u64,
        total_weight: 3,
        needed_weight: 2,
        ..Status::default()
    };
    let describe = |election: &Election| {
        let mut status = status(election);
        let level = std::mem::take(&mut status.suspicion)[&PEER];
        (status, level)
    };
    let (trusted, low) = describe(&election);
    assert_eq!(trusted, all(leading, &[ME, PEER]));
    receive(&mut election, 100 + silence, ME, message);
    let (suspected, high) = describe(&election);
    assert_eq!(suspected, all(None, &[ME]));
    assert!(low <= high && high > 0, "{low} {high}");
    // The leader had not failed if it sends another heartbeat in the same run.
    for (sequence, incarnation, false_suspicions) in [(2, 1, 1), (3, 1, 1)] {
        let heartbeat = Heartbeat { incarnation, sequence, ..Heartbeat::default() };
        let message = Message::Election(ElectionMessage::Heartbeat(heartbeat));
        receive(&mut election, 200 + silence, PEER, message);
        assert_eq!(status(&election).false_suspicions, false_suspicions);
    }
}

#[test]
fn an_order_of_campaigns_prints_as_in_the_settings() {
    let names = [CampaignOrder::Random, CampaignOrder::Ranked].map(|order| order.to_string());
    assert_eq!(names, ["random", "ranked"]);
}
