//! What single roles do with the measurements of their links.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use paxos_core::internal::{
    ElectionMessage, Heartbeat, LinkMeasurement, Manifest, Measurements, Quorums, SnapshotMessage,
    SnapshotSync, SnapshotSyncOptions,
};
use paxos_core::{
    AcceptorMessage, Ballot, Detector, DetectorChoice, Effect, Election, ElectionOptions, Input,
    Learner, LearnerMessage, LocalMessage, Message, NodeId, Role, Slot, Time, Value,
};

use crate::support::{genesis, receive};

const MS: Duration = Duration::from_millis(1);
const ME: NodeId = NodeId(1);
const LEADER: Ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };

fn link(millis: u32) -> LinkMeasurement {
    LinkMeasurement::of_round_trip(millis * MS)
}

/// A role of node 1, with its time.
struct Driver<R> {
    role: R,
    now: Time,
}

impl<R: Role> Driver<R> {
    fn new(role: R, link: LinkMeasurement) -> Self {
        let mut driver = Driver { role, now: Time(0) };
        driver.run(50, link);
        driver
    }

    fn receive(&mut self, from: u64, message: Message) -> Vec<Effect> {
        receive(&mut self.role, self.now.0, from, message)
    }

    fn heartbeat(&mut self, from: u64, next: u64) {
        let leading = (NodeId(from) == LEADER.node).then_some(LEADER);
        let heartbeat = Heartbeat { leading, next: Slot(next), ..Heartbeat::default() };
        self.receive(from, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
    }

    fn accept(&mut self, slot: u64) {
        let accept =
            AcceptorMessage::Accept { ballot: LEADER, slot: Slot(slot), value: Value::Noop };
        self.receive(2, Message::Acceptor(accept));
    }

    /// Lets time pass with this link to both peers. Returns the receivers of all messages.
    fn run(&mut self, millis: u32, link: LinkMeasurement) -> Vec<u64> {
        let measured = Input::Measured((2..=3).map(|id| (NodeId(id), link)).collect());
        let mut out = Vec::new();
        for _ in 0..millis / 50 {
            self.now = self.now.after(Measurements::INTERVAL);
            self.role.handle(self.now, measured.clone(), &mut out);
            self.role.handle(self.now, Input::Timeout, &mut out);
        }
        let receiver = |effect| match effect {
            Effect::Send(envelope) => Some(envelope.to.0),
            _ => None,
        };
        out.into_iter().filter_map(receiver).collect()
    }
}

/// A learner that has applied slot 1, while both peers have slots 2 and 3 too.
fn lagging_learner() -> Driver<Learner> {
    let mut learner = Driver::new(Learner::new(ME, genesis()), link(10));
    learner.accept(1);
    let chosen = LearnerMessage::Chosen { ballot: LEADER, slot: Slot(1), value: None };
    learner.receive(2, Message::Learner(chosen));
    learner.heartbeat(2, 4);
    learner.heartbeat(3, 4);
    learner
}

fn busy_link() -> LinkMeasurement {
    let mut busy = link(10);
    busy.receives_values = true;
    busy.receives_snapshot = true;
    busy
}

#[test]
fn the_nearest_quorum_counts_weights_and_skips_links_that_are_down() {
    let measured: Measurements = (2..).map(NodeId).zip([90, 0, 10, 200].map(link)).collect();
    let nodes = || (1..=5).map(NodeId);
    let needs = |phase2| measured.to_quorum(ME, &Quorums::flexible(nodes(), 5, phase2).unwrap());
    assert_eq!([2, 3, 5].map(needs), [Some(link(10)), Some(link(90)), None]);
    let heavy = Quorums::weighted(nodes().zip([1, 1, 1, 3, 1]).collect(), 4, 4).unwrap();
    assert_eq!(measured.to_quorum(ME, &heavy), Some(link(10)));
}

#[test]
fn only_a_slow_link_delays_a_suspicion_and_only_up_to_a_limit() {
    for (round_trip, suspects_after) in [(1, 250), (60, 250), (300, 950), (u32::MAX, 6050)] {
        let election = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
        let mut follower = Driver::new(election, link(round_trip));
        follower.heartbeat(2, 1);
        follower.run(suspects_after - 50, link(round_trip));
        assert_eq!(follower.role.leader(), Some(LEADER), "{round_trip}");
        follower.run(50, link(round_trip));
        assert_eq!(follower.role.leader(), None, "{round_trip}");
    }
}

#[test]
fn a_chosen_detector_decides_alone_unless_it_is_the_adaptive_one() {
    for (choice, suspects_after) in [
        (DetectorChoice::Adaptive, 950),
        (DetectorChoice::Fixed, 250),
        (DetectorChoice::Chen, 250),
        (DetectorChoice::Phi, 200),
    ] {
        let election = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
        let mut follower = Driver::new(election.with_detector_choice(choice), link(300));
        follower.heartbeat(2, 1);
        follower.run(suspects_after - 50, link(300));
        assert_eq!(follower.role.leader(), Some(LEADER), "{choice}");
        follower.run(50, link(300));
        assert_eq!(follower.role.leader(), None, "{choice}");
    }
}

/// A faulty detector: it names a deadline, and suspects no peer.
#[derive(Clone, Debug)]
struct Denying;

impl Detector for Denying {
    fn heartbeat(&mut self, _: NodeId, _: u64, _: Time, _: Time) {}

