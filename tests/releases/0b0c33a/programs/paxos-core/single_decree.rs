//! Paxos for one value, with the bare roles. Two proposers compete for slot 1, and the program
//! prints their messages as a sequence diagram: `cargo run --example single_decree`.
//!
//! There is no network, disk or clock. Messages wait in a list until the story delivers them.

use std::collections::BTreeMap;
use std::fmt::Write;

use paxos_core::{
    Acceptor, AcceptorMessage, Configurations, Effect, Envelope, Input, Learner, LearnerMessage,
    LocalMessage, Member, MemberRole, Membership, Message, NodeId, Proposal, Proposer,
    ProposerMessage, ProposerOptions, Role, RoleKind, Slot, Time, receivers,
};

/// The proposers, each with a learner that counts its votes.
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(5);
const ACCEPTORS: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];

/// The width of a column of the diagram.
const COLUMN: usize = 14;

struct Story {
    roles: BTreeMap<(NodeId, RoleKind), Box<dyn Role>>,
    in_flight: Vec<Envelope>,
    diagram: String,
}

impl Story {
    fn new() -> Self {
        let role =
            |node| if [A, B].contains(&node) { MemberRole::Learner } else { MemberRole::Witness };
        let member = |node| (node, Member { role: role(node), address: String::new() });
        let members = Membership::of([A, B].into_iter().chain(ACCEPTORS).map(member).collect());
        let members = Configurations::genesis(members.expect("these members are valid"));
        let mut roles = BTreeMap::<_, Box<dyn Role>>::new();
        for node in ACCEPTORS {
            roles.insert((node, RoleKind::Acceptor), Box::new(Acceptor::new(node)));
        }
        for node in [A, B] {
            let proposer = Proposer::new(node, 1, ProposerOptions::default(), members.clone());
            roles.insert((node, RoleKind::Proposer), Box::new(proposer));
            roles.insert((node, RoleKind::Learner), Box::new(Learner::new(node, members.clone())));
        }
        let titles = ["proposer n1", "acceptor n2", "acceptor n3", "acceptor n4", "proposer n5"];
        let titles = titles.map(|title| format!("{title:COLUMN$}")).concat();
        Story { roles, in_flight: Vec::new(), diagram: format!("{}\n", titles.trim_end()) }
    }

    /// A proposer begins phase 1, and wants this value.
    fn propose(&mut self, node: NodeId, value: &'static str) {
        let proposal = Proposal::Commands(value.into());
        self.handle(Envelope::local(node, LocalMessage::Campaign { given_up: None }));
        self.handle(Envelope::local(node, LocalMessage::Propose { ticket: 1, proposal }));
    }

    /// Delivers the oldest message from a proposer to an acceptor, and then the answer.
    fn exchange(&mut self, proposer: NodeId, acceptor: NodeId) {
        for link in [(proposer, acceptor), (acceptor, proposer)] {
            let place =
                self.in_flight.iter().position(|envelope| (envelope.from, envelope.to) == link);
            let envelope = self.in_flight.remove(place.expect("a message waits on this link"));
            self.draw(&envelope);
            self.handle(envelope);
        }
    }

    /// Passes a message to its roles, and performs their effects.
    fn handle(&mut self, Envelope { from, to, message }: Envelope) {
        let mut effects = Vec::new();
        for kind in receivers(&message) {
            if let Some(role) = self.roles.get_mut(&(to, *kind)) {
                role.handle(Time(0), Input::Message(from, message.clone()), &mut effects);
            }
        }
        for effect in effects {
            match effect {
                Effect::Send(envelope) => self.send(envelope),
                // A real acceptor syncs the records first.
                Effect::Persist(persist) => {
                    for envelope in persist.then {
                        self.send(envelope);
                    }
                }
                Effect::Apply { value, .. } => {
                    self.say(&format!("{to} learns that {value} is chosen."))
                }
                _ => {}
            }
        }
    }

    fn send(&mut self, envelope: Envelope) {
        if envelope.to == envelope.from {
            self.handle(envelope);
        } else if is_of_first_slot(&envelope.message) {
            self.in_flight.push(envelope);
        }
    }

    fn draw(&mut self, Envelope { from, to, message }: &Envelope) {
        let column = |node: &NodeId| (node.0 as usize - 1) * COLUMN;
        let mut line = format!("{:COLUMN$}", "|").repeat(4) + "|";
        let left = column(from.min(to)) + 1;
        let right = column(from.max(to));
        let shaft = "-".repeat(right - left - 1);
        line.replace_range(left..right, &if from < to { shaft + ">" } else { format!("<{shaft}") });
        writeln!(self.diagram, "{line}  {message}").ok();
    }

    fn say(&mut self, text: &str) {
        writeln!(self.diagram, "\n{text}").ok();
    }
}

/// The roles also send messages for leases and for further slots. This story loses them.
fn is_of_first_slot(message: &Message) -> bool {
    match message {
        Message::Acceptor(AcceptorMessage::Prepare { .. })
        | Message::Proposer(ProposerMessage::Promise(_) | ProposerMessage::Nack { .. }) => true,
        Message::Acceptor(AcceptorMessage::Accept { slot, .. })
        | Message::Learner(LearnerMessage::Accepted { slot, .. }) => *slot == Slot::FIRST,
        _ => false,
    }
}

fn diagram() -> String {
    let [first, second, _] = ACCEPTORS;
    let mut story = Story::new();
    story.say("Phase 1: n1 wants x. Two of three acceptors promise to reject lower ballots.");
    story.propose(A, "x");
    story.exchange(A, first);
    story.exchange(A, second);

    story.say("Phase 2: only n2 receives x in time. One vote is no quorum.");
    story.exchange(A, first);

    story.say("A rival: n5 wants y, with a higher ballot. The promise of n2 reports x.");
    story.propose(B, "y");
    story.exchange(B, first);
    story.exchange(B, second);

    story.say("A nack: the late message of n1 reaches n3, which has promised a higher ballot.");
    story.exchange(A, second);

    story.say("Recovery: for all that n5 knows, x may be chosen. So it proposes x, and not y.");
    story.exchange(B, first);
    story.exchange(B, second);
    story.diagram
}

fn main() {
    print!("{}", diagram());
}

#[test]
fn the_rival_recovers_the_first_value() {
    let diagram = diagram();
    let mut rest = diagram.as_str();
    for part in ["accept 1.n1.1 #1 'x'", "[#1 1.n1.1 'x']", "nack", "accept 1.n5.1 #1 'x'"] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no {part} in:\n{diagram}")).1;
    }
    assert!(rest.ends_with("n5 learns that 'x' is chosen.\n"), "{diagram}");
}
