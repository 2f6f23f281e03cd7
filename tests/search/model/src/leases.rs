//! A separate search for leader leases. It runs the production proposers and acceptors with a clock
//! that advances in steps of 1 µs. The log is not included: proposed values count as chosen.
//!
//! All clocks show the same time, so clock drift is not covered. The search covers a network that
//! repeats and reorders messages, and acceptors that restart.

use std::collections::BTreeSet;
use std::time::Duration;

use paxos_core::internal::{
    AcceptorOptions, ElectionMessage, Origin, Quorums, Reconfigure, Record, Recovered,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Envelope, Input, LocalMessage,
    Membership, Message, NodeId, Proposer, ProposerMessage, ProposerOptions, Role, Slot, Time,
    Value,
};
use stateright::{Checker, Model, Property};

/// The acceptors and the two proposers have separate nodes. A phase 1 quorum is both acceptors and
/// a phase 2 quorum is one, so there are few states and each acceptor can grant a lease alone. In
/// the variant with a membership change, the last two acceptors form the new membership. In the old
/// one, a phase 1 quorum was one of the first two acceptors, and a phase 2 quorum both.
const ACCEPTORS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PROPOSERS: [NodeId; 2] = [NodeId(4), NodeId(5)];

/// The length of a lease.
const LEASE: Duration = Duration::from_micros(2);

/// The rule that must hold in every state.
const OVERLAP: &str = "no two leaders have valid leases at once";

/// The goal that the search must reach. Otherwise it proves nothing.
const BOTH: &str = "one leader has a lease, and later another";

/// A bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseBug {
    /// No bug.
    None,
    /// A restarted acceptor promises immediately instead of waiting for the length of a lease.
    NoRestartDelay,
    /// Every campaign may ignore the lease of the other proposer.
    IgnoresLeases,
    /// A leader that transfers leadership keeps its ballot.
    KeepsBallot,
    /// An acceptor grants a lease to a higher ballot while another lease is valid.
    GrantsToHigherBallot,
}

/// The bounds of the search.
#[derive(Clone, Copy, Debug)]
pub struct Leases {
    /// The duration of a history in microseconds.
    pub until: u64,
    /// The number of lease requests of each leader.
    pub rounds: u64,
    /// The number of acceptor restarts.
    pub restarts: u64,
    /// Whether the membership has changed. The first proposer then knows the change, and the second
    /// can learn it at any time. There are no leadership transfers in this variant.
    pub changed: bool,
    /// The planted bug.
    pub bug: LeaseBug,
}

/// The state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    now: Time,
    acceptors: Vec<Acceptor>,
    /// The records on the disks of the acceptors.
    disks: Vec<Vec<Record>>,
    proposers: Vec<Proposer>,
    requests: Vec<u64>,
    /// All messages ever sent. Each can arrive any number of times.
    sent: BTreeSet<(NodeId, NodeId, Sent)>,
    restarts: u64,
    /// Whether the second proposer knows the membership change.
    knows_change: bool,
    /// Whether each proposer has ever held a lease.
    held: Vec<bool>,
}

/// The messages in the search, in a form that can be ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sent {
    /// A `Prepare`, and the ballot of the lease that it may ignore.
    Prepare(Ballot, Option<Ballot>),
    /// The answer to a `Prepare`, without accepted values.
    Promise(Ballot),
    /// A lease request, with the number of its round.
    Confirm(Ballot, u64),
    /// The answer to a lease request, and whether the lease was granted.
    Confirmed(Ballot, u64, bool),
    /// The message that starts the campaign of the successor.
    TimeoutNow(Ballot),
}

/// The steps of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The clock advances by 1 µs.
    Tick,
    /// A message arrives.
    Deliver(NodeId, NodeId, Sent),
    /// A proposer starts a campaign.
    Campaign(usize),
    /// A leader requests a lease.
    RequestLease(usize),
    /// A leader transfers leadership to the other proposer.
    Transfer(usize),
    /// An acceptor restarts from its disk.
    Restart(usize),
    /// The second proposer learns the membership change and the chosen slots.
    Learn,
}

