//! The nodes of the search: a proposer, or an acceptor with its disk. The bugs are planted here.

use std::time::Duration;

use paxos_core::internal::{AcceptorOptions, Quorums, Record, Recovered, RoundId};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Envelope, Input, LocalMessage,
    Membership, Message, NodeId, Proposer, ProposerMessage, ProposerOptions, Role, Slot, Time,
};
use serde_json::{Value as Json, json};

use super::{LeaseLengths, LengthBug, LengthGoal};
use paxos_checkers::role_state::edit;

/// The time after this number of ticks. A tick is 1 µs longer than a unit of length, so a grant
/// ends in the same tick as its lease, and an error of one unit shows.
pub(super) fn time(ticks: u8) -> Time {
    Time(1_000_000 + 1001 * u64::from(ticks))
}

fn length(ticks: u8) -> Duration {
    Duration::from_millis(ticks.into())
}

/// The circumstances and the results of one step of a node.
pub(super) struct StepContext<'a> {
    pub(super) bounds: &'a LeaseLengths,
    pub(super) bug: Option<LengthBug>,
    pub(super) me: NodeId,
    pub(super) now: Time,
    pub(super) sent: Vec<Envelope>,
    pub(super) reached: Vec<LengthGoal>,
}

impl StepContext<'_> {
    /// Sends the messages of elections and leases. Records are synced at once.
    fn perform(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Persist(persist) => self.sent.extend(persist.then),
                Effect::Send(envelope) if is_modelled(&envelope.message) => {
                    self.sent.push(envelope)
                }
                _ => {}
            }
        }
    }

    fn genesis(&self) -> Configurations {
        let acceptors = (1..=self.bounds.acceptors()).map(NodeId);
        let voters = acceptors.clone().map(|node| (node, String::new()));
        let membership = Membership::of_voters(voters).expect("there is an acceptor");
        let (phase1, phase2) = self.bounds.quorums;
        let quorums = Quorums::flexible(acceptors, phase1, phase2).expect("the quorums intersect");
        let lease = length(self.bounds.initial);
        Configurations::genesis(Membership { quorums, lease, drift_ppm: 0, alpha: 1, ..membership })
    }

    fn recover(&self, promised: Ballot, now: Time) -> Acceptor {
        let options = AcceptorOptions { lease: length(self.bounds.initial), ..Default::default() };
        let mut recovered = Recovered::default();
        recovered.absorb(Record::Promised(promised));
        Acceptor::recover(self.me, options, &recovered, now)
    }
}

fn is_modelled(message: &Message) -> bool {
    matches!(
        message,
        Message::Acceptor(AcceptorMessage::Prepare { .. } | AcceptorMessage::Confirm { .. })
            | Message::Proposer(ProposerMessage::Confirmed { .. })
    )
}

/// A proposer with one ballot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ProposerNode {
    pub(super) role: Proposer,
    pub(super) rounds: u8,
    /// The length in its last round.
    pub(super) asked: Option<u8>,
}

impl ProposerNode {
    pub(super) fn campaigning(step: &mut StepContext<'_>) -> Self {
        let never = Duration::from_secs(3600);
        let options = ProposerOptions {
            retransmit: never,
            confirm_every: Duration::ZERO,
            quorum_timeout: never,
            ..ProposerOptions::default()
        };
        let role = Proposer::new(step.me, 1, options, step.genesis());
        let mut node = ProposerNode { role, rounds: 0, asked: None };
        let campaign = Message::Local(LocalMessage::Campaign { given_up: None });
        node.handle(Input::Message(step.me, campaign), step);
        node
    }

    pub(super) fn start_round(&mut self, ticks: u8, step: &mut StepContext<'_>) {
        self.rounds += 1;
        self.asked = Some(ticks);
        self.role.handle(step.now, Input::Lease(length(ticks)), &mut Vec::new());
        self.handle(Input::Timeout, step);
    }

    pub(super) fn receive(&mut self, mut envelope: Envelope, step: &mut StepContext<'_>) {
        if let Message::Proposer(ProposerMessage::Confirmed { round, .. }) = &mut envelope.message
            && step.bug == Some(LengthBug::TrustsEcho)
        {
            *round = RoundId::from(*round).answer().0;
        }
        self.handle(Input::Message(envelope.from, envelope.message), step);
        if self.role.leads() {
            // Its first slot counts as chosen.
            let configurations = step.genesis();
            let advanced = LocalMessage::Advanced { next: Slot(2), configurations, clock: Time(0) };
            self.handle(Input::Message(step.me, Message::Local(advanced)), step);
        }
        if self.role.reads_by_lease(step.now.after(length(step.bounds.initial))) {
            step.reached.push(LengthGoal::LongerLease);
        }
    }

    fn handle(&mut self, input: Input, step: &mut StepContext<'_>) {
        let mut effects = Vec::new();
        self.role.handle(step.now, input, &mut effects);
        step.perform(effects);
    }
}

/// An acceptor and its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AcceptorNode {
    role: Acceptor,
    is_old: bool,
    on_disk: Duration,
    pub(super) store: Store,
}

/// The progress of a `StoreLease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Store {
    Idle,
    Requested(Duration),
    Written,
}

