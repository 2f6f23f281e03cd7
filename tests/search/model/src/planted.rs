//! The planted bugs. Each one has the configuration in which it is found and the rule that it
//! violates.

use std::sync::Arc;

use paxos_core::internal::{Batch, Promise, Record, Refusal};
use paxos_core::{
    AcceptorMessage, Effect, Input, LearnerMessage, Message, NodeId, Persist, ProposerMessage,
    RoleKind, Slot, Value,
};
use serde_json::json;

use super::bug::Bug;
use super::compaction::planted::{
    AddsLocal, FillsWithLaterValues, ForgetsTrim, KeepsMemberships, RestoresEarly, SettlesAlone,
};
use super::configuration::Configuration;
use super::eviction::EvictionBug;
use super::node::Node;
use super::planted_changes::{
    AnyBase, CountsByFirstMembership, CountsOpenSlots, PromisedOnce, ReadsUseTheirOwnRound,
    TakesEffectAtOnce,
};
use super::properties::Rule;
use super::verdict::{Verdict, check};
use paxos_checkers::role_state::edit;

/// A planted bug.
pub struct BugSearch {
    /// The description of the bug.
    pub name: &'static str,
    /// The configuration to search.
    pub configuration: Configuration,
    /// The rule that it violates.
    pub rule: Rule,
    bug: Arc<dyn Bug>,
}

const TINY: Configuration = Configuration::FLEXIBLE;

const CRASHES: Configuration = Configuration { crashes: true, unsynced: 1, ..Configuration::PAIR };

