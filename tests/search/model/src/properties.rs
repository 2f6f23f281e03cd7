//! The rules that must hold in every state, and the goals that must be reached in some state.
//! Without the goals, a search that explores too little would pass.
//!
//! Chosen values are computed from the disks and proposed values from the network, not from the
//! state of a role.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use paxos_core::{
    AcceptorMessage, Ballot, Envelope, Message, NodeId, Proposal, Proposer, ProposerMessage, Slot,
    Value,
};
use stateright::Property;

use super::change::Chain;
use super::compaction::properties::{
    has_fetched, has_resumed, has_trimmed, leads_behind_trim, restartable, states, survival,
};
use super::configuration::Configuration;
use super::node::{CommandState, NodeFacts};
use super::system::{State, System};
use paxos_checkers::{durability, promises};

/// A rule that must hold in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// A phase 2 quorum accepts at most one value of a slot under one ballot. Only synced records
    /// count.
    Agreement,
    /// Every value that a learner treats as chosen is chosen.
    Learned,
    /// An accepted value is a no-op, or a command that a client requested, that was not rejected,
    /// and that is in the slot that its proposer reported.
    Validity,
    /// A ballot proposes only one value for a slot.
    OneValue,
    /// Every promise and every vote is synced on the disk of its sender.
    Durability,
    /// A value is proposed only after a phase 1 quorum of the membership that governs its slot has
    /// promised the ballot.
    Promised,
    /// No proposal is a whole window or more beyond the first slot that is not chosen.
    Window,
    /// Every membership that a learner uses is valid: it is chosen, and based on the newest
    /// membership in effect.
    Memberships,
    /// The state that answers a read contains everything that was answered to clients before the
    /// read was sent.
    Reads,
    /// The state and the snapshots of a replica consist of the chosen values, without a gap, and
    /// its learner uses the membership that follows from them.
    States,
    /// A replica trims only slots that a snapshot of its own covers.
    Restartable,
    /// A chosen value remains in votes or snapshots after every loss of disks that the cluster
    /// tolerates, in addition to the wiped disk of a removed member.
    Survival,
    /// A page of a promise has the highest earlier vote of each of its slots, and no later vote.
    Reported,
}

impl Rule {
    /// All rules.
    pub const ALL: [Rule; 13] = [
        Rule::Agreement,
        Rule::Learned,
        Rule::Validity,
        Rule::OneValue,
        Rule::Durability,
        Rule::Promised,
        Rule::Window,
        Rule::Memberships,
        Rule::Reads,
        Rule::States,
        Rule::Restartable,
        Rule::Survival,
        Rule::Reported,
    ];

    /// The name of the rule in reports.
    pub fn name(self) -> &'static str {
        match self {
            Rule::Agreement => "agreement",
            Rule::Learned => "learned values are chosen",
            Rule::Validity => "validity",
            Rule::OneValue => "one value for ballot and slot",
            Rule::Durability => "synced before it is sent",
            Rule::Promised => "promised before it is proposed",
            Rule::Window => "within the window",
            Rule::Memberships => "memberships form one chain",
            Rule::Reads => "reads are linearizable",
            Rule::States => "states consist of chosen values",
            Rule::Restartable => "stored before it is trimmed",
            Rule::Survival => "chosen values survive",
            Rule::Reported => "promises hide no vote",
        }
    }

    /// Whether the rule can find errors within these bounds that the other rules do not find.
    fn applies_to(self, bounds: &Configuration) -> bool {
        match self {
            Rule::Promised | Rule::Window | Rule::Memberships => bounds.has_change(),
            Rule::States | Rule::Restartable | Rule::Survival => bounds.compaction.is_some(),
            Rule::Reads => bounds.reads,
            Rule::Reported => bounds.vote_bytes.is_some(),
            _ => true,
        }
    }

    fn holds(self, system: &System, state: &State) -> bool {
        let nodes = system.nodes.all();
        let nodes: Vec<_> = known(&nodes, state).collect();
        match self {
            Rule::Agreement => agreement(system, &nodes),
            Rule::Learned => learned(system, &nodes),
            Rule::Validity => validity(&system.configuration, &nodes),
            Rule::OneValue => one_value(system, state),
            Rule::Durability => durability(system, state, &nodes),
            Rule::Promised => promised(system, state, &nodes),
            Rule::Window => window(system, state, &chain(system, &nodes)),
            Rule::Memberships => memberships(&chain(system, &nodes), &nodes),
            Rule::Reads => nodes
                .iter()
                .filter_map(|known| known.node.read)
                .all(|read| read.ready.is_none_or(|next| next >= read.known)),
            Rule::States => states(&chain(system, &nodes), &nodes),
            Rule::Reported => reported(system, state, &nodes),
            Rule::Restartable => restartable(&nodes),
            Rule::Survival => survival(&chain(system, &nodes), &nodes),
        }
    }
}

