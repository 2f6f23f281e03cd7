//! The driver of one gate: its files, its copy of the log and its state.

use std::collections::BTreeSet;
use std::time::Duration;

use paxos_core::internal::{
    CommandPlace, DropEntry, DropGate, DropLedger, DropMessage, DropOutput, FoundNote,
    GateDecision, GateOptions, Life, SlotNote,
};
use paxos_core::{Configurations, FrameworkVersion, NodeId, Slot, Time};

use super::log::{Log, Logged};
use super::planted::Tampering;
use super::{DropGoal, DropSearch};

/// All timers of a gate expire within this time.
const LONGEST_TIMER: Duration = Duration::from_secs(3600);

/// A replica that needs more steps for the few slots of a search makes no progress.
const RECOVERY_STEPS_MAX: usize = 32;

/// The gate ignores the sender of a report, so equal reports of two replicas count as one.
const ANY_PEER: NodeId = NodeId(0);

/// What a replica has revealed. It can take effect at any later time, and repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Revealed {
    Hold(NodeId, DropMessage),
    Report(DropMessage),
    Proposal(DropEntry),
    /// Callers have seen this state, and replicas can install its snapshot.
    State(AppliedState),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct AppliedState {
    pub(super) values: Log,
    pub(super) left_out: BTreeSet<CommandPlace>,
}

/// The end of a run outside a command. The log loses all values after the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Fault {
    Shutdown,
    Crash,
    /// The note returns to this slot.
    PowerLoss(Slot),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct GatedReplica {
    options: GateOptions,
    configurations: Configurations,
    tampering: Tampering,
    gate: DropGate,
    /// The ledger on the disk.
    ledger: DropLedger,
    known: Log,
    applied: AppliedState,
    /// `None` if the value of the next slot is unknown.
    decision: Option<GateDecision>,
}

impl GatedReplica {
    pub(super) fn new(me: NodeId, life: Life, bounds: &DropSearch, tampering: Tampering) -> Self {
        let options = GateOptions::new(me, tampering.life(life).initial_incarnation() + 1);
        let mut replica = GatedReplica {
            options,
            configurations: tampering.configurations(me, bounds),
            tampering,
            gate: DropGate::new(options, FoundNote::Closed(SlotNote::FIRST), DropLedger::default()),
            ledger: DropLedger::default(),
            known: Log::default(),
            applied: AppliedState::default(),
            decision: None,
        };
        replica.learn(Logged::Commands);
        replica
    }

    pub(super) fn first_unknown(&self) -> Slot {
        self.known.end()
    }

    pub(super) fn applied_batches(&self) -> usize {
        self.applied.values.batches()
    }

    pub(super) fn may_run(&self) -> bool {
        matches!(self.decision, Some(GateDecision::Run | GateDecision::RunWatched))
    }