/// A membership with these acceptors and these quorum sizes.
fn membership(acceptors: &[NodeId], phase1: u64, phase2: u64) -> Membership {
    let voters = acceptors.iter().map(|node| (*node, String::new()));
    let membership = Membership::of_voters(voters).expect("two voters have quorums");
    let quorums = Quorums::flexible(acceptors.iter().copied(), phase1, phase2);
    let quorums = quorums.expect("the quorums intersect");
    Membership { quorums, lease: LEASE, drift_ppm: 0, alpha: 1, ..membership }
}

/// The first membership: the only one, or the one before the change.
fn genesis(changed: bool) -> Configurations {
    let (phase1, phase2) = if changed { (1, 2) } else { (2, 1) };
    Configurations::genesis(membership(&ACCEPTORS[..2], phase1, phase2))
}

/// The memberships after the change in slot 1.
fn after_the_change() -> Configurations {
    let origin = Origin { node: PROPOSERS[0], incarnation: 1, number: 1 };
    let membership = membership(&ACCEPTORS[1..], 2, 1);
    let change = Reconfigure { base: Slot::FIRST, membership, origin, by: String::new() };
    genesis(true).changed(Slot::FIRST, &change).expect("the change is valid")
}

fn acceptor(index: usize, disk: &[Record], now: Time) -> Acceptor {
    let mut recovered = Recovered::default();
    disk.iter().for_each(|record| recovered.absorb(record.clone()));
    let options = AcceptorOptions { lease: LEASE, ..AcceptorOptions::default() };
    Acceptor::recover(ACCEPTORS[index], options, &recovered, now)
}

fn proposer(index: usize, changed: bool) -> Proposer {
    let never = Duration::from_secs(3600);
    let rest = ProposerOptions::default();
    let options =
        ProposerOptions { retransmit: never, confirm_every: never, quorum_timeout: never, ..rest };
    Proposer::new(PROPOSERS[index], 1, options, genesis(changed))
}

impl Sent {
    fn of(message: &Message) -> Option<Sent> {
        Some(match message {
            Message::Acceptor(AcceptorMessage::Prepare { ballot, given_up, .. }) => {
                Sent::Prepare(*ballot, *given_up)
            }
            Message::Acceptor(AcceptorMessage::Confirm { ballot, round }) => {
                Sent::Confirm(*ballot, *round)
            }
            Message::Proposer(ProposerMessage::Promise(page)) => Sent::Promise(page.ballot),
            Message::Proposer(ProposerMessage::Confirmed { ballot, round, granted }) => {
                Sent::Confirmed(*ballot, *round, *granted)
            }
            Message::Election(ElectionMessage::TimeoutNow { ballot }) => Sent::TimeoutNow(*ballot),
            _ => return None,
        })
    }

    /// Converts to the message of a role. If `accepted` is true, a promise reports an accepted
    /// value in slot 1.
    fn message(self, accepted: bool) -> Message {
        let first = Slot::FIRST;
        let next = None;
        let trimmed = Slot(0);
        let ballot = Ballot { round: 1, ..Ballot::ZERO };
        let change =
            paxos_core::internal::AcceptedValue { slot: Slot::FIRST, ballot, value: Value::Noop };
        let accepted = if accepted { vec![change] } else { Vec::new() };
        match self {
            Sent::Prepare(ballot, given_up) => {
                Message::Acceptor(AcceptorMessage::Prepare { ballot, first, given_up })
            }
            Sent::Promise(ballot) => {
                let page = paxos_core::internal::Promise { ballot, first, next, trimmed, accepted };
                Message::Proposer(ProposerMessage::Promise(page))
            }
            Sent::Confirm(ballot, round) => {
                Message::Acceptor(AcceptorMessage::Confirm { ballot, round })
            }
            Sent::Confirmed(ballot, round, granted) => {
                Message::Proposer(ProposerMessage::Confirmed { ballot, round, granted })
            }
            Sent::TimeoutNow(ballot) => {
                Message::Local(LocalMessage::Campaign { given_up: Some(ballot) })
            }
        }
    }
}

