//! Decides whether a replica may run its next slot, and without which commands.

use std::time::Duration;

use super::output::{DropOutput, SlotWait};
use super::stored::{DropLedger, FoundNote, SlotAttempt, SlotNote};
use super::verdicts::LoggedVerdicts;
use super::waiting::WaitingRound;
use crate::base::ids::{NodeId, Slot, Time};
use crate::base::life::Life;
use crate::base::version::FrameworkVersion;
use crate::cluster::membership::Configurations;
use crate::protocol::drops::{CommandPlace, DropEntry, DropMessage, SlotHold};
use crate::protocol::value::Value;

/// Snapshots and ledgers list all drops, so a cluster drops no further command after this many.
const DROPS_MAX: usize = 65_536;

/// An answer ends with the slot that has this many drops before it.
const ANSWER_DROPS_MAX: usize = 256;

/// A first hold lasts this many times `retry_after`: replicas need different times for a start.
const FIRST_HOLD_FACTOR: u32 = 3;

/// The deciders of a slot count as gone after a silence of this many times `retry_after`.
const SEAL_FACTOR: u32 = 6;

/// The pauses between retries, and between requests for `Started`, double up to this often.
const DOUBLINGS_MAX: u32 = 5;

/// The first pause between two requests for [`DropEntry::Started`].
const STARTED_PAUSE: Duration = Duration::from_secs(1);

/// A replica that is no decider reports its wait after this time.
const LONG_WAIT: Duration = Duration::from_secs(2);

/// The settings of a [`DropGate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GateOptions {
    /// The node.
    pub me: NodeId,
    /// How often it has started.
    pub incarnation: u64,
    /// Whether it agrees to drops.
    pub consents: bool,
    /// A node that has restarted during its hold may have a corrected program. It asks for a retry
    /// after this time.
    pub retry_after: Duration,
}

impl GateOptions {
    /// The defaults for one run of a node.
    pub fn new(me: NodeId, incarnation: u64) -> Self {
        GateOptions { me, incarnation, consents: true, retry_after: Duration::from_secs(10) }
    }
}

/// The answer of [`DropGate::admit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GateDecision {
    /// Ask again after each chosen value and each message.
    Wait,
    /// Run the slot without the drops of the ledger.
    Run,
    /// The same, and call [`DropGate::on_command`] around each command.
    RunWatched,
}

/// The pure state machine of one replica for drops.
///
/// Invariant: after each call, its driver syncs a [changed](Self::take_changed) ledger and then
/// writes the [note](Self::note). Only then does it use the result of the call or of the slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DropGate {
    options: GateOptions,
    note: SlotNote,
    ledger: DropLedger,
    has_changed_ledger: bool,
    verdicts: LoggedVerdicts,
    /// The slot after the last chosen value that this run has seen.
    chosen_below: Slot,
    /// The last run may have failed in the first slot that is not completed.
    is_watchful: bool,
    /// The hold is older than this run.
    has_old_hold: bool,
    waiting: Option<WaitingRound>,
    /// When this run may ask for [`DropEntry::Started`] again, and how often it has asked.
    ask_at: Time,
    asked: u32,
}

impl DropGate {
    /// A driver calls [`poll`](Self::poll) this often while the gate [needs it](Self::needs_polls).
    pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

    /// The gate of a starting node. The driver must sync the first note.
    pub fn new(options: GateOptions, found: FoundNote, mut ledger: DropLedger) -> Self {
        let mut note = match found {
            FoundNote::Closed(note) => SlotNote { running: None, ..note },
            FoundNote::Interrupted(note) => note,
            FoundNote::Stale(note) => SlotNote { doubtful_below: None, running: None, ..note },
        };
        if let Some(attempt) = ledger.attempt {
            // Otherwise the verdicts of an earlier slot could replace this attempt and its round.
            note.completed_below = note.completed_below.max(attempt.slot);
        }
        let blamed = note.running.take();
        let old_hold = ledger.attempt.filter(|attempt| attempt.blamed.is_some());
        let begins_hold = old_hold.is_none() && blamed.is_some() && options.consents;
        if let Some(SlotAttempt { slot, .. }) = old_hold {
            // The end of a hold is synced, so a hold shows all that a lost note would.
            note = SlotNote { completed_below: slot, ..SlotNote::FIRST };
        } else if begins_hold {
            let attempt = ledger.attempt_at(note.completed_below);
            ledger.attempt = Some(SlotAttempt { blamed, ..attempt });
        }
        DropGate {
            options,
            note,
            ledger,
            has_changed_ledger: begins_hold,
            verdicts: LoggedVerdicts::default(),
            chosen_below: Slot::FIRST,
            is_watchful: old_hold.is_some() || matches!(found, FoundNote::Interrupted(_)),
            has_old_hold: old_hold.is_some(),
            waiting: None,
            ask_at: Time(0),
            asked: 0,
        }
    }