    pub(super) fn runs_command(&self, index: u32) -> bool {
        let slot = self.next();
        self.may_run()
            && self.known.at(slot) == Some(Logged::Commands)
            && !self.gate.ledger().drops.contains(&CommandPlace { slot, index })
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = Fault> {
        let noted = (Slot::FIRST.0..=self.gate.note().completed_below.0).map(Slot);
        [Fault::Shutdown, Fault::Crash].into_iter().chain(noted.map(Fault::PowerLoss))
    }

    pub(super) fn learn(&mut self, value: Logged) -> Option<DropGoal> {
        let has_waited = self.decision == Some(GateDecision::Wait);
        self.add_to_log(value);
        self.admit();
        let is_seal = matches!(value, Logged::Entry(DropEntry::Seal { .. }));
        (is_seal && has_waited && self.may_run()).then_some(DropGoal::Seal)
    }

    pub(super) fn receive(&mut self, revealed: &Revealed) -> Option<DropGoal> {
        let has_held = self.gate.holds();
        let goal = match revealed {
            Revealed::Hold(from, message) if *from != self.options.me => {
                self.gate.on_message(*from, self.tampering.message(message, &self.ledger));
                None
            }
            Revealed::Report(message) => {
                self.gate.on_message(ANY_PEER, message.clone());
                Some(DropGoal::ReportEndsHold)
            }
            Revealed::State(state) if state.values.end() > self.next() => {
                self.gate.on_state(state.values.end(), state.left_out.iter().copied());
                self.applied = state.clone();
                if self.known.end() < state.values.end() {
                    self.known = state.values.clone();
                }
                Some(DropGoal::StateEndsHold)
            }
            _ => return None,
        };
        self.admit();
        if has_held && !self.gate.holds() { goal } else { None }
    }

    /// Crashes between the sync of the ledger and the write of the note, if there is such a sync.
    pub(super) fn crash_during(&mut self, revealed: &Revealed) {
        let mut receiver = self.clone();
        receiver.receive(revealed);
        if receiver.ledger != self.ledger {
            self.ledger = receiver.ledger;
            self.restart_after(Fault::Crash);
        }
    }

    pub(super) fn complete(&mut self) -> Vec<DropGoal> {
        let slot = self.next();
        let drops = Vec::from_iter(self.gate.ledger().drops_in(slot, slot.next()));
        let attempt = self.ledger.attempt.filter(|attempt| attempt.slot == slot);
        let has_retried = attempt.is_some_and(|attempt| attempt.round as usize > drops.len());
        let has_drops = !drops.is_empty();
        self.applied.values.0.extend(self.known.at(slot));
        self.applied.left_out.extend(drops);
        self.gate.on_completed(slot);
        self.admit();
        let goals = [
            (DropGoal::Drop, has_drops),
            (DropGoal::TwoDrops, self.applied.left_out.len() == 2),
            (DropGoal::OutsiderDrops, has_drops && !self.decides(slot)),
            (DropGoal::Retry, has_retried && !has_drops),
            (DropGoal::DropAfterRetry, has_retried && has_drops),
        ];
        goals.into_iter().filter_map(|(goal, is_reached)| is_reached.then_some(goal)).collect()
    }

    pub(super) fn fail_in(&mut self, index: u32) -> Option<DropGoal> {
        if self.decision == Some(GateDecision::RunWatched) {
            self.gate.on_command(Some(index));
        }
        let note = self.tampering.note_after_failure(self.gate.note(), self.next(), index);
        self.start(FoundNote::Interrupted(note));
        let is_bounded = note.doubtful_below > Some(Slot::FIRST);
        let holds = self.ledger.attempt.is_some_and(|attempt| attempt.blamed.is_some());
        (is_bounded && holds).then_some(DropGoal::HoldAfterPowerLoss)
    }

    /// Only a power loss raises the incarnation, so that failures in commands need no limit. The
    /// gate then accepts more `Started` entries than in production.
    pub(super) fn restart_after(&mut self, fault: Fault) -> Option<DropGoal> {
        let note = self.gate.note();
        self.known = Log::first();
        self.start(match fault {
            Fault::Shutdown => FoundNote::Closed(note),
            Fault::Crash => FoundNote::Interrupted(note),
            Fault::PowerLoss(completed_below) => {
                FoundNote::Stale(SlotNote { completed_below, ..note })
            }
        });
        let is_power_loss = matches!(fault, Fault::PowerLoss(_));
        (is_power_loss && self.gate.holds()).then_some(DropGoal::HoldOutlivesPowerLoss)
    }

    /// All that the replica can reveal in its present state, after any time and any question.
    pub(super) fn revealed(&self) -> Vec<Revealed> {
        let mut gate = self.gate.clone();
        let mut outputs = Vec::new();
        for now in [Time(0), Time(0).after(LONGEST_TIMER)] {
            outputs.extend(gate.poll(now, FrameworkVersion::LATEST, true));
        }
        for slot in (Slot::FIRST.0..=gate.note().completed_below.0).map(Slot) {
            outputs.extend(gate.on_message(ANY_PEER, DropMessage::Waiting { slot, hold: None }));
        }
        let mut revealed = vec![Revealed::State(self.applied.clone())];
        revealed.extend(outputs.into_iter().filter_map(|output| match output {
            DropOutput::Broadcast(DropMessage::Waiting { hold: None, .. }) => None,
            DropOutput::Broadcast(hold) => Some(Revealed::Hold(self.options.me, hold)),
            DropOutput::Send(_, report) => Some(Revealed::Report(report)),
            DropOutput::Propose(entry) => self.tampering.proposal(entry).map(Revealed::Proposal),
            DropOutput::Status(_) => None,
        }));
        revealed
    }

    /// Whether the replica completes `log` if it fails no more. It leads, and has no peer left.
    pub(super) fn recovers_alone(mut self, log: &Log) -> bool {
        while let Some(value) = log.at(self.first_unknown()) {
            self.learn(value);
        }
        for _ in 0..RECOVERY_STEPS_MAX {
            if self.next() >= log.end() {
                return true;
            }
            if self.may_run() {
                self.complete();
                continue;
            }
            for revealed in self.revealed() {
                if let Revealed::Proposal(entry) = revealed {
                    self.learn(Logged::Entry(entry));
                }
            }
        }
        false
    }

    fn next(&self) -> Slot {
        self.applied.values.end()
    }

    fn decides(&self, slot: Slot) -> bool {
        let GateOptions { me, incarnation, .. } = self.options;
        self.configurations.at(slot).members.contains_key(&me)
            && self.configurations.life_at(me, slot) == Life::of(incarnation)
    }

    fn start(&mut self, found: FoundNote) {
        self.options.incarnation += u64::from(matches!(found, FoundNote::Stale(_)));
        let ledger = self.tampering.ledger(&self.ledger);
        self.gate = DropGate::new(self.options, self.tampering.found_note(found), ledger);
        self.applied = AppliedState::default();
        for value in std::mem::take(&mut self.known).0 {
            self.add_to_log(value);
        }
        self.admit();
    }

    fn add_to_log(&mut self, value: Logged) {
        let seen = self.tampering.chosen(value, &self.known, self.options);
        self.gate.on_chosen(self.known.end(), &seen.value());
        self.known.0.push(value);
    }

    fn admit(&mut self) {
        let slot = self.next();
        self.decision = (slot < self.known.end()).then(|| {
            let decision = self.gate.admit(slot, FrameworkVersion::LATEST, &self.configurations);
            self.tampering.decision(decision, &self.gate)
        });
        if self.gate.take_changed() {
            self.ledger = self.gate.ledger().clone();
        }
    }
}