/// A goal that must be reached in some state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A command is chosen.
    Chosen,
    /// Two ballots compete for a slot.
    Competition,
    /// A proposer proposes a command of the other proposer.
    Adopted,
    /// All learners know every slot.
    AllLearned,
    /// Rejections end a leadership.
    Rejected,
    /// A crash loses unsynced records.
    TailLost,
    /// A proposer campaigns after a restart.
    LaterRun,
    /// A promise has two pages.
    Paged,
    /// A leader fills a gap with a no-op.
    GapFilled,
    /// A command is chosen under a new membership.
    ChosenUnderNew,
    /// Two changes are chosen, and one of them is void.
    Voided,
    /// A leader does not know of a chosen change.
    Unaware,
    /// A new acceptor has promised a higher ballot than that of an old leader.
    RejectedByNew,
    /// A read is sent before a change and confirmed after it.
    ReadAcross,
    /// A replica trims its log.
    ReplicaTrims,
    /// A witness trims its log.
    WitnessTrims,
    /// A node leads although it lacks trimmed slots.
    BehindTrim,
    /// A node restarts with a trimmed log.
    RestartAfterTrim,
    /// A replica installs a fetched snapshot.
    Fetched,
    /// A replica applies a slot after a fetched snapshot.
    AppliesAfterFetch,
    /// A transfer continues from another peer.
    Resumed,
    /// A replica learns a removal from a fetched snapshot.
    ChangeFetched,
    /// The disk of a removed member is wiped.
    Wiped,
}

impl Goal {
    const ALL: [Goal; 23] = [
        Goal::Chosen,
        Goal::Competition,
        Goal::Adopted,
        Goal::AllLearned,
        Goal::Rejected,
        Goal::TailLost,
        Goal::LaterRun,
        Goal::Paged,
        Goal::GapFilled,
        Goal::ChosenUnderNew,
        Goal::Voided,
        Goal::Unaware,
        Goal::RejectedByNew,
        Goal::ReadAcross,
        Goal::ReplicaTrims,
        Goal::WitnessTrims,
        Goal::BehindTrim,
        Goal::RestartAfterTrim,
        Goal::Fetched,
        Goal::AppliesAfterFetch,
        Goal::Resumed,
        Goal::ChangeFetched,
        Goal::Wiped,
    ];

