//! Bugs that the search must find. They change the inputs and outputs of the gate.

use paxos_core::internal::{
    DropEntry, DropGate, DropLedger, DropMessage, FoundNote, GateDecision, GateOptions, Life,
    SlotNote,
};
use paxos_core::{Configurations, NodeId, Slot};

use super::log::{Log, Logged};
use super::{DropRule, DropSearch, voters};

/// A bug to plant. The invariants are in `paxos-core/src/drops/mod.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DropBug {
    /// Invariant 1: the other deciders do not count the last one.
    OmitsDecider,
    /// Invariant 1: a new life decides the slots of the former one.
    ConfusesLives,
    /// Invariant 2: a replica that fails in its replay holds the slot.
    HoldsCompletedSlot,
    /// Invariant 2: a restart ends a hold.
    ForgetsHold,
    /// Invariant 3: a hold of another round counts.
    CountsOldHold,
    /// Invariant 3: the second verdict of a round is valid too.
    FollowsSecondVerdict,
    /// Invariant 4: a replica that is no decider runs a slot at once.
    RunsWithoutReport,
    /// Invariant 4: a decider follows a drop after a seal.
    DropsAfterSeal,
    /// A note is trusted after a power loss.
    TrustsStaleNote,
    /// The `Started` entry of an earlier run bounds a stale note.
    TrustsOldStart,
    /// No holder proposes a retry.
    NeverRetries,
    /// No replica proposes a seal.
    NeverSeals,
}

impl DropBug {
    /// All bugs.
    pub const ALL: [Self; 12] = [
        Self::OmitsDecider,
        Self::ConfusesLives,
        Self::HoldsCompletedSlot,
        Self::ForgetsHold,
        Self::CountsOldHold,
        Self::FollowsSecondVerdict,
        Self::RunsWithoutReport,
        Self::DropsAfterSeal,
        Self::TrustsStaleNote,
        Self::TrustsOldStart,
        Self::NeverRetries,
        Self::NeverSeals,
    ];

    /// The search that must find this bug.
    pub fn bounds(self) -> DropSearch {
        match self {
            Self::OmitsDecider | Self::RunsWithoutReport | Self::NeverSeals => {
                DropSearch { faults: 0, ..DropSearch::JOIN }
            }
            Self::ConfusesLives | Self::DropsAfterSeal => {
                DropSearch { faults: 0, ..DropSearch::REJOIN }
            }
            Self::TrustsOldStart => DropSearch::POWER,
            _ => DropSearch::PAIR,
        }
    }

    /// The rule that it violates.
    pub fn rule(self) -> DropRule {
        match self {
            Self::FollowsSecondVerdict | Self::DropsAfterSeal => DropRule::RunsOtherCommands,
            Self::NeverRetries | Self::NeverSeals => DropRule::WaitEnds,
            _ => DropRule::KeepsCompleted,
        }
    }
}

/// Stands between a gate and its driver. Without a bug, it changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Tampering(pub(super) Option<DropBug>);

impl Tampering {
    pub(super) fn configurations(self, me: NodeId, bounds: &DropSearch) -> Configurations {
        if self.is(DropBug::OmitsDecider) && me.0 < bounds.deciders {
            return Configurations::genesis(voters(bounds.deciders - 1));
        }
        bounds.configurations()
    }

    pub(super) fn life(self, life: Life) -> Life {
        if self.is(DropBug::ConfusesLives) { Life::FIRST } else { life }
    }

    pub(super) fn note_after_failure(self, note: SlotNote, slot: Slot, index: u32) -> SlotNote {
        if self.is(DropBug::HoldsCompletedSlot) && slot < note.completed_below {
            return SlotNote { completed_below: slot, running: Some(index), ..note };
        }
        note
    }

    pub(super) fn found_note(self, found: FoundNote) -> FoundNote {
        match found {
            FoundNote::Stale(note) if self.is(DropBug::TrustsStaleNote) => {
                FoundNote::Interrupted(note)
            }
            _ => found,
        }
    }

    pub(super) fn ledger(self, stored: &DropLedger) -> DropLedger {
        let mut ledger = stored.clone();
        if self.is(DropBug::ForgetsHold)
            && let Some(attempt) = &mut ledger.attempt
        {
            attempt.blamed = None;
        }
        ledger
    }

    pub(super) fn message(self, sent: &DropMessage, ledger: &DropLedger) -> DropMessage {
        let mut message = sent.clone();
        if self.is(DropBug::CountsOldHold)
            && let DropMessage::Waiting { hold: Some(hold), .. } = &mut message
            && let Some(attempt) = ledger.attempt
        {
            hold.round = attempt.round;
        }
        message
    }

    pub(super) fn chosen(self, value: Logged, earlier: &Log, options: GateOptions) -> Logged {
        let Logged::Entry(mut entry) = value else { return value };
        match &mut entry {
            DropEntry::Verdict { round, .. } if self.is(DropBug::FollowsSecondVerdict) => {
                let is_verdict = |entry: &DropEntry| matches!(entry, DropEntry::Verdict { .. });
                *round = earlier.entries().filter(is_verdict).count() as u32;
            }
            DropEntry::Seal { end } if self.is(DropBug::DropsAfterSeal) && options.me.0 == 1 => {
                *end = Slot::FIRST;
            }
            DropEntry::Started { incarnation, .. } if self.is(DropBug::TrustsOldStart) => {
                *incarnation = options.incarnation;
            }
            _ => {}
        }
        Logged::Entry(entry)
    }

    pub(super) fn decision(self, decision: GateDecision, gate: &DropGate) -> GateDecision {
        let awaits_report = decision == GateDecision::Wait && !gate.holds();
        if awaits_report && self.is(DropBug::RunsWithoutReport) {
            GateDecision::Run
        } else {
            decision
        }
    }

    pub(super) fn proposal(self, entry: DropEntry) -> Option<DropEntry> {
        match entry {
            DropEntry::Verdict { drops: None, .. } if self.is(DropBug::NeverRetries) => None,
            DropEntry::Seal { .. } if self.is(DropBug::NeverSeals) => None,
            _ => Some(entry),
        }
    }

    fn is(self, bug: DropBug) -> bool {
        self.0 == Some(bug)
    }
}
