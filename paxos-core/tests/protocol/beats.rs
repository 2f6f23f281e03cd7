//! The beat, at which a node does its periodic work.

use std::time::Duration;

use paxos_core::internal::{ElectionMessage, Heartbeat};
use paxos_core::{
    AcceptorMessage, Ballot, Effect, Election, ElectionOptions, Input, LocalMessage, Message,
    NodeId, ProposerOptions, Role, Time,
};

use crate::support::{advance, genesis, leader, receive};

const ME: NodeId = NodeId(1);

#[test]
fn a_peer_is_punctual_until_its_next_heartbeat_is_late() {
    let options = ElectionOptions::default();
    let late = Effect::beat_timeout(options.heartbeat_interval);
    let tick = Duration::from_micros(1);
    for (silence, is_punctual) in [(late - tick, true), (late, false), (late + tick, false)] {
        let mut role = Election::new(ME, 1, options.clone(), genesis(), 1, Time(0)).with_beat();
        let ballot = Ballot { round: 1, node: ME, incarnation: 1 };
        receive(&mut role, 0, ME.0, Message::Local(LocalMessage::Elected { ballot }));
        let heartbeat = Heartbeat { sequence: 1, leader: Some(ballot), ..Heartbeat::default() };
        receive(&mut role, 0, 2, Message::Election(ElectionMessage::Heartbeat(heartbeat)));
        let mut effects = Vec::new();
        role.handle(Time(0).after(silence), Input::Timeout, &mut effects);
        let punctual = Vec::from_iter(is_punctual.then_some(NodeId(2)));
        assert_eq!(effects.pop(), Some(Effect::Beat { punctual }), "{silence:?}");
    }
}

#[test]
fn a_beat_starts_a_round_only_after_the_pause_of_a_transfer() {
    let is_confirm = |effect: &Effect| {
        matches!(effect, Effect::Send(envelope)
            if matches!(envelope.message, Message::Acceptor(AcceptorMessage::Confirm { .. })))
    };
    let mut leader = leader(ProposerOptions::default());
    advance(&mut leader, 35, 3, 500);
    let pause = LocalMessage::PauseProposals { ballot: leader.ballot().unwrap(), until: Time(50) };
    receive(&mut leader, 40, ME.0, Message::Local(pause));
    for (now, confirms) in [(49, false), (50, true)] {
        let mut effects = Vec::new();
        leader.handle(Time(now), Input::Beat, &mut effects);
        assert_eq!(effects.iter().any(is_confirm), confirms, "{now}: {effects:?}");
    }
}
