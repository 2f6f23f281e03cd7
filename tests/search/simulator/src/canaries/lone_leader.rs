//! A proposer alone with a planted bug, for scenarios that seeds rarely reach.

use paxos_core::internal::Promise;
use paxos_core::{
    Ballot, Configurations, Effect, Input, LocalMessage, Membership, Message, NodeId, Proposer,
    ProposerMessage, ProposerOptions, ReadLevel, Slot, Time,
};

use crate::simulation::{AnyRole, PlantedBug};

pub(super) const ME: NodeId = NodeId(1);
pub(super) const BALLOT: Ballot = Ballot { round: 1, node: ME, incarnation: 1 };

pub(super) fn three_voters() -> Membership {
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    Membership::of_voters(voters).expect("three voters have quorums")
}

/// The proposer of node 1. Each method passes inputs at a time in milliseconds.
pub(super) struct LoneLeader<'a> {
    bug: &'a mut dyn PlantedBug,
    proposer: Proposer,
}

impl<'a> LoneLeader<'a> {
    /// Nodes 1 and 2 have elected it at 10 ms.
    pub(super) fn new(
        bug: &'a mut dyn PlantedBug,
        genesis: &Membership,
        options: ProposerOptions,
    ) -> Self {
        bug.on_start(genesis);
        let proposer = Proposer::new(ME, 1, options, Configurations::genesis(genesis.clone()));
        let mut leader = LoneLeader { bug, proposer };
        leader.local(10, LocalMessage::Campaign { given_up: None });
        leader.promise(10, 1);
        leader.promise(10, 2);
        leader
    }

    pub(super) fn handle(&mut self, millis: u64, input: Input) -> Vec<Effect> {
        let now = Time(millis * 1000);
        let mut out = Vec::new();
        self.bug.handle(ME, &mut AnyRole::Proposer(&mut self.proposer), now, input, &mut out);
        out
    }

    pub(super) fn local(&mut self, millis: u64, message: LocalMessage) -> Vec<Effect> {
        self.handle(millis, Input::Message(ME, Message::Local(message)))
    }

    pub(super) fn promise(&mut self, millis: u64, acceptor: u64) {
        let page = ProposerMessage::Promise(Promise {
            ballot: BALLOT,
            first: Slot::FIRST,
            next: None,
            trimmed: Slot(0),
            accepted: Vec::new(),
        });
        self.handle(millis, Input::Message(NodeId(acceptor), Message::Proposer(page)));
    }

    pub(super) fn advance(&mut self, millis: u64, next: u64, configurations: Configurations) {
        self.local(
            millis,
            LocalMessage::Advanced { next: Slot(next), configurations, clock: Time(0) },
        );
    }

    /// A read arrives. Returns the slot for which it waits, if it is released at once.
    pub(super) fn read(&mut self, millis: u64, next: u64, level: ReadLevel) -> Option<Slot> {
        released(
            self.local(
                millis,
                LocalMessage::ConfirmRead { ticket: millis, next: Slot(next), level },
            ),
        )
    }

    /// Acceptors answer a round. Returns the slot for which the first released read waits.
    pub(super) fn confirm(
        &mut self,
        millis: u64,
        acceptors: &[u64],
        round: u64,
        granted: bool,
    ) -> Option<Slot> {
        let answer =
            Message::Proposer(ProposerMessage::Confirmed { ballot: BALLOT, round, granted });
        let receive =
            |from: &u64| self.handle(millis, Input::Message(NodeId(*from), answer.clone()));
        released(acceptors.iter().flat_map(receive).collect())
    }
}

fn released(effects: Vec<Effect>) -> Option<Slot> {
    effects.into_iter().find_map(|effect| match effect {
        Effect::ReadReady { next, .. } => Some(next),
        _ => None,
    })
}
