//! The states and steps of the search. Nodes and messages are numbers, and each step of a node is
//! computed once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use paxos_core::internal::{AcceptorOptions, Life, Origin, Quorums, Reconfigure, Recovered};
use paxos_core::{
    Acceptor, AcceptorMessage, Configurations, Effect, Envelope, Input, LearnerMessage,
    LocalMessage, Member, MemberRole, Membership, Message, NodeId, Proposal, ProposerMessage,
    ReadLevel, Role, Slot, Time,
};
use rustc_hash::FxHashMap;
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::leader::{Leader, NOW};
use super::{RejoinBug, RejoinSearch};
use crate::interner::Interner;
use crate::message_set::MessageSet;
use crate::verdict::{Verdict, Violation};

const AGREEMENT: &str = "both learners have the same value in each slot";
const READS: &str = "no read misses a slot that was chosen before it";

const NEW_LIFE_DECIDES: &str = "a vote of the new life completes a quorum";
const LATE_ANSWER: &str = "an answer of the former life arrives in the slots of the new one";
const LEASE: &str = "a leader holds a lease";

/// The place of the new life among the nodes of a state. All others are at their ids.
const NEW: usize = 0;
const NODES_MAX: usize = 6;

impl RejoinSearch {
    /// Searches all histories within the bounds, or up to the first violation.
    pub fn search(self, bug: Option<RejoinBug>) -> Verdict {
        let began = Instant::now();
        let search = Search {
            bounds: self,
            bug,
            acceptors: Interner::new(),
            leaders: Interner::new(),
            messages: Interner::new(),
            outcomes: Mutex::default(),
            reached: Mutex::default(),
        };
        let checker = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let search = checker.model();
        let violation = [AGREEMENT, READS].into_iter().find_map(|rule| {
            let steps = checker.discovery(rule)?.into_actions().into_iter();
            Some(Violation { rule, trace: steps.map(|step| search.describe(step)).collect() })
        });
        let reached = search.reached.lock();
        let goals = [NEW_LIFE_DECIDES, LATE_ANSWER].into_iter().chain(self.reads.then_some(LEASE));
        Verdict {
            states: checker.unique_state_count(),
            transitions: checker.state_count(),
            depth: checker.max_depth(),
            took: began.elapsed(),
            violation,
            unreached: goals.filter(|goal| !reached.contains(goal)).collect(),
        }
    }
}

struct Search {
    bounds: RejoinSearch,
    bug: Option<RejoinBug>,
    acceptors: Interner<Acceptor>,
    leaders: Interner<Leader>,
    messages: Interner<Envelope>,
    /// By the state of the receiver and the message.
    outcomes: Mutex<FxHashMap<(u32, u32), (u32, MessageSet)>>,
    reached: Mutex<BTreeSet<&'static str>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    nodes: [u32; NODES_MAX],
    /// Each of these messages can arrive any number of times.
    network: MessageSet,
    /// The first slot that the rival did not know when the read began.
    read_needs: Option<Slot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A message arrives at a place. An answer is lost, unless it is one of the former life.
    Receive(usize, u32),
    /// A request arrives at an acceptor, and its answer at the leader.
    Exchange(usize, u32),
    RivalCampaigns,
    Read,
}

fn id(place: usize) -> NodeId {
    NodeId(place as u64)
}

fn new_life() -> Life {
    Life::FIRST.next().expect("a node has more than one life")
}

fn command(text: &'static str) -> LocalMessage {
    LocalMessage::Propose { ticket: 1, proposal: Proposal::Commands(text.into()) }
}

impl Search {
    fn former(&self) -> usize {
        self.bounds.acceptors() as usize
    }

    fn first(&self) -> usize {
        self.former() + if self.bounds.is_rival_higher { 1 } else { 2 }
    }

    fn rival(&self) -> usize {
        self.former() + if self.bounds.is_rival_higher { 2 } else { 1 }
    }

    fn leaders_in(&self, state: &State) -> [Arc<Leader>; 2] {
        [self.first(), self.rival()].map(|place| self.leaders.at(state.nodes[place]))
    }

    fn membership(&self) -> Membership {
        let member = |place| {
            let role =
                if place <= self.former() { MemberRole::Witness } else { MemberRole::Learner };
            (id(place), Member { role, address: String::new() })
        };
        let (phase1, phase2) = self.bounds.quorums;
        let quorums = Quorums::flexible((1..=self.former()).map(id), phase1, phase2);
        let members = Membership::of((1..=self.former() + 2).map(member).collect());
        Membership {
            quorums: quorums.expect("the quorums intersect"),
            alpha: self.bounds.alpha,
            ..members.expect("there are acceptors")
        }
    }