impl State {
    /// Passes an input to a proposer. When it is elected under the current membership, its first
    /// slot counts as chosen.
    fn propose(&mut self, index: usize, input: Input, changed: bool) {
        let led = self.proposers[index].leads();
        self.handle(index, input);
        let elected = self.proposers[index].leads() && !led;
        if elected && !changed {
            self.advance(index, Slot(2), genesis(false));
        } else if elected && (index == 0 || self.knows_change) {
            self.advance(index, Slot(3), after_the_change());
        }
    }

    fn advance(&mut self, index: usize, next: Slot, configurations: Configurations) {
        let advanced = LocalMessage::Advanced { next, configurations, clock: Time(0) };
        self.handle(index, Input::Message(PROPOSERS[index], Message::Local(advanced)));
    }

    fn handle(&mut self, index: usize, input: Input) {
        let mut effects = Vec::new();
        self.proposers[index].handle(self.now, input, &mut effects);
        effects.into_iter().for_each(|effect| self.perform(effect));
    }

    fn accept(&mut self, index: usize, input: Input) {
        let mut effects = Vec::new();
        self.acceptors[index].handle(self.now, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Persist(persist) => {
                    self.disks[index].extend(persist.records);
                    let then = persist.then.into_iter().map(Effect::Send);
                    then.for_each(|effect| self.perform(effect));
                }
                effect => self.perform(effect),
            }
        }
    }

    fn perform(&mut self, effect: Effect) {
        if let Effect::Send(Envelope { from, to, message }) = effect
            && let Some(sent) = Sent::of(&message)
        {
            self.sent.insert((from, to, sent));
        }
    }

    /// Whether a proposer holds a lease by which it can answer reads.
    fn has_lease(&self, index: usize) -> bool {
        self.proposers[index].reads_by_lease(self.now)
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, sent: Sent, model: &Leases) {
        let bug = model.bug;
        let sent = match (sent, bug) {
            (Sent::Prepare(ballot, _), LeaseBug::IgnoresLeases) => {
                let other = self.proposers.iter().filter_map(Proposer::ballot);
                Sent::Prepare(ballot, other.clone().find(|other| other.node != ballot.node))
            }
            (sent, _) => sent,
        };
        if let Some(index) = ACCEPTORS.iter().position(|node| *node == to) {
            if matches!(sent, Sent::Confirm(..)) && bug == LeaseBug::GrantsToHigherBallot {
                // The acceptor forgets the lease that it has granted. An acceptor that has promised
                // a higher ballot still grants none.
                self.acceptors[index] = acceptor(index, &self.disks[index], Time(0));
            }
            self.accept(index, Input::Message(from, sent.message(false)));
        } else if let Some(index) = PROPOSERS.iter().position(|node| *node == to) {
            // The first two acceptors accepted the membership change in slot 1. Its value does not
            // matter here.
            let accepted = model.changed && ACCEPTORS[..2].contains(&from);
            self.propose(index, Input::Message(from, sent.message(accepted)), model.changed);
        }
    }

    fn transfer(&mut self, index: usize, bug: LeaseBug) {
        let Some(ballot) = self.proposers[index].ballot() else { return };
        let me = PROPOSERS[index];
        let to = PROPOSERS[1 - index];
        if bug == LeaseBug::KeepsBallot {
            self.sent.insert((me, to, Sent::TimeoutNow(ballot)));
            return;
        }
        let until = Time(u64::MAX);
        for message in [
            LocalMessage::PauseProposals { ballot, until },
            LocalMessage::TransferTo { ballot, to },
        ] {
            self.handle(index, Input::Message(me, Message::Local(message)));
        }
    }
}