impl BugSearch {
    /// All planted bugs.
    pub fn every() -> Vec<BugSearch> {
        let mut searches = Vec::new();
        let mut add = |name, configurations: &[Configuration], rule, bug: Arc<dyn Bug>| {
            for &configuration in configurations {
                searches.push(BugSearch { name, configuration, rule, bug: Arc::clone(&bug) });
            }
        };
        let synced = Configuration { unsynced: 0, ..CRASHES };
        let tail = Configuration { unsynced: 2, ..CRASHES };
        let pages = Configuration { slots: 2, commands: 2, ..TINY };
        let learners = Configuration { learners: true, ..Configuration::SMALL };
        let runs = Configuration { restarts: 1, campaigns: 2, ..Configuration::PAIR };
        add(
            "an answer is sent before its sync",
            &[CRASHES],
            Rule::Agreement,
            Arc::new(AnswersBeforeSync(|_| true)),
        );
        add(
            "a repeated answer is sent before the sync that it depends on",
            &[tail],
            Rule::Durability,
            Arc::new(AnswersBeforeSync(|records| records.is_empty())),
        );
        add("an acceptor forgets its promise", &[TINY], Rule::Agreement, Arc::new(ForgetsPromise));
        add(
            "an acceptor restarts without its promise",
            &[synced],
            Rule::Agreement,
            Arc::new(SkipsRecords(|record| matches!(record, Record::Promised(_)))),
        );
        add(
            "an acceptor restarts without its accepted values",
            &[synced],
            Rule::Agreement,
            Arc::new(SkipsRecords(|record| matches!(record, Record::Accepted { .. }))),
        );
        add(
            "a proposer ignores reported values",
            &[TINY],
            Rule::Agreement,
            Arc::new(EditsPromises(|page| page.accepted.clear())),
        );
        add(
            "the first page of a promise is treated as the whole promise",
            &[pages],
            Rule::Agreement,
            Arc::new(EditsPromises(|page| page.next = None)),
        );
        add(
            "a phase 1 quorum is one acceptor short",
            &[TINY],
            Rule::Agreement,
            Arc::new(CountsTwice(RoleKind::Proposer)),
        );
        add(
            "a phase 2 quorum is one acceptor short",
            &[learners],
            Rule::Learned,
            Arc::new(CountsTwice(RoleKind::Learner)),
        );
        add(
            "two runs of a node use the same ballot",
            &[runs],
            Rule::Agreement,
            Arc::new(RepeatsIncarnation),
        );
        add(
            "acceptors receive different values",
            &[Configuration::SMALL],
            Rule::OneValue,
            Arc::new(SendsDifferentValues),
        );
        add(
            "a command is rejected and still proposed",
            &[TINY],
            Rule::Validity,
            Arc::new(RejectsAndProposes),
        );

        for rule in [Rule::Agreement, Rule::Promised] {
            let name = "phase 1 asks only the acceptors that govern the first open slot";
            add(name, &[Configuration::REPLACED], rule, Arc::new(PromisedOnce));
        }
        add(
            "the window counts open slots only",
            &[Configuration { commands: 3, ..Configuration::AHEAD }],
            Rule::Window,
            Arc::new(CountsOpenSlots),
        );
        add(
            "the votes for all slots are counted by the first membership",
            &[Configuration::JOINED],
            Rule::Learned,
            Arc::new(CountsByFirstMembership),
        );
        add(
            "a membership change takes effect as soon as it is known",
            &[Configuration::AHEAD],
            Rule::Learned,
            Arc::new(TakesEffectAtOnce),
        );
        add(
            "a membership change is valid whatever membership it is based on",
            &[Configuration::RIVALS],
            Rule::Memberships,
            Arc::new(AnyBase),
        );
        add(
            "a read waits only for the slots of its own confirmation round",
            &[Configuration::READS],
            Rule::Reads,
            Arc::new(ReadsUseTheirOwnRound),
        );

        add(
            "a proposer ignores the trim point of a promise",
            &[Configuration::TRIMMED, Configuration::BEHIND, Configuration::RECOVERED],
            Rule::Agreement,
            Arc::new(EditsPromises(|page| page.trimmed = Slot(0))),
        );
        add(
            "an acceptor restarts without its trim point",
            &[Configuration::RECOVERED],
            Rule::Agreement,
            Arc::new(ForgetsTrim),
        );
        add(
            "a replica trims applied slots before its snapshot is stored",
            &[Configuration::TORN],
            Rule::Restartable,
            Arc::new(AddsLocal::TRIMS_APPLIED),
        );
        add(
            "a witness trims as soon as the leader has a snapshot",
            &[Configuration::WITNESS, Configuration::WITNESSES],
            Rule::Survival,
            Arc::new(AddsLocal::ONE_SNAPSHOT_IS_ENOUGH),
        );
        add(
            "a learner continues after the first chunk of a snapshot",
            &[Configuration::INTERRUPTED, Configuration::REORDERED],
            Rule::States,
            Arc::new(RestoresEarly),
        );
        add(
            "a learner sends later values in place of trimmed ones",
            &[Configuration::SUPERSEDED],
            Rule::States,
            Arc::new(FillsWithLaterValues),
        );
        add(
            "a learner ignores the memberships in a fetched snapshot",
            &[Configuration::REMOVED],
            Rule::States,
            Arc::new(KeepsMemberships),
        );
        add(
            "a removal completes as soon as one node has a snapshot",
            &[Configuration::REMOVED, Configuration::SHRUNK],
            Rule::Survival,
            Arc::new(SettlesAlone),
        );

        add(
            "a promise omits evicted votes",
            &[Configuration::EVICTED],
            Rule::Agreement,
            Arc::new(EvictionBug::PromisesFromMemory),
        );
        add(
            "evicted votes are read before the promise is synced",
            &[Configuration::EVICTED],
            Rule::Durability,
            Arc::new(EvictionBug::ReadsBeforeSync),
        );
        add(
            "a read takes the first vote of a slot",
            &[Configuration::EVICTED_ROUNDS],
            Rule::Reported,
            Arc::new(EvictionBug::TakesFirstVote),
        );
        add(
            "a read continues after a trim of its slots",
            &[Configuration::EVICTED_TRIMS],
            Rule::Agreement,
            Arc::new(EvictionBug::IgnoresTrim),
        );
        searches
    }