    fn acceptor(&self, place: usize, life: Life) -> u32 {
        let options = AcceptorOptions { lease: Membership::LEASE, ..AcceptorOptions::default() };
        let mut recovered = Recovered::default();
        recovered.incarnation = life.initial_incarnation() + 1;
        self.acceptors.id(Acceptor::recover(id(place), options, &recovered, Time(0)))
    }

    fn set_of(&self, sent: Vec<Envelope>) -> MessageSet {
        let is_explored = |envelope: &Envelope| match &envelope.message {
            Message::Acceptor(AcceptorMessage::Accept { slot, .. }) => {
                slot.0 <= self.bounds.slots()
            }
            // A rejection only ends a leadership.
            Message::Proposer(ProposerMessage::Nack { .. }) | Message::Local(_) => false,
            _ => true,
        };
        sent.into_iter().filter(is_explored).map(|envelope| self.messages.id(envelope)).collect()
    }

    /// Removes the messages that can have no effect any more, which merges states.
    fn drop_outdated(&self, state: &mut State) {
        let [first, rival] = self.leaders_in(state).map(|leader| leader.learner.next());
        let messages = self.messages.all();
        let is_open = |number: &u32| {
            let Envelope { to, message, .. } = &*messages[*number as usize];
            let next = if *to == id(self.first()) { first } else { rival };
            match message {
                Message::Learner(
                    LearnerMessage::Accepted { slot, .. } | LearnerMessage::Chosen { slot, .. },
                ) => *slot >= next,
                Message::Proposer(_) => !self.is_finished(*to, next),
                _ => true,
            }
        };
        state.network = state.network.numbers().filter(is_open).collect();
    }

    /// Whether a leader knows all slots, and makes no read.
    fn is_finished(&self, leader: NodeId, next: Slot) -> bool {
        next.0 > self.bounds.slots() && !(self.bounds.reads && leader == id(self.first()))
    }

    /// Changes the node in `state`, and returns what it sends.
    fn deliver(&self, state: &mut State, place: usize, message: u32) -> MessageSet {
        let before = state.nodes[place];
        let compute = || {
            let envelope = Arc::unwrap_or_clone(self.messages.at(message));
            let mut sent = Vec::new();
            let after = if place > self.former() {
                self.leaders.changed(before, |leader| self.lead(leader, envelope, &mut sent))
            } else {
                self.acceptors
                    .changed(before, |acceptor| sent = self.answer(place, acceptor, envelope))
            };
            (after, self.set_of(sent))
        };
        let (after, sent) = *self.outcomes.lock().entry((before, message)).or_insert_with(compute);
        state.nodes[place] = after;
        sent
    }

    fn send_local(&self, state: &mut State, place: usize, message: LocalMessage) {
        let sent =
            self.deliver(state, place, self.messages.id(Envelope::local(id(place), message)));
        state.network |= sent;
    }

    /// Passes a message to a leader, and records the goals.
    fn lead(&self, leader: &mut Leader, envelope: Envelope, sent: &mut Vec<Envelope>) {
        let Envelope { from, to, message } = envelope;
        let before = leader.learner.next();
        if self.is_finished(to, before) {
            return;
        }
        let is_new = leader.learner.configurations().life_at(from, before) > Life::FIRST;
        let is_unmarked = match &message {
            Message::Proposer(ProposerMessage::Promise(page)) => page.ballot.node == to,
            _ => false,
        };
        leader.receive(from, message, sent);
        let mut reached = self.reached.lock();
        reached.extend((is_new && is_unmarked).then_some(LATE_ANSWER));
        reached.extend((is_new && leader.learner.next() > before).then_some(NEW_LIFE_DECIDES));
        reached.extend(leader.proposer.reads_by_lease(NOW).then_some(LEASE));
        if self.is_finished(to, leader.learner.next()) {
            leader.proposer = Leader::new(to, leader.learner.configurations()).proposer;
        }
    }

    /// The answers of an acceptor, which syncs at once.
    fn answer(&self, place: usize, acceptor: &mut Acceptor, request: Envelope) -> Vec<Envelope> {
        let mut effects = Vec::new();
        let mut answers = Vec::new();
        acceptor.handle(NOW, Input::Message(request.from, request.message), &mut effects);
        for effect in effects {
            match effect {
                Effect::Send(envelope) => answers.push(envelope),
                Effect::Persist(persist) => answers.extend(persist.then),
                _ => {}
            }
        }
        if let Some(bug) = self.bug.filter(|_| request.to == id(self.former())) {
            let life = if place == NEW { new_life() } else { Life::FIRST };
            for mut copy in answers.clone() {
                if let Some(ballot) = bug.confused_ballot(life, &mut copy.message) {
                    *ballot = new_life().mark(*ballot);
                    answers.push(copy);
                }
            }
        }
        answers
    }

