//! The states and steps of the search. Nodes and messages are numbers, and each step of a node is
//! computed once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use paxos_core::{Envelope, NodeId};
use rustc_hash::FxHashMap;
use stateright::{Checker, Model, Property};

use super::nodes::{AcceptorNode, ProposerNode, StepContext, Store, time};
use super::{LeaseLengths, LengthBug, LengthGoal};
use crate::interner::Interner;
use crate::verdict::{Verdict, Violation};

/// This excludes two leases at once, and also covers a successor that asks for no lease.
const RULE: &str = "no leader reads by its lease once a higher ballot is elected";

const NODES_MAX: usize = 6;

impl LeaseLengths {
    /// Searches all histories within the bounds, or up to the first violation.
    pub fn search(self, bug: Option<LengthBug>) -> Verdict {
        let began = Instant::now();
        let search = Search {
            bounds: self,
            bug,
            acceptors: Interner::new(),
            proposers: Interner::new(),
            messages: Interner::new(),
            outcomes: Mutex::default(),
            reached: Mutex::default(),
        };
        let checker = search.checker().spawn_bfs().join();
        let search = checker.model();
        let violation = checker.discovery(RULE).map(|path| {
            let trace = path.into_actions().into_iter().map(|step| search.describe(step));
            Violation { rule: RULE, trace: trace.collect() }
        });
        let reached = search.reached.lock();
        let unreached = self.goals.iter().filter(|goal| !reached.contains(goal));
        Verdict {
            states: checker.unique_state_count(),
            transitions: checker.state_count(),
            depth: checker.max_depth(),
            took: began.elapsed(),
            violation,
            unreached: unreached.map(|goal| goal.name()).collect(),
        }
    }
}

struct Search {
    bounds: LeaseLengths,
    bug: Option<LengthBug>,
    acceptors: Interner<AcceptorNode>,
    proposers: Interner<ProposerNode>,
    messages: Interner<Envelope>,
    /// By the state of the node, the time and the event.
    outcomes: Mutex<FxHashMap<(u32, u8, Event), Outcome>>,
    reached: Mutex<BTreeSet<LengthGoal>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    ticks: u8,
    restarts: u8,
    /// The acceptors, and then the proposers.
    nodes: [u32; NODES_MAX],
    /// Each of these messages can arrive any number of times.
    network: MessageSet,
}

/// One bit for each number of a message.
type MessageSet = u128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Tick,
    At(NodeId, Event),
    /// A request arrives at an acceptor, and its answer at the proposer.
    Exchange(NodeId, u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    Receive(u32),
    StartRound(u8),
    Write,
    ReportStored,
    Restart,
}

#[derive(Clone, Copy)]
struct Outcome {
    node: u32,
    sent: MessageSet,
}

fn numbers(set: MessageSet) -> impl Iterator<Item = u32> {
    (0..MessageSet::BITS - set.leading_zeros()).filter(move |number| (set >> number) & 1 == 1)
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}

impl Search {
    fn is_acceptor(&self, node: NodeId) -> bool {
        node.0 <= self.bounds.acceptors()
    }

    fn proposer_ids(&self) -> impl Iterator<Item = NodeId> {
        (self.bounds.acceptors() + 1..).map(NodeId).take(self.bounds.rounds.len())
    }

