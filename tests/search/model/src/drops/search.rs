//! The states, steps and rules of the search. Replicas, logs and messages are numbers, and each
//! step of a replica is computed once.

use std::collections::BTreeSet;
use std::time::Instant;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use stateright::{Checker, Model, Property};

use super::log::{Log, Logged};
use super::planted::{DropBug, Tampering};
use super::replica::{Fault, GatedReplica, Revealed};
use super::{DropGoal, DropRule, DropSearch};
use crate::interner::Interner;
use crate::message_set::MessageSet;
use crate::verdict::{Verdict, Violation};

const ALL_RULES: &str = "all rules hold";

const REPLICAS_MAX: usize = 4;

impl DropSearch {
    /// Searches all histories within the bounds, or up to the first violation.
    pub fn search(self, bug: Option<DropBug>) -> Verdict {
        let began = Instant::now();
        let search = Search {
            bounds: self,
            tampering: Tampering(bug),
            replicas: Interner::new(),
            logs: Interner::new(),
            revealed: Interner::new(),
            outcomes: Mutex::default(),
            recoveries: Mutex::default(),
            reached: Mutex::default(),
        };
        let checker = search.checker().spawn_bfs().join();
        let search = checker.model();
        let violation = checker.discovery(ALL_RULES).map(|path| {
            let rule = search.violated(path.last_state()).map_or(ALL_RULES, DropRule::name);
            let trace = path.into_actions().into_iter().map(|step| search.describe(step));
            Violation { rule, trace: trace.collect() }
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
    bounds: DropSearch,
    tampering: Tampering,
    replicas: Interner<GatedReplica>,
    logs: Interner<Log>,
    revealed: Interner<Revealed>,
    /// The next state of a replica, and all that it reveals then.
    outcomes: Mutex<FxHashMap<(u32, Event), (u32, MessageSet)>>,
    /// Whether a replica completes a log alone.
    recoveries: Mutex<FxHashMap<(u32, u32), bool>>,
    reached: Mutex<BTreeSet<DropGoal>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    faults: u8,
    log: u32,
    /// `None` if the replica does not exist, or can take no further step.
    replicas: [Option<u32>; REPLICAS_MAX],
    revealed: MessageSet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Choose(Logged),
    /// At the replica with this index.
    At(usize, Event),
    /// This replica receives all holds. Only its proposals remain, since it can count again.
    CountHolds(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    Learn(Logged),
    Receive(u32),
    Complete,
    FailIn(u32),
    Restart(Fault),
    CrashDuring(u32),
}

impl Search {
    fn intern(&self, replica: GatedReplica) -> (u32, MessageSet) {
        let numbers = replica.revealed().into_iter().map(|revealed| self.revealed.id(revealed));
        (self.replicas.id(replica), numbers.collect())
    }

    fn outcome(&self, replica: u32, event: Event) -> (u32, MessageSet) {
        let compute = || self.compute(replica, event);
        *self.outcomes.lock().entry((replica, event)).or_insert_with(compute)
    }

    fn compute(&self, replica: u32, event: Event) -> (u32, MessageSet) {
        let mut replica = GatedReplica::clone(&self.replicas.at(replica));
        let mut reached = self.reached.lock();
        match event {
            Event::Learn(value) => reached.extend(replica.learn(value)),
            Event::Receive(number) => reached.extend(replica.receive(&self.revealed.at(number))),
            Event::Complete => reached.extend(replica.complete()),
            Event::FailIn(index) => reached.extend(replica.fail_in(index)),
            Event::Restart(fault) => reached.extend(replica.restart_after(fault)),
            Event::CrashDuring(number) => replica.crash_during(&self.revealed.at(number)),
        }
        self.intern(replica)
    }

    fn select(&self, set: MessageSet, keeps: fn(&Revealed) -> bool) -> MessageSet {
        let revealed = self.revealed.all();
        set.numbers().filter(|number| keeps(&revealed[*number as usize])).collect()
    }

    /// Removes all that can have no further effect within the bounds, so that states merge.
    fn reduce(&self, state: &mut State) {
        if self.logs.all()[state.log as usize].entries().count() == self.bounds.entries {
            state.revealed = self.select(state.revealed, |revealed| {
                !matches!(revealed, Revealed::Hold(..) | Revealed::Proposal(_))
            });
        }
        if state.faults == self.bounds.faults {
            let replicas = self.replicas.all();
            for replica in &mut state.replicas {
                replica.take_if(|number| {
                    replicas[*number as usize].applied_batches() == self.bounds.batches
                });
            }
        }
    }

    fn violated(&self, state: &State) -> Option<DropRule> {
        let log = self.logs.at(state.log);
        let revealed = self.revealed.all();
        for number in state.revealed.numbers() {
            let Revealed::State(applied) = &*revealed[number as usize] else { continue };
            let drops = log.drops_below(applied.values.end());
            if !drops.is_subset(&applied.left_out) {
                return Some(DropRule::KeepsCompleted);
            }
            if drops != applied.left_out {
                return Some(DropRule::RunsOtherCommands);
            }
        }
        let mut recoveries = self.recoveries.lock();
        let all_recover = state.replicas.iter().flatten().all(|&replica| {
            let recover = || GatedReplica::clone(&self.replicas.at(replica)).recovers_alone(&log);
            *recoveries.entry((replica, state.log)).or_insert_with(recover)
        });
        (!all_recover).then_some(DropRule::WaitEnds)
    }

    fn describe(&self, step: Step) -> String {
        let (index, action) = match step {
            Step::Choose(value) => return format!("{value:?} is chosen"),
            Step::At(index, event) => (index, self.describe_event(event)),
            Step::CountHolds(index) => (index, "receives all holds".to_owned()),
        };
        let (node, life) = self.bounds.replicas().nth(index).expect("the replica exists");
        format!("{node} ({life}) {action}")
    }

    fn describe_event(&self, event: Event) -> String {
        match event {
            Event::Learn(value) => format!("learns {value:?}"),
            Event::Receive(number) => format!("receives {:?}", self.revealed.at(number)),
            Event::Complete => "completes its next slot".to_owned(),
            Event::FailIn(index) => format!("fails in command {index}, and restarts"),
            Event::Restart(fault) => format!("restarts after {fault:?}"),
            Event::CrashDuring(number) => {
                format!("crashes while it stores {:?}", self.revealed.at(number))
            }
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State { log: self.logs.id(Log::first()), ..State::default() };
        for (index, (node, life)) in self.bounds.replicas().enumerate() {
            let (replica, revealed) =
                self.intern(GatedReplica::new(node, life, &self.bounds, self.tampering));
            state.replicas[index] = Some(replica);
            state.revealed |= revealed;
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let bounds = &self.bounds;
        let log = self.logs.at(state.log);
        let allows_entry = log.entries().count() < bounds.entries;
        let allows_fault = state.faults < bounds.faults;
        steps.extend((log.batches() < bounds.batches).then_some(Step::Choose(Logged::Commands)));
        let revealed = self.revealed.all();
        let mut messages = Vec::new();
        for number in state.revealed.numbers() {
            match *revealed[number as usize] {
                Revealed::Proposal(entry) => {
                    steps.extend(allows_entry.then_some(Step::Choose(Logged::Entry(entry))));
                }
                Revealed::Report(_) | Revealed::State(_) => messages.push(number),
                Revealed::Hold(..) => {}
            }
        }
        let mut events = Vec::new();
        for (index, replica) in state.replicas.iter().enumerate() {
            let Some(replica) = replica else { continue };
            let replica = self.replicas.at(*replica);
            if replica.applied_batches() < bounds.batches {
                steps.extend(allows_entry.then_some(Step::CountHolds(index)));
                let commands = (0..bounds.commands).filter(|index| replica.runs_command(*index));
                events.extend(commands.map(Event::FailIn));
                events.extend(replica.may_run().then_some(Event::Complete));
                events.extend(log.at(replica.first_unknown()).map(Event::Learn));
                for &number in &messages {
                    events.push(Event::Receive(number));
                    events.extend(allows_fault.then_some(Event::CrashDuring(number)));
                }
            }
            if allows_fault {
                events.extend(replica.faults().map(Event::Restart));
            }
            steps.extend(events.drain(..).map(|event| Step::At(index, event)));
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = *last;
        match step {
            Step::Choose(value) => state.log = self.logs.changed(last.log, |log| log.0.push(value)),
            Step::At(index, event) => {
                let before = last.replicas[index]?;
                let (after, revealed) = self.outcome(before, event);
                if after == before {
                    return None;
                }
                state.replicas[index] = Some(after);
                state.revealed |= revealed;
                state.faults +=
                    u8::from(matches!(event, Event::Restart(_) | Event::CrashDuring(_)));
            }
            Step::CountHolds(index) => {
                let mut replica = last.replicas[index]?;
                let holds =
                    self.select(last.revealed, |revealed| matches!(revealed, Revealed::Hold(..)));
                for hold in holds.numbers() {
                    let (after, revealed) = self.outcome(replica, Event::Receive(hold));
                    replica = after;
                    state.revealed |= revealed;
                }
            }
        }
        self.reduce(&mut state);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(ALL_RULES, |search: &Self, state| search.violated(state).is_none())]
    }
}