    /// Whether this is a `Prepare` for the ballot that the former life has promised already. Only
    /// its first answer can be late.
    fn is_promised(&self, state: &State, request: &Message) -> bool {
        matches!(request, Message::Acceptor(AcceptorMessage::Prepare { ballot, .. })
            if *ballot == self.acceptors.at(state.nodes[self.former()]).promised())
    }

    fn agree(&self, state: &State) -> bool {
        let [first, rival] = self.leaders_in(state);
        let mut pairs = first.learner.chosen(Slot::FIRST).zip(rival.learner.chosen(Slot::FIRST));
        pairs.all(|(one, other)| one == other)
    }

    fn reads_are_current(&self, state: &State) -> bool {
        let [first, rival] = self.leaders_in(state);
        let is_behind = first.learner.next() < rival.learner.next();
        first.read.is_none_or(|next| Some(next) >= state.read_needs)
            && !(is_behind && first.proposer.reads_by_lease(NOW))
    }

    fn describe(&self, step: Step) -> String {
        let text = |place, number| {
            let life = if place == NEW { " (at the new life)" } else { "" };
            format!("{}{life}", self.messages.at(number))
        };
        match step {
            Step::Receive(place, number) => text(place, number),
            Step::Exchange(place, number) => format!("{}, and its answer", text(place, number)),
            Step::RivalCampaigns => format!("{} campaigns", id(self.rival())),
            Step::Read => format!("{} begins a read", id(self.first())),
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        let membership = self.membership();
        let first = self.first();
        let genesis = Configurations::genesis(membership.clone());
        state.nodes[NEW] = self.acceptor(self.former(), new_life());
        (1..=self.former())
            .for_each(|place| state.nodes[place] = self.acceptor(place, Life::FIRST));
        for place in [first, self.rival()] {
            state.nodes[place] = self.leaders.id(Leader::new(id(place), &genesis));
        }
        let origin = Origin { node: id(first), incarnation: 1, number: 0 };
        let by = Reconfigure::by_rejoin_of(id(self.former()));
        let change = Reconfigure { base: Slot::FIRST, membership, origin, by };
        let proposal = Proposal::Reconfigure(Box::new(change));
        self.send_local(&mut state, first, LocalMessage::Campaign { given_up: None });
        self.send_local(&mut state, first, LocalMessage::Propose { ticket: 0, proposal });
        if !self.bounds.reads {
            (0..self.bounds.alpha).for_each(|_| self.send_local(&mut state, first, command("a")));
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let [first, rival] = self.leaders_in(state);
        let learners = [&first.learner, &rival.learner];
        let has_rejoined =
            learners.iter().any(|learner| learner.configurations().newest().0 > Slot::FIRST);
        // The rival has taken the slot of the rejoin. Other searches cover such histories.
        if !has_rejoined && learners.iter().any(|learner| learner.next() > Slot::FIRST) {
            return;
        }
        steps.extend(rival.proposer.ballot().is_none().then_some(Step::RivalCampaigns));
        steps.extend((self.bounds.reads && state.read_needs.is_none()).then_some(Step::Read));
        let messages = self.messages.all();
        for number in state.network.numbers() {
            let Envelope { to, message, .. } = &*messages[number as usize];
            let place = to.0 as usize;
            if place == self.former() && self.is_promised(state, message) {
                steps.push(Step::Exchange(place, number));
            } else if place >= self.former() {
                steps.push(Step::Receive(place, number));
            }
            let place = if place == self.former() && has_rejoined { NEW } else { place };
            if place < self.former() {
                steps.push(Step::Exchange(place, number));
                // Any other request with a lost answer only blocks later ones, as their loss does.
                let is_accept =
                    matches!(message, Message::Acceptor(AcceptorMessage::Accept { .. }));
                steps.extend(is_accept.then_some(Step::Receive(place, number)));
            }
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = *last;
        match step {
            Step::Receive(place, number) => {
                let sent = self.deliver(&mut state, place, number);
                if place >= self.former() {
                    state.network |= sent;
                }
            }
            Step::Exchange(place, number) => {
                for answer in self.deliver(&mut state, place, number).numbers() {
                    let leader = self.messages.at(answer).to.0 as usize;
                    let sent = self.deliver(&mut state, leader, answer);
                    state.network |= sent;
                }
            }
            Step::RivalCampaigns => {
                self.send_local(
                    &mut state,
                    self.rival(),
                    LocalMessage::Campaign { given_up: None },
                );
                self.send_local(&mut state, self.rival(), command("b"));
            }
            Step::Read => {
                state.read_needs = Some(self.leaders_in(last)[1].learner.next());
                let read = LocalMessage::Read { ticket: 2, level: ReadLevel::Linearizable };
                self.send_local(&mut state, self.first(), read);
            }
        }
        if state != *last {
            self.drop_outdated(&mut state);
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(AGREEMENT, Search::agree),
            Property::always(READS, Search::reads_are_current),
        ]
    }
}
