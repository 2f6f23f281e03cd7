//! What the memberships, the snapshots and the records of peers keep about the lives of a node.

use paxos_core::internal::{
    ChangeError, ClusterEntry, ElectionMessage, Heartbeat, Life, Origin, PeerRun, Reconfigure,
    Record, Recovered, Replica, RunAncestry, Synced,
};
use paxos_core::{
    Ballot, Configurations, FrameworkVersion, Learner, LearnerMessage, Message, NodeId, Proposal,
    Role, Slot, Time, Value,
};

use crate::sum::Sum;
use crate::support::{genesis, receive, voters};

const THREE: NodeId = NodeId(3);
const BALLOT: Ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };

fn second() -> Life {
    Life::FIRST.next().unwrap()
}

fn rejoin(known: &Configurations, node: NodeId) -> Reconfigure {
    let (base, membership) = known.newest().clone();
    let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
    Reconfigure { base, membership, origin, by: Reconfigure::by_rejoin_of(node) }
}

#[test]
fn only_the_life_that_has_marked_a_ballot_gets_it_back() {
    let lives = [Life::FIRST, second(), second().next().unwrap()];
    for (marker, reader) in lives.iter().flat_map(|one| lives.map(|other| (*one, other))) {
        assert_eq!(reader.unmark(marker.mark(BALLOT)) == BALLOT, marker == reader);
    }
}

#[test]
fn a_life_begins_with_its_membership_and_outlasts_later_changes() {
    let request = rejoin(&genesis(), THREE);
    let known = genesis().changed(Slot(4), &request).unwrap();
    assert_eq!([259, 260].map(|slot| known.life_at(THREE, Slot(slot))), [Life::FIRST, second()]);
    assert!(known.changed(Slot(300), &request).is_err(), "a late copy must not end that life");
    let later = known.changed(Slot(300), &rejoin(&known, NodeId(1))).unwrap();
    assert_eq!(
        [1, 2, 3].map(|node| later.newest_life(NodeId(node))),
        [second(), Life::FIRST, second()]
    );
}

#[test]
fn a_rejoin_changes_nothing_else_and_needs_a_member() {
    let grows = Reconfigure { membership: voters(4), ..rejoin(&genesis(), THREE) };
    for change in [grows, rejoin(&genesis(), NodeId(4))] {
        assert_eq!(genesis().changed(Slot::FIRST, &change), Err(ChangeError::Rejoin));
    }
}

#[test]
fn a_snapshot_has_the_lives_and_a_restored_cluster_begins_without_them() {
    let mut replica = Replica::<Sum>::new(genesis());
    let switch = Proposal::Commands(ClusterEntry::Upgrade(FrameworkVersion::V3).encode());
    replica.apply(Slot(1), &switch.stamped(Time(1), BALLOT)).unwrap();
    replica.apply(Slot(2), &Value::Reconfigure(rejoin(&genesis(), THREE).into())).unwrap();
    let mut restored = Replica::<Sum>::restore(&replica.snapshot()).unwrap();
    assert_eq!(restored.configurations(), replica.configurations());
    assert_eq!(restored.configurations().newest_life(THREE), second());
    restored.begin_cluster(genesis(), 1000);
    assert_eq!(restored.configurations().newest_life(THREE), Life::FIRST);
}

#[test]
fn no_snapshot_of_the_former_life_completes_a_rejoin() {
    let known = Configurations::genesis(voters(3).with_alpha(1).unwrap());
    let mut learner = Learner::new(NodeId(1), known.clone());
    let report_snapshot = |learner: &mut Learner, from, life: Life| {
        let incarnation = life.initial_incarnation() + 1;
        let heartbeat = Heartbeat { incarnation, snapshot_end: Slot(2), ..Heartbeat::default() };
        receive(learner, 1, from, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
        learner.membership_status().settled
    };
    report_snapshot(&mut learner, 3, Life::FIRST);
    let value = Some(Value::Reconfigure(rejoin(&known, THREE).into()));
    let chosen = LearnerMessage::Chosen { ballot: BALLOT, slot: Slot::FIRST, value };
    receive(&mut learner, 1, 2, Message::Learner(chosen));
    assert!(!report_snapshot(&mut learner, 2, Life::FIRST));
    assert!(!report_snapshot(&mut learner, 3, Life::FIRST));
    assert!(report_snapshot(&mut learner, 3, second()));
}

#[test]
fn a_new_life_is_not_taken_for_an_old_disk() {
    let synced = Synced { promised: BALLOT, next: Slot(9) };
    let former = PeerRun { incarnation: 7, synced, ..PeerRun::default() };
    let new = PeerRun { incarnation: second().initial_incarnation() + 1, ..PeerRun::default() };
    let mut runs = RunAncestry::default();
    runs.push(new.incarnation, new.nonce, new.synced);
    assert_eq!(runs.lost_since(&former), None);
    let mut recovered = Recovered::default();
    for run in [former.clone(), new.clone(), former] {
        recovered.absorb(Record::Peer { node: THREE, run });
    }
    assert_eq!(recovered.peers[&THREE], new);
}

#[test]
fn serialized_memberships_keep_their_lives_and_are_a_plain_list_without_them() {
    let known = genesis().changed(Slot(4), &rejoin(&genesis(), THREE)).unwrap();
    let json = serde_json::to_value(&known).unwrap();
    assert_eq!(serde_json::from_value::<Configurations>(json).unwrap(), known);
    let plain = vec![genesis().newest().clone()];
    assert_eq!(postcard::to_stdvec(&genesis()), postcard::to_stdvec(&plain));
}

#[test]
fn a_learner_fetches_no_slots_that_only_a_former_life_has_reported() {
    let known = genesis().changed(Slot::FIRST, &rejoin(&genesis(), THREE)).unwrap();
    let plans_fetch = |life: Life| {
        let mut learner = Learner::new(NodeId(1), known.clone());
        let incarnation = life.initial_incarnation() + 1;
        let heartbeat = Heartbeat { incarnation, next: Slot(9), ..Heartbeat::default() };
        receive(&mut learner, 1, 3, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
        learner.next_deadline().is_some()
    };
    assert_eq!([Life::FIRST, second()].map(plans_fetch), [false, true]);
}