    fn name(self) -> &'static str {
        match self {
            Goal::Chosen => "a command is chosen",
            Goal::Competition => "two ballots compete",
            Goal::Adopted => "a command is adopted by the other proposer",
            Goal::AllLearned => "all learners know every slot",
            Goal::Rejected => "rejections end a leadership",
            Goal::TailLost => "a crash loses unsynced records",
            Goal::LaterRun => "a proposer campaigns after a restart",
            Goal::Paged => "a promise has two pages",
            Goal::GapFilled => "a gap is filled",
            Goal::ChosenUnderNew => "a command is chosen under a new membership",
            Goal::Voided => "two changes are chosen, and one of them is void",
            Goal::Unaware => "a leader does not know of a chosen change",
            Goal::RejectedByNew => {
                "a new acceptor has promised a higher ballot than that of an old leader"
            }
            Goal::ReadAcross => "a read is sent before a change and confirmed after it",
            Goal::ReplicaTrims => "a replica trims its log",
            Goal::WitnessTrims => "a witness trims its log",
            Goal::BehindTrim => "a node leads although it lacks trimmed slots",
            Goal::RestartAfterTrim => "a node restarts with a trimmed log",
            Goal::Fetched => "a replica installs a fetched snapshot",
            Goal::AppliesAfterFetch => "a replica applies a slot after a fetched snapshot",
            Goal::Resumed => "a transfer continues from another peer",
            Goal::ChangeFetched => "a replica learns a removal from a fetched snapshot",
            Goal::Wiped => "the disk of a removed member is wiped",
        }
    }

    /// Whether the goal can be reached within the bounds.
    fn is_within(self, bounds: &Configuration) -> bool {
        if let Some(compaction) = bounds.compaction {
            return compaction.goals.contains(&self);
        }
        match self {
            Goal::Chosen | Goal::Competition | Goal::Adopted => true,
            Goal::AllLearned => bounds.learners,
            Goal::Rejected => bounds.nacks && bounds.restarts == 0,
            Goal::TailLost => bounds.unsynced > 0 && (bounds.crashes || bounds.restarts > 0),
            Goal::LaterRun => bounds.restarts > 0,
            Goal::Paged => bounds.slots > bounds.page_values as u64 && bounds.commands > 1,
            Goal::GapFilled => bounds.slots > 1 && bounds.commands > 1 && bounds.change.is_none(),
            Goal::ChosenUnderNew | Goal::Unaware => bounds.change.is_some(),
            Goal::Voided => {
                bounds.change.is_some_and(|change| change.into.iter().all(|into| !into.is_empty()))
            }
            // In configurations with reads, each proposer has only one command.
            Goal::RejectedByNew => bounds.change.is_some_and(|change| {
                !bounds.reads && change.acceptors() > change.before.len() as u64
            }),
            Goal::ReadAcross => bounds.reads && bounds.change.is_some(),
            _ => false,
        }
    }

    fn is_reached(self, system: &System, state: &State) -> bool {
        let nodes = system.nodes.all();
        let mut nodes = known(&nodes, state);
        match self {
            Goal::Chosen => {
                let nodes: Vec<_> = nodes.collect();
                chain(system, &nodes).chosen.iter().any(|vote| vote.value != Value::Noop)
            }
            Goal::Competition => {
                any_two_proposals(system, state, |one, other| one.ballot != other.ballot)
            }
            Goal::Adopted => any_two_proposals(system, state, |one, other| {
                one.ballot.node != other.ballot.node
                    && one.value == other.value
                    && *one.value != Value::Noop
            }),
            Goal::AllLearned => {
                let slots = system.configuration.slots as usize;
                nodes.all(|known| known.node.learner.is_none() || known.learned.len() >= slots)
            }
            Goal::Rejected => {
                nodes.any(|known| known.node.campaigns > 0 && known.node.ballot().is_none())
            }
            Goal::TailLost => system.tail_lost.load(Ordering::Relaxed),
            Goal::Paged => is_sent(system, state, |envelope| {
                let Message::Proposer(ProposerMessage::Promise(page)) = &envelope.message else {
                    return false;
                };
                page.next.is_some()
            }),
            Goal::GapFilled => is_sent(system, state, |envelope| {
                proposed(&envelope.message).is_some_and(|proposed| *proposed.value == Value::Noop)
            }),
            Goal::LaterRun => {
                nodes.any(|known| known.node.ballot().is_some_and(|ballot| ballot.incarnation > 1))
            }
            Goal::ReplicaTrims => {
                nodes.any(|known| has_trimmed(known) && known.node.store.is_some())
            }
            Goal::WitnessTrims => {
                nodes.any(|known| has_trimmed(known) && known.node.store.is_none())
            }
            Goal::BehindTrim => nodes.any(|known| leads_behind_trim(system, state, known)),
            Goal::RestartAfterTrim => system.restarted_after_trim.load(Ordering::Relaxed),
            Goal::Fetched => nodes.any(|known| {
                has_fetched(known, |store, snapshot| store.next() == snapshot.manifest.end)
            }),
            Goal::AppliesAfterFetch => nodes.any(|known| {
                has_fetched(known, |store, snapshot| store.next() > snapshot.manifest.end)
            }),
            Goal::Resumed => nodes.any(|known| has_resumed(system, state, known)),
            Goal::ChangeFetched => nodes.any(|known| {
                has_fetched(known, |_, snapshot| {
                    snapshot.values.iter().any(|(_, value)| matches!(value, Value::Reconfigure(_)))
                })
            }),
            Goal::Wiped => nodes.any(|known| known.node.is_wiped),
            Goal::ChosenUnderNew
            | Goal::Voided
            | Goal::Unaware
            | Goal::RejectedByNew
            | Goal::ReadAcross => {
                let nodes: Vec<_> = nodes.collect();
                self.is_reached_by_change(system, state, &nodes)
            }
        }
    }

    /// Whether a goal is reached that requires a chosen membership change.
    fn is_reached_by_change(self, system: &System, state: &State, nodes: &[&NodeFacts]) -> bool {
        let chain = chain(system, nodes);
        let (from, newest) = chain.newest();
        match self {
            Goal::Voided => chain.has_void(),
            _ if from == Slot::FIRST => false,
            Goal::ChosenUnderNew => chain
                .chosen
                .iter()
                .any(|vote| vote.slot >= from && matches!(vote.value, Value::Commands(_))),
            Goal::Unaware => nodes.iter().any(|NodeFacts { node, .. }| {
                let leads = node.proposer.as_ref().is_some_and(Proposer::leads);
                let knows = node.learner.as_ref().map(|learner| learner.configurations().newest());
                leads && knows.is_some_and(|(known, _)| *known == Slot::FIRST)
            }),
            Goal::ReadAcross => nodes
                .iter()
                .filter_map(|known| known.node.read)
                .any(|read| read.known < from && read.ready.is_some_and(|next| next >= from)),
            _ => is_sent(system, state, |envelope| {
                let Some(proposed) = proposed(&envelope.message) else { return false };
                let is_new = !system.genesis.quorums.contains(envelope.to)
                    && newest.quorums.contains(envelope.to);
                let receiver = nodes.iter().find(|known| known.node.me == envelope.to);
                is_new && receiver.is_some_and(|known| known.durable.promised > proposed.ballot)
            }),
        }
    }
}