    fn context(&self, me: NodeId, ticks: u8) -> StepContext<'_> {
        let Search { bounds, bug, .. } = self;
        StepContext { bounds, bug: *bug, me, now: time(ticks), sent: vec![], reached: vec![] }
    }

    fn set_of(&self, sent: Vec<Envelope>) -> MessageSet {
        sent.into_iter().fold(0, |set, envelope| {
            let bit = MessageSet::checked_shl(1, self.messages.id(envelope));
            set | bit.expect("a search has at most 128 messages")
        })
    }

    /// Changes the node in `state`, and returns what it sends.
    fn apply(&self, state: &mut State, me: NodeId, event: Event) -> MessageSet {
        let node = &mut state.nodes[index(me)];
        let compute = || self.compute(*node, event, self.context(me, state.ticks));
        let outcome =
            *self.outcomes.lock().entry((*node, state.ticks, event)).or_insert_with(compute);
        *node = outcome.node;
        outcome.sent
    }

    fn compute(&self, node: u32, event: Event, mut step: StepContext<'_>) -> Outcome {
        let message = |number| Arc::unwrap_or_clone(self.messages.at(number));
        let node = match event {
            Event::Receive(number) if self.is_acceptor(step.me) => self
                .acceptors
                .changed(node, |acceptor| acceptor.receive(message(number), &mut step)),
            Event::Receive(number) => self
                .proposers
                .changed(node, |proposer| proposer.receive(message(number), &mut step)),
            Event::StartRound(ticks) => {
                self.proposers.changed(node, |proposer| proposer.start_round(ticks, &mut step))
            }
            Event::Write | Event::ReportStored => {
                self.acceptors.changed(node, |acceptor| acceptor.continue_store(&mut step))
            }
            Event::Restart => self.acceptors.changed(node, |acceptor| acceptor.restart(&mut step)),
        };
        self.reached.lock().extend(step.reached);
        Outcome { node, sent: self.set_of(step.sent) }
    }

    fn exchange(&self, state: &mut State, acceptor: NodeId, request: u32) {
        for answer in numbers(self.apply(state, acceptor, Event::Receive(request))) {
            let sent = self.apply(state, self.messages.at(answer).to, Event::Receive(answer));
            state.network |= sent;
        }
    }

    /// Checks [`RULE`], and records the goals that concern two proposers.
    fn holds(&self, state: &State) -> bool {
        let proposers = self.proposers.all();
        let proposer = |node| &proposers[state.nodes[index(node)] as usize];
        let elected = self.proposer_ids().filter(|node| proposer(*node).role.leads());
        let Some(newest) = elected.last() else { return true };
        self.proposer_ids().filter(|node| *node < newest).map(proposer).all(|deposed| {
            if deposed.role.has_lease(time(0)) {
                self.reached.lock().insert(LengthGoal::Succession);
            }
            if deposed.asked.zip(proposer(newest).asked).is_some_and(|(old, new)| old != new) {
                self.reached.lock().insert(LengthGoal::Disagreement);
            }
            !deposed.role.reads_by_lease(time(state.ticks))
        })
    }

    fn describe(&self, step: Step) -> String {
        match step {
            Step::Tick => "the clock advances by 1 ms".to_owned(),
            Step::Exchange(_, number) => format!("{}, and its answer", self.messages.at(number)),
            Step::At(_, Event::Receive(number)) => self.messages.at(number).to_string(),
            Step::At(node, Event::StartRound(ticks)) => format!("{node} asks for {ticks} ms"),
            Step::At(node, Event::Write) => format!("{node} writes the length"),
            Step::At(node, Event::ReportStored) => format!("{node} learns that it is stored"),
            Step::At(node, Event::Restart) => format!("{node} restarts"),
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        for node in (1..=self.bounds.acceptors()).map(NodeId) {
            state.nodes[index(node)] = self.acceptors.id(AcceptorNode::new(&self.context(node, 0)));
        }
        for (rank, node) in self.proposer_ids().enumerate() {
            let mut step = self.context(node, 0);
            state.nodes[index(node)] = self.proposers.id(ProposerNode::campaigning(&mut step));
            let prepares = self.set_of(step.sent);
            state.network |= prepares;
            if rank == 0 {
                for prepare in numbers(prepares) {
                    self.exchange(&mut state, self.messages.at(prepare).to, prepare);
                }
            }
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let bounds = &self.bounds;
        steps.extend((state.ticks < bounds.ticks).then_some(Step::Tick));
        let messages = self.messages.all();
        for number in numbers(state.network) {
            let to = messages[number as usize].to;
            steps.push(Step::At(to, Event::Receive(number)));
            steps.extend((!bounds.has_late_answers).then_some(Step::Exchange(to, number)));
        }
        for node in (1..=bounds.acceptors()).map(NodeId) {
            match self.acceptors.at(state.nodes[index(node)]).store {
                Store::Requested(_) => steps.push(Step::At(node, Event::Write)),
                Store::Written => steps.push(Step::At(node, Event::ReportStored)),
                Store::Idle => {}
            }
            if state.restarts < bounds.restarts {
                steps.push(Step::At(node, Event::Restart));
            }
        }
        for (node, rounds) in self.proposer_ids().zip(bounds.rounds) {
            let proposer = self.proposers.at(state.nodes[index(node)]);
            if proposer.role.leads() && proposer.rounds < *rounds {
                steps.extend(
                    bounds.lengths.iter().map(|length| Step::At(node, Event::StartRound(*length))),
                );
            }
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = *last;
        match step {
            Step::Tick => state.ticks += 1,
            Step::Exchange(acceptor, request) => self.exchange(&mut state, acceptor, request),
            Step::At(node, event) => {
                state.restarts += u8::from(event == Event::Restart);
                let sent = self.apply(&mut state, node, event);
                if self.bounds.has_late_answers || !self.is_acceptor(node) {
                    state.network |= sent;
                }
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(RULE, Search::holds)]
    }
}