    fn suspicion(&self, _: NodeId, _: Time) -> f64 {
        0.0
    }

    fn deadline(&self, _: NodeId) -> Option<Time> {
        Some(Time(300_000))
    }

    fn suspects(&self, _: NodeId, _: Time) -> bool {
        false
    }

    fn evidence(&self, _: NodeId, _: Time) -> String {
        String::new()
    }

    fn discount_pause(&mut self, _: Duration, _: Time) {}

    fn retain(&mut self, _: &BTreeSet<NodeId>) {}
}

#[test]
fn a_detector_that_denies_its_deadline_leaves_no_timer_in_the_past() {
    let election = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
    let mut follower = Driver::new(election.with_detector(Denying), link(1));
    follower.heartbeat(2, 1);
    assert_eq!(follower.role.leader(), Some(LEADER));
    follower.run(300, link(1));
    assert!(follower.role.next_deadline() > Some(follower.now));
}

#[test]
fn a_value_is_not_fetched_while_it_may_be_arriving() {
    let mut learner = lagging_learner();
    assert!(learner.run(5000, busy_link()).is_empty());
    assert_eq!(learner.run(200, link(10)), [2]);
}

#[test]
fn a_lost_value_is_fetched_from_one_peer_while_that_peer_sends() {
    let mut learner = lagging_learner();
    learner.accept(3);
    assert_eq!(learner.run(450, busy_link()), [2, 2, 2]);
    assert_eq!(learner.run(200, link(10)), [3]);
}

#[test]
fn a_far_learner_gets_and_keeps_more_values_than_its_window() {
    let mut learner = Driver::new(Learner::new(ME, genesis()), link(100));
    let chosen = vec![(LEADER, Value::Noop); 2000];
    let fill = LearnerMessage::Fill { first: Slot(1), chosen, end: Slot(2001), snapshot: None };
    learner.receive(2, Message::Learner(fill.clone()));
    let answer = learner.receive(3, Message::Learner(LearnerMessage::Fetch { first: Slot(1) }));
    assert_matches!(&answer[..], [Effect::Send(sent)] if sent.message == Message::Learner(fill));
}

#[test]
fn a_chunk_is_neither_requested_again_nor_given_up_while_it_arrives() {
    let mut sync = Driver::new(SnapshotSync::new(ME, SnapshotSyncOptions::default()), link(10));
    sync.receive(1, Message::Local(LocalMessage::MissingSlots { peer: NodeId(2), end: Slot(9) }));
    assert!(sync.run(30_000, busy_link()).is_empty());
    assert_eq!(sync.run(500, link(10)), [2]);
}

#[test]
fn chunks_follow_the_window_of_a_far_link() {
    for (round_trip, window, chunk) in
        [(1, 999, 512), (50, 16, 512), (50, 128, 1024), (50, 999, 4096)]
    {
        let mut link = link(round_trip);
        link.window_bytes = window << 10;
        let mut sync = Driver::new(SnapshotSync::new(ME, SnapshotSyncOptions::default()), link);
        let snapshots = vec![Manifest { end: Slot(9), bytes: 1 << 30, crc32c: 0 }];
        sync.receive(1, Message::Local(LocalMessage::SnapshotsStored { snapshots }));
        let fetch = SnapshotMessage::FetchChunk { end: Slot(9), offset: 0 };
        let read = sync.receive(2, Message::Snapshot(fetch));
        assert_matches!(read[..], [Effect::ReadChunk { bytes, .. }] if bytes == chunk << 10);
    }
}
