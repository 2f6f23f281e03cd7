//! The heartbeats of a follower, its rank, and the conditions under which it campaigns.

use std::time::Duration;

use paxos_core::internal::{DiskCondition, ElectionMessage, Heartbeat, MAX_LAG, PeerTable};
use paxos_core::{
    Ballot, Configurations, Effect, Election, ElectionOptions, Input, LocalMessage, Message,
    NodeId, Role, Slot, Time,
};

use crate::support::{genesis, receive, voters};

const ME: NodeId = NodeId(1);
const LEADER: Ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
const SECOND: Duration = Duration::from_secs(1);

fn heartbeat(next: u64) -> Heartbeat {
    Heartbeat { sequence: 1, next: Slot(next), can_lead: true, ..Heartbeat::default() }
}

/// A follower that has heard both peers, which are ahead, and then this message.
fn follower(message: LocalMessage) -> Election {
    let mut role = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
    for (from, leading) in [(2, Some(LEADER)), (3, None)] {
        let heartbeat = Heartbeat { leading, leader: Some(LEADER), ..heartbeat(9) };
        receive(&mut role, 1, from, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
    }
    receive(&mut role, 1, ME.0, Message::Local(message));
    role
}

fn disk(condition: DiskCondition) -> LocalMessage {
    LocalMessage::DiskCondition { condition }
}

fn messages(effects: Vec<Effect>) -> impl Iterator<Item = Message> {
    effects.into_iter().filter_map(|effect| match effect {
        Effect::Send(envelope) => Some(envelope.message),
        _ => None,
    })
}

#[test]
fn a_node_offers_to_lead_only_with_a_working_disk_and_without_trimmed_slots_to_fetch() {
    for (message, offers) in [
        (disk(DiskCondition::Healthy), true),
        (disk(DiskCondition::Stalled), false),
        (disk(DiskCondition::Full), false),
        (LocalMessage::MissingSlots { peer: LEADER.node, end: Slot(9) }, false),
    ] {
        let mut role = follower(message.clone());
        let mut effects = Vec::new();
        role.handle(role.next_deadline().unwrap(), Input::Timeout, &mut effects);
        let offer = messages(effects).find_map(|message| match message {
            Message::Election(ElectionMessage::Heartbeat(heartbeat)) => Some(heartbeat.can_lead),
            _ => None,
        });
        assert_eq!(offer, Some(offers), "{message:?}");
    }
}

#[test]
fn a_successor_whose_disk_has_stalled_leaves_the_campaign_to_its_peers() {
    for (condition, campaigns) in [(DiskCondition::Healthy, true), (DiskCondition::Stalled, false)]
    {
        let order = Message::Election(ElectionMessage::TimeoutNow { ballot: LEADER });
        let effects = receive(&mut follower(disk(condition)), 2, LEADER.node.0, order);
        let campaign = Message::Local(LocalMessage::Campaign { given_up: Some(LEADER) });
        assert_eq!(messages(effects).any(|message| message == campaign), campaigns);
    }
}

#[test]
fn a_stalled_leader_pauses_its_proposals_only_for_a_successor_that_it_hears() {
    for can_lead in [false, true] {
        let mut role = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
        let ballot = Ballot { node: ME, ..LEADER };
        receive(&mut role, 1, ME.0, Message::Local(LocalMessage::Elected { ballot }));
        // Node 3 is silent.
        let heartbeat = Heartbeat { can_lead, ..heartbeat(1) };
        receive(&mut role, 2, 2, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
        let effects = receive(&mut role, 3, ME.0, Message::Local(disk(DiskCondition::Stalled)));
        let pauses = messages(effects)
            .any(|message| matches!(message, Message::Local(LocalMessage::PauseProposals { .. })));
        assert_eq!(pauses, can_lead);
    }
}

#[test]
fn a_node_follows_the_lower_ballot_of_a_quorum_unless_its_acceptor_rejects_it() {
    let former = Ballot { round: 7, node: NodeId(3), incarnation: 1 };
    for (has_promised, expected) in [(false, Some(LEADER)), (true, None)] {
        let mut role = Election::new(ME, 1, ElectionOptions::default(), genesis(), 1, Time(0));
        if has_promised {
            let promised = LocalMessage::BallotPromised { ballot: former };
            receive(&mut role, 1, ME.0, Message::Local(promised));
        }
        let claims = [(3, Some(former)), (3, None), (2, Some(LEADER))];
        for (sequence, (from, leading)) in (1..).zip(claims) {
            let heartbeat = Heartbeat { sequence, leading, leader: leading, ..heartbeat(1) };
            receive(&mut role, 1, from, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
        }
        assert_eq!(role.leader(), expected);
    }
}

#[test]
fn a_removed_node_gets_heartbeats_until_its_removal_has_settled() {
    let history = vec![(Slot(1), voters(3)), (Slot(9), voters(3).without(NodeId(3)).unwrap())];
    let mut table = PeerTable::new(ME, Configurations::try_from(history).unwrap(), SECOND);
    assert_eq!(table.others(Time(0)), [NodeId(2), NodeId(3)]);
    table.settle(Slot(9));
    assert_eq!(table.others(Time(0)), [NodeId(2)]);
}

#[test]
fn a_node_ranks_by_its_own_log_and_not_by_a_heartbeat_with_its_id() {
    let mut table = PeerTable::new(ME, genesis(), SECOND);
    let next = 2 * MAX_LAG;
    table.record(Time(0), ME, &heartbeat(1));
    table.record(Time(0), NodeId(2), &heartbeat(next));
    assert_eq!(table.rank(|_| true), 1);
    table.advance(Slot(next), genesis());
    assert_eq!(table.rank(|_| true), 0);
}