/// The properties of a configuration: the given rules, and the goals that it must reach.
pub(super) fn of(configuration: &Configuration, rules: &[Rule]) -> Vec<Property<System>> {
    let applies = |rule: &Rule| rules.contains(rule) && rule.applies_to(configuration);
    let rules = Rule::ALL.into_iter().zip(RULES).filter(|(rule, _)| applies(rule));
    let goals = Goal::ALL.into_iter().zip(GOALS).filter(|(goal, _)| goal.is_within(configuration));
    let always = rules.map(|(rule, holds)| Property::always(rule.name(), holds));
    always.chain(goals.map(|(goal, reached)| Property::sometimes(goal.name(), reached))).collect()
}

/// The checker accepts only function pointers, which cannot capture the rule or the goal.
type Condition = fn(&System, &State) -> bool;

macro_rules! conditions {
    ($check:ident: $($index:literal)*) => { [$($check::<$index>),*] };
}

const RULES: [Condition; Rule::ALL.len()] = conditions!(check_rule: 0 1 2 3 4 5 6 7 8 9 10 11 12);

const GOALS: [Condition; Goal::ALL.len()] =
    conditions!(check_goal: 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22);

fn check_goal<const INDEX: usize>(system: &System, state: &State) -> bool {
    first(system, RULES.len() + INDEX, || Goal::ALL[INDEX].is_reached(system, state))
}

fn check_rule<const INDEX: usize>(system: &System, state: &State) -> bool {
    let broken = first(system, INDEX, || !Rule::ALL[INDEX].holds(system, state));
    system.broken.fetch_or(broken, Ordering::Relaxed);
    !broken
}

/// Whether a condition is true for the first time. The checker keeps the last trace to a discovery,
/// but in a breadth-first search the first one is the shortest.
fn first(system: &System, bit: usize, condition: impl FnOnce() -> bool) -> bool {
    let mark = 1 << bit;
    system.found.load(Ordering::Relaxed) & mark == 0
        && condition()
        && system.found.fetch_or(mark, Ordering::Relaxed) & mark == 0
}

fn known<'a>(all: &'a [Arc<NodeFacts>], state: &'a State) -> impl Iterator<Item = &'a NodeFacts> {
    state.nodes.iter().map(|id| &*all[*id as usize])
}