/// The result of [`Leases::search`].
#[derive(Debug)]
pub struct LeaseVerdict {
    /// The number of different states.
    pub states: usize,
    /// Steps that lead to two leases at the same time, if there are any.
    pub overlap: Option<Vec<String>>,
    /// Whether both leaders have held a lease in some history.
    pub both: bool,
}

impl Leases {
    /// Searches all histories, on two threads.
    pub fn search(self) -> LeaseVerdict {
        let checker = self.checker().threads(2).spawn_bfs().join();
        let mut found = checker.discoveries();
        let steps = found.remove(OVERLAP).map(|path| path.into_actions());
        LeaseVerdict {
            states: checker.unique_state_count(),
            overlap: steps.map(|steps| steps.iter().map(|step| format!("{step:?}")).collect()),
            both: found.contains_key(BOTH),
        }
    }
}

impl Model for Leases {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        // Start after the time for which new acceptors grant no promise.
        let now = Time(10);
        let acceptors = if self.changed { 3 } else { 2 };
        let mut state = State {
            now,
            acceptors: (0..acceptors).map(|index| acceptor(index, &[], Time(0))).collect(),
            disks: vec![Vec::new(); acceptors],
            proposers: (0..2).map(|index| proposer(index, self.changed)).collect(),
            requests: vec![0; 2],
            sent: BTreeSet::new(),
            restarts: 0,
            knows_change: false,
            held: vec![false; 2],
        };
        if self.changed {
            state.advance(0, Slot(2), after_the_change());
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if state.now < Time(10 + self.until) {
            steps.push(Step::Tick);
        }
        steps.extend(state.sent.iter().map(|(from, to, sent)| Step::Deliver(*from, *to, *sent)));
        for (index, proposer) in state.proposers.iter().enumerate() {
            if proposer.ballot().is_none() && state.requests[index] == 0 {
                steps.push(Step::Campaign(index));
            }
            if proposer.leads() && state.requests[index] < self.rounds {
                steps.push(Step::RequestLease(index));
            }
            // The second proposer does not transfer leadership back: that would only mirror the
            // first transfer.
            if proposer.leads() && index == 0 && !self.changed {
                steps.push(Step::Transfer(index));
            }
        }
        if state.restarts < self.restarts {
            steps.extend((0..state.acceptors.len()).map(Step::Restart));
        }
        if self.changed && !state.knows_change {
            steps.push(Step::Learn);
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Tick => {
                state.now = Time(state.now.0 + 1);
                (0..state.acceptors.len()).for_each(|index| state.accept(index, Input::Timeout));
            }
            Step::Deliver(from, to, sent) => state.deliver(from, to, sent, self),
            Step::Campaign(index) => {
                let campaign = Message::Local(LocalMessage::Campaign { given_up: None });
                state.propose(index, Input::Message(PROPOSERS[index], campaign), self.changed);
            }
            Step::RequestLease(index) => {
                state.requests[index] += 1;
                state.handle(index, Input::Timeout);
            }
            Step::Transfer(index) => state.transfer(index, self.bug),
            Step::Learn => {
                state.knows_change = true;
                state.advance(1, Slot(3), after_the_change());
            }
            Step::Restart(index) => {
                state.restarts += 1;
                let silent = self.bug != LeaseBug::NoRestartDelay;
                let now = if silent { state.now } else { Time(0) };
                state.acceptors[index] = acceptor(index, &state.disks[index], now);
            }
        }
        for index in 0..PROPOSERS.len() {
            state.held[index] |= state.has_lease(index);
        }
        Some(state).filter(|state| state != last)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(OVERLAP, |_: &Leases, state: &State| {
                !(state.has_lease(0) && state.has_lease(1))
            }),
            Property::sometimes(BOTH, |_: &Leases, state: &State| {
                state.held.iter().all(|held| *held)
            }),
        ]
    }

    fn within_boundary(&self, state: &State) -> bool {
        // Each proposer campaigns once, and the successor of a transfer once more.
        state
            .proposers
            .iter()
            .all(|proposer| proposer.ballot().is_none_or(|ballot| ballot.round <= 2))
    }
}