    /// Searches until the bug is found.
    pub fn search(&self) -> Verdict {
        check(self.configuration, Arc::clone(&self.bug), &[self.rule], 1)
    }
}

/// An acceptor with matching records sends the dependent messages before it writes them.
struct AnswersBeforeSync(fn(&[Record]) -> bool);

impl Bug for AnswersBeforeSync {
    fn effects(&self, _kind: RoleKind, _: &Node, effects: Vec<Effect>) -> Vec<Effect> {
        let split = |effect| match effect {
            Effect::Persist(Persist { records, then }) if self.0(&records) => {
                let written = Effect::Persist(Persist { records, then: Vec::new() });
                then.into_iter().map(Effect::Send).chain([written]).collect()
            }
            other => vec![other],
        };
        effects.into_iter().flat_map(split).collect()
    }
}

/// An acceptor writes its promise to disk but does not remember it.
struct ForgetsPromise;

impl Bug for ForgetsPromise {
    fn handled(&self, kind: RoleKind, before: &Node, after: &mut Node) {
        let (Some(was), Some(is)) = (&before.acceptor, &mut after.acceptor) else { return };
        if kind == RoleKind::Acceptor {
            edit(is, |state| state["promised"] = json!(was.promised()));
        }
    }
}

/// A node skips matching records when it starts.
struct SkipsRecords(fn(&Record) -> bool);

impl Bug for SkipsRecords {
    fn restarts(&self, incarnation: u64, mut records: Vec<Record>) -> (u64, Vec<Record>) {
        records.retain(|record| !self.0(record));
        (incarnation, records)
    }
}

/// A proposer receives modified promises.
struct EditsPromises(fn(&mut Promise));

impl Bug for EditsPromises {
    fn inputs(&self, _kind: RoleKind, mut input: Input) -> Vec<Input> {
        if let Input::Message(_, Message::Proposer(ProposerMessage::Promise(page))) = &mut input {
            self.0(page);
        }
        vec![input]
    }
}

/// The answer of one acceptor counts as the answers of two, so quorums need not intersect.
struct CountsTwice(RoleKind);

impl Bug for CountsTwice {
    fn inputs(&self, kind: RoleKind, input: Input) -> Vec<Input> {
        match &input {
            Input::Message(from, message) if kind == self.0 && is_answer(message) => {
                let again = Input::Message(NodeId(from.0 % 3 + 1), message.clone());
                vec![input, again]
            }
            _ => vec![input],
        }
    }
}

fn is_answer(message: &Message) -> bool {
    matches!(
        message,
        Message::Proposer(ProposerMessage::Promise(_))
            | Message::Learner(LearnerMessage::Accepted { .. })
    )
}

/// A node uses the same incarnation after every restart.
struct RepeatsIncarnation;

impl Bug for RepeatsIncarnation {
    fn restarts(&self, _incarnation: u64, records: Vec<Record>) -> (u64, Vec<Record>) {
        (1, records)
    }
}

/// A proposer sends a different command to each acceptor.
struct SendsDifferentValues;

impl Bug for SendsDifferentValues {
    fn effects(&self, _kind: RoleKind, _: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        for effect in &mut effects {
            if let Effect::Send(envelope) = effect
                && let Message::Acceptor(AcceptorMessage::Accept { value, .. }) =
                    &mut envelope.message
                && let Value::Commands(Batch { bytes, .. }) = value
            {
                *bytes = envelope.to.to_string().into();
            }
        }
        effects
    }
}

/// A proposer rejects every command but still proposes it.
struct RejectsAndProposes;

impl Bug for RejectsAndProposes {
    fn effects(&self, _kind: RoleKind, _: &Node, effects: Vec<Effect>) -> Vec<Effect> {
        let reject = |effect| match effect {
            Effect::Proposed { ticket, .. } => {
                Effect::Refuse { ticket, refusal: Refusal::NotLeader }
            }
            other => other,
        };
        effects.into_iter().map(reject).collect()
    }
}