/// The chosen values and the memberships according to the disks.
fn chain<'a>(system: &'a System, nodes: &[&'a NodeFacts]) -> Chain<'a> {
    Chain::of(&system.genesis, nodes)
}

fn agreement(system: &System, nodes: &[&NodeFacts]) -> bool {
    let mut known = BTreeMap::new();
    let chosen = chain(system, nodes).chosen;
    chosen.iter().all(|vote| *known.entry(vote.slot).or_insert(&vote.value) == &vote.value)
}

fn learned(system: &System, nodes: &[&NodeFacts]) -> bool {
    let chain = chain(system, nodes);
    let mut learned = nodes.iter().flat_map(|known| &known.learned);
    learned.all(|(slot, value)| chain.has_chosen(*slot, value))
}

fn validity(configuration: &Configuration, nodes: &[&NodeFacts]) -> bool {
    let mut votes = nodes.iter().flat_map(|known| &known.votes);
    votes.all(|vote| {
        vote.value == Value::Noop
            || nodes.iter().any(|NodeFacts { node, .. }| {
                let mut fates = node.commands.iter().enumerate();
                fates.any(|(ticket, state)| {
                    *state == CommandState::Proposed(vote.slot)
                        && matches_request(&vote.value, &configuration.request(node.me, ticket))
                })
            })
    })
}

/// Whether a value is the one that a client requested.
fn matches_request(value: &Value, request: &Proposal) -> bool {
    match (value, request) {
        (Value::Commands(batch), Proposal::Commands(bytes)) => batch.bytes == *bytes,
        (Value::Reconfigure(change), Proposal::Reconfigure(request)) => change == request,
        _ => false,
    }
}

fn promised(system: &System, state: &State, nodes: &[&NodeFacts]) -> bool {
    let chain = chain(system, nodes);
    let envelopes = system.envelopes.all();
    let sent = || state.messages().map(|id| &*envelopes[*id as usize]);
    let promise = |envelope: &Envelope| match &envelope.message {
        Message::Proposer(ProposerMessage::Promise(page)) => Some((page.ballot, envelope.from)),
        _ => None,
    };
    let promises: BTreeSet<(Ballot, NodeId)> = sent().filter_map(promise).collect();
    sent().filter_map(|envelope| proposed(&envelope.message)).all(|proposed| {
        let of = promises.iter().filter(|(ballot, _)| *ballot == proposed.ballot);
        // The promise of the proposer's own node does not pass the network.
        let leader = &proposed.ballot.node;
        let own =
            nodes.iter().filter(|known| system.configuration.immediate && known.node.me == *leader);
        let own = own.filter(|known| known.durable.promised >= proposed.ballot).map(|_| leader);
        chain.at(proposed.slot).quorums.is_phase1(of.map(|(_, from)| from).chain(own))
    })
}

fn window(system: &System, state: &State, chain: &Chain<'_>) -> bool {
    let end = chain.next.plus(system.genesis.alpha);
    !is_sent(system, state, |envelope| {
        proposed(&envelope.message).is_some_and(|proposed| proposed.slot >= end)
    })
}

fn memberships(chain: &Chain<'_>, nodes: &[&NodeFacts]) -> bool {
    let mut learners = nodes.iter().filter_map(|known| known.node.learner.as_ref());
    learners.all(|learner| {
        let (from, membership) = learner.configurations().newest();
        chain.links.contains(&(*from, membership))
    })
}

fn one_value(system: &System, state: &State) -> bool {
    !any_two_proposals(system, state, |one, other| {
        one.ballot == other.ballot && one.value != other.value
    })
}

fn durability(system: &System, state: &State, nodes: &[&NodeFacts]) -> bool {
    let envelopes = system.envelopes.all();
    state.messages().all(|id| {
        let envelope = &envelopes[*id as usize];
        let sender = nodes.iter().find(|known| known.node.me == envelope.from);
        sender.is_some_and(|known| durability::check(&envelope.message, &known.durable).is_ok())
    })
}

fn reported(system: &System, state: &State, nodes: &[&NodeFacts]) -> bool {
    !is_sent(system, state, |envelope| {
        let sender = nodes.iter().filter(|known| known.node.me == envelope.from);
        let votes = sender.flat_map(|known| &known.votes).map(|vote| (vote.slot, vote.ballot));
        promises::check(&envelope.message, votes).is_err()
    })
}

/// Whether a message that satisfies the condition was sent.
pub(super) fn is_sent(
    system: &System,
    state: &State,
    condition: impl Fn(&Envelope) -> bool,
) -> bool {
    let envelopes = system.envelopes.all();
    state.messages().any(|id| condition(&envelopes[*id as usize]))
}

/// A proposal in a message.
struct Proposed<'a> {
    slot: Slot,
    ballot: Ballot,
    value: &'a Value,
}

/// Whether two proposals for the same slot satisfy the condition.
fn any_two_proposals(
    system: &System,
    state: &State,
    condition: impl Fn(&Proposed<'_>, &Proposed<'_>) -> bool,
) -> bool {
    let envelopes = system.envelopes.all();
    let sent = state.messages().map(|id| &envelopes[*id as usize].message);
    let accepts: Vec<_> = sent.filter_map(proposed).collect();
    let mut pairs = accepts.iter().flat_map(|one| accepts.iter().map(move |other| (one, other)));
    pairs.any(|(one, other)| one.slot == other.slot && condition(one, other))
}

fn proposed(message: &Message) -> Option<Proposed<'_>> {
    match message {
        Message::Acceptor(AcceptorMessage::Accept { slot, ballot, value }) => {
            Some(Proposed { slot: *slot, ballot: *ballot, value })
        }
        _ => None,
    }
}