    /// The present note.
    pub fn note(&self) -> SlotNote {
        self.note
    }

    /// The present ledger.
    pub fn ledger(&self) -> &DropLedger {
        &self.ledger
    }

    /// Whether the ledger has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed_ledger)
    }

    /// Some replica has completed every slot below `end`. `drops` must have all their drops that
    /// the ledger may lack. The driver calls this with each stored or fetched state.
    pub fn on_state(&mut self, end: Slot, drops: impl IntoIterator<Item = CommandPlace>) {
        for place in drops {
            self.has_changed_ledger |= self.ledger.drops.insert(place);
        }
        if end > self.note.completed_below {
            self.note.completed_below = end;
            self.waiting = None;
            let ended = self.ledger.attempt.take_if(|attempt| attempt.blamed.is_some());
            self.has_changed_ledger |= ended.is_some();
        }
    }

    /// Takes each chosen value after the state of the replica, in order, as soon as it is known.
    pub fn on_chosen(&mut self, slot: Slot, value: &Value) {
        let GateOptions { me, incarnation, .. } = self.options;
        self.chosen_below = slot.next();
        if self.verdicts.add(value) == Some(DropEntry::Started { node: me, incarnation }) {
            self.note.doubtful_below.get_or_insert(slot);
        }
    }

    /// Whether the replica may run its next slot. The other arguments are those of the replica.
    pub fn admit(
        &mut self,
        slot: Slot,
        framework: FrameworkVersion,
        configurations: &Configurations,
    ) -> GateDecision {
        if slot < self.note.completed_below || !framework.drops_commands() {
            return GateDecision::Run;
        }
        let attempt = self.follow_verdicts(slot);
        let knows_drops = self.decides(slot, configurations) || self.verdicts.is_sealed(slot);
        if attempt.blamed.is_some() || !knows_drops {
            if self.waiting.as_ref().is_none_or(|waiting| waiting.attempt != attempt) {
                let mut waiting = WaitingRound::new(attempt, configurations);
                if let Some(hold) = self.own_hold(attempt) {
                    waiting.on_hold(self.options.me, hold);
                }
                self.waiting = Some(waiting);
            }
            return GateDecision::Wait;
        }
        self.waiting = None;
        if self.is_watchful && self.may_hold(slot) {
            GateDecision::RunWatched
        } else {
            GateDecision::Run
        }
    }

    /// In a watched slot, the command with this index begins. With `None`, it has returned.
    pub fn on_command(&mut self, index: Option<u32>) {
        self.note.running = index;
    }

    /// The replica has completed a slot, and has revealed nothing of it yet.
    pub fn on_completed(&mut self, slot: Slot) {
        self.verdicts.remove_below(slot.next());
        if slot >= self.note.completed_below {
            self.note.completed_below = slot.next();
            self.note.running = None;
            self.is_watchful = false;
        }
    }

    /// Handles a message of another replica.
    pub fn on_message(&mut self, from: NodeId, message: DropMessage) -> Option<DropOutput> {
        match message {
            DropMessage::Waiting { slot, .. } if slot < self.note.completed_below => {
                return Some(DropOutput::Send(from, self.completed_from(slot)));
            }
            DropMessage::Waiting { slot, hold } => {
                if let Some(hold) = hold
                    && let Some(waiting) = &mut self.waiting
                    && waiting.attempt.slot == slot
                {
                    waiting.on_hold(from, hold);
                }
            }
            DropMessage::Completed { first, end, drops } => {
                if first <= self.note.completed_below {
                    self.on_state(end, drops);
                }
            }
        }
        None
    }

    /// Whether the gate has something to ask for. `framework` is that of the replica.
    pub fn needs_polls(&self, framework: FrameworkVersion) -> bool {
        self.waiting.is_some() || self.needs_bound(framework)
    }

    /// Repeats the questions and proposals of this replica.
    pub fn poll(
        &mut self,
        now: Time,
        framework: FrameworkVersion,
        has_leader: bool,
    ) -> Vec<DropOutput> {
        let mut out = Vec::new();
        if has_leader && self.needs_bound(framework) && self.ask_at <= now {
            self.ask_at = now.after(doubled(STARTED_PAUSE, self.asked));
            self.asked = self.asked.saturating_add(1);
            let GateOptions { me, incarnation, .. } = self.options;
            out.push(DropOutput::Propose(DropEntry::Started { node: me, incarnation }));
        }
        let Some(waiting) = &mut self.waiting else { return out };
        let waited = now.since(*waiting.since.get_or_insert(now));
        let silence = now.since(*waiting.silent_since.get_or_insert(now));
        let drops = waiting.agreed_index();
        let attempt @ SlotAttempt { slot, round, blamed } = waiting.attempt;
        let hold = self.own_hold(attempt);
        out.push(DropOutput::Broadcast(DropMessage::Waiting { slot, hold }));
        if blamed.is_some() && (drops.is_some() || waited >= self.hold_time(round)) {
            out.push(DropOutput::Propose(DropEntry::Verdict { slot, round, drops }));
        }
        if blamed.is_none() && silence >= self.options.retry_after * SEAL_FACTOR {
            out.push(DropOutput::Propose(DropEntry::Seal { end: self.chosen_below }));
        }
        out
    }

    /// Whether the replica stands before a slot that it holds.
    pub fn holds(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| waiting.attempt.blamed.is_some())
    }

    /// The wait that the node reports.
    pub fn wait(&self, now: Time) -> Option<SlotWait> {
        let waiting = self.waiting.as_ref()?;
        let is_long = waiting.since.is_some_and(|since| now.since(since) >= LONG_WAIT);
        (self.holds() || is_long).then(|| waiting.describe())
    }

    /// Every hold ends with a retry after this time: the failure may have been local, or of an
    /// earlier program.
    pub fn hold_time(&self, round: u32) -> Duration {
        if self.has_old_hold {
            self.options.retry_after
        } else {
            doubled(self.options.retry_after * FIRST_HOLD_FACTOR, round)
        }
    }

    /// The log on disk may lack a verdict that the ledger has, so the round never decreases.
    fn follow_verdicts(&mut self, slot: Slot) -> SlotAttempt {
        let round = self.verdicts.round(slot);
        if round > self.ledger.attempt_at(slot).round {
            self.ledger.attempt = Some(SlotAttempt { slot, round, blamed: None });
            self.ledger.drops.extend(self.verdicts.drops_in(slot));
            self.has_changed_ledger = true;
        }
        self.ledger.attempt_at(slot)
    }

    fn life(&self) -> Life {
        Life::of(self.options.incarnation)
    }

    fn decides(&self, slot: Slot, configurations: &Configurations) -> bool {
        let me = self.options.me;
        configurations.at(slot).members.contains_key(&me)
            && configurations.life_at(me, slot) == self.life()
    }

    fn may_hold(&self, slot: Slot) -> bool {
        self.options.consents
            && self.note.doubtful_below.is_some_and(|end| end <= slot)
            && !self.verdicts.is_sealed(slot)
            && self.ledger.drops.len() < DROPS_MAX
    }

    /// A node that has withdrawn its consent still keeps its hold: a peer may have counted it.
    fn own_hold(&self, attempt: SlotAttempt) -> Option<SlotHold> {
        let hold = SlotHold { life: self.life(), round: attempt.round, blamed: attempt.blamed? };
        self.options.consents.then_some(hold)
    }

    fn needs_bound(&self, framework: FrameworkVersion) -> bool {
        self.note.doubtful_below.is_none() && self.options.consents && framework.drops_commands()
    }

    fn completed_from(&self, first: Slot) -> DropMessage {
        let known = self.note.completed_below;
        let last = self.ledger.drops_in(first, known).nth(ANSWER_DROPS_MAX);
        let end = last.map_or(known, |last| last.slot.next());
        DropMessage::Completed { first, end, drops: self.ledger.drops_in(first, end).collect() }
    }
}

fn doubled(pause: Duration, times: u32) -> Duration {
    pause * (1 << times.min(DOUBLINGS_MAX))
}