impl AcceptorNode {
    /// An acceptor that started long ago.
    pub(super) fn new(step: &StepContext<'_>) -> Self {
        AcceptorNode {
            role: step.recover(Ballot::ZERO, Time(0)),
            is_old: step.bounds.has_old_acceptor && step.me == NodeId(1),
            on_disk: length(step.bounds.initial),
            store: Store::Idle,
        }
    }

    pub(super) fn receive(&mut self, envelope: Envelope, step: &mut StepContext<'_>) {
        if let Message::Acceptor(AcceptorMessage::Confirm { ballot, round }) = envelope.message {
            return if self.is_old {
                self.echo(ballot, RoundId::from(round), step)
            } else {
                self.confirm_with_bug(ballot, RoundId::from(round), step)
            };
        }
        let before = self.role.clone();
        self.handle(Input::Message(envelope.from, envelope.message), step);
        // A blocked `Prepare` need not be kept: the network can deliver it again at any time.
        if step.sent.is_empty() {
            self.role = before;
        }
    }

    /// Writes the requested length, or reports the written one.
    pub(super) fn continue_store(&mut self, step: &mut StepContext<'_>) {
        if let Store::Requested(length) = self.store {
            step.reached.extend((length < self.on_disk).then_some(LengthGoal::StoresShorter));
            step.reached.extend(length.is_zero().then_some(LengthGoal::StoresZero));
            self.on_disk = length;
            self.store = Store::Written;
        } else {
            self.store = Store::Idle;
            self.role.handle(step.now, Input::LeaseStored, &mut Vec::new());
        }
    }

    pub(super) fn restart(&mut self, step: &mut StepContext<'_>) {
        match std::mem::replace(&mut self.store, Store::Idle) {
            Store::Requested(_) => step.reached.push(LengthGoal::RestartBeforeWrite),
            Store::Written => step.reached.push(LengthGoal::RestartAfterWrite),
            Store::Idle => {}
        }
        self.is_old = false;
        let role = step.recover(self.role.promised(), step.now);
        self.role = match step.bug {
            Some(LengthBug::RestartsWithInitialLength) => role,
            _ => role.with_stored_lease(self.on_disk, step.now),
        };
    }

    /// Version 1 grants the initial length, and returns the round unchanged.
    fn echo(&mut self, ballot: Ballot, request: RoundId, step: &mut StepContext<'_>) {
        self.confirm(ballot, RoundId::from(request.number()), step);
        for answer in &mut step.sent {
            if let Message::Proposer(ProposerMessage::Confirmed { round, granted, .. }) =
                &mut answer.message
            {
                *round = request.0;
                step.reached.extend(request.lease().filter(|_| *granted).map(|_| LengthGoal::Echo));
            }
        }
    }

    fn confirm_with_bug(&mut self, ballot: Ballot, round: RoundId, step: &mut StepContext<'_>) {
        let asked = round.lease().unwrap_or(length(step.bounds.initial));
        let is_shorter = asked < self.on_disk;
        let is_shortening = matches!(self.store, Store::Requested(new) if new < self.on_disk);
        // Most bugs overlook one field of the acceptor during this step.
        let overlooked = match step.bug {
            Some(LengthBug::StoresShorterEarly) if is_shorter => Some(("granted", Json::Null)),
            Some(LengthBug::StoresShorterWhileSilent) => Some(("silent_until", json!(0))),
            Some(LengthBug::GrantsLongerWhileStoring) if is_shortening && asked == self.on_disk => {
                Some(("storing", Json::Null))
            }
            _ => None,
        };
        let overlooked = overlooked.map(|(field, blank)| (field, self.replace(field, blank)));
        self.confirm(ballot, round, step);
        if let Some((field, value)) = overlooked {
            let new = self.replace(field, value.clone());
            // Of two grants, the one that ends later remains.
            if new[1].as_u64() > value[1].as_u64() {
                self.replace(field, new);
            }
        }
        match step.bug {
            Some(LengthBug::GrantsBeforeStore) if asked > self.on_disk => {
                self.role.handle(step.now, Input::LeaseStored, &mut Vec::new());
            }
            Some(LengthBug::ShorterGrantEndsLonger) if is_shorter => {
                self.replace("granted", json!((ballot, step.now.after(asked))));
            }
            _ => {}
        }
    }

    /// Replaces a field of the granted lease, and returns its old value.
    fn replace(&mut self, field: &str, mut value: Json) -> Json {
        edit(&mut self.role, |state| std::mem::swap(&mut state["lease"][field], &mut value));
        value
    }

    fn confirm(&mut self, ballot: Ballot, round: RoundId, step: &mut StepContext<'_>) {
        let request = Message::Acceptor(AcceptorMessage::Confirm { ballot, round: round.0 });
        self.handle(Input::Message(ballot.node, request), step);
    }

    fn handle(&mut self, input: Input, step: &mut StepContext<'_>) {
        let mut effects = Vec::new();
        self.role.handle(step.now, input, &mut effects);
        if let Some(Effect::StoreLease(length)) = effects.last() {
            self.store = Store::Requested(*length);
        }
        step.perform(effects);
    }
}
