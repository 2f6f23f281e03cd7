//! The proposer: campaigns with a ballot and, as leader, proposes a value for each slot (Lamport,
//! *Paxos Made Simple*, 2001, phases 1a and 2a, and section 3 for many slots).
//!
//! A campaign sends `Prepare` to the acceptors. Once a phase 1 quorum has promised the ballot, this
//! node leads. If the promises report a value for a slot, the leader proposes that value again,
//! because it may already be chosen. In the free slots after these it proposes new commands. Phase
//! 1 runs once per leadership; after that, a command needs only phase 2.
//!
//! A leader steps down if it does not learn in time the slots that an acceptor has trimmed: that
//! acceptor may have lost its disk, and the leader cannot continue without the slots.

pub(crate) mod leader_state;
mod reads;
mod timed_batches;
mod timers;
mod transfer;
mod waiting;

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::cluster::formation::is_forming;
use crate::cluster::membership::Configurations;
use crate::cluster::status::Status;
use crate::protocol::effect::{Effect, Input, Refusal, Role};
use crate::protocol::local::{LocalMessage, ReadLevel, Resignation};
use crate::protocol::message::{AcceptorMessage, Promise, ProposerMessage};
use crate::protocol::routing::{Envelope, Message};
use crate::protocol::value::Value;
use crate::roles::invariants::{assert_invariant, check_invariant};
use crate::roles::proposer::leader_state::{InFlight, LeaderState};
use crate::roles::proposer::timers::ProposerTimers;
use crate::roles::proposer::waiting::WaitingProposal;

/// Limits and timeouts of a proposer. On slow links, `Measurements` raise `retransmit` and
/// `quorum_timeout`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProposerOptions {
    /// How long the proposer waits for answers before it sends `Prepare` or `Accept` again. For an
    /// `Accept`, the interval doubles with each repetition, up to 8 times this value. Default:
    /// 100 ms.
    pub retransmit: Duration,
    /// How often a leader asks the acceptors to confirm it. Default: 50 ms.
    pub confirm_every: Duration,
    /// A leader resigns if no quorum has confirmed it for this long. A campaign is given up after
    /// the same time, which doubles with each failed campaign, up to 64 times this value: promises
    /// wait for disks, and a slow disk must not prevent every election. The successor in a transfer
    /// has at least 8 times this value. Default: 300 ms.
    pub quorum_timeout: Duration,
    /// The maximum number of slots in flight. `alpha` of the membership limits them as well.
    /// Default: 64.
    pub in_flight_max: usize,
    /// The minimum interval between two batches without commands. The leader proposes such a batch
    /// if a timer of the state machine is due and no commands arrive. Default: 50 ms.
    pub empty_batch_interval: Duration,
    /// The maximum number of batches that wait for a slot. Commands that have waited for 1 s are
    /// refused. Default: 64.
    pub queue_max: usize,
    /// The maximum number of reads that wait for confirmation. Default: 4096.
    pub reads_max: usize,
}

impl Default for ProposerOptions {
    fn default() -> Self {
        ProposerOptions {
            retransmit: Duration::from_millis(100),
            confirm_every: Duration::from_millis(50),
            quorum_timeout: Duration::from_millis(300),
            empty_batch_interval: Duration::from_millis(50),
            in_flight_max: 64,
            queue_max: 64,
            reads_max: 4096,
        }
    }
}

/// A proposer. Only proposers create ballots. The election role decides when a campaign starts.
/// There is one exception: if some acceptors have promised a higher ballot, a proposer can campaign
/// again by itself (`campaign_again`).
///
/// Invariant: it proposes a value for a slot only if the slot is within the window and not below
/// any trim point, and if a phase 1 quorum of the slot's membership has promised the ballot and
/// reported the slot. Checked by `proposal-in-window`, `flights-are-open` and
/// `flights-are-reported`.
///
/// Invariant: for one slot and one ballot, it proposes only one value. Checked by
/// `one-value-per-slot`.
///
/// Invariant: each campaign has a higher round than all earlier ones of this run. Checked by
/// `ballot-is-new` and `round-covers-ballot`.
///
/// Invariant: proposals and reads wait only during a campaign or a leadership. Nothing else would
/// answer them. Checked by `waiting-needs-ballot`.
///
/// Invariant: its promises and its lease come from the lives that are members in slot `next`. It
/// proposes nothing for a slot in which other lives are members. Checked by
/// `flights-before-new-lives` and the checker `agreement`.
///
/// Invariant: after [`Input::AnnouncesDates`], new commands get a slot only after an
/// announcement under the same ballot. If the proposer refuses an announcement, commands need
/// another one. Checked by the test
/// `commands_that_have_waited_for_a_campaign_do_not_precede_its_date` and the test
/// `after_a_failed_transfer_commands_wait_for_a_date_that_it_has_refused`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proposer {
    me: NodeId,
    incarnation: u64,
    options: ProposerOptions,
    configurations: Configurations,
    /// The highest round of any ballot seen.
    round: u64,
    /// The first slot not known to be chosen.
    next: Slot,
    /// Replicated time: the highest stamp of a chosen batch.
    clock: Time,
    /// The current campaign or leadership; `None` if this node neither campaigns nor leads.
    leadership: Option<LeaderState>,
    /// Failed campaigns in a row.
    failures: u32,
    queue: VecDeque<WaitingProposal>,
    reads: VecDeque<WaitingRead>,
    /// Enough replicas have a synced snapshot of every slot below this one.
    safe: Slot,
    due: NextTimer,
    #[serde(default)]
    timers: ProposerTimers,
    /// The length of the leases to ask for; `None`: that of the membership.
    lease: Option<Duration>,
    /// See [`Proposer::with_early_batches`].
    #[serde(default)]
    has_early_batches: bool,
    /// See [`Input::AnnouncesDates`].
    #[serde(default)]
    announces_dates: bool,
    /// A page of a promise is requested only if at most this many bytes of reported values
    /// before it are not chosen yet.
    #[serde(default)]
    reported_bytes_max: Option<usize>,
    /// A further slot is proposed only while the slots in flight need at most this many bytes in
    /// the log queue of an acceptor.
    #[serde(default)]
    in_flight_bytes_max: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct WaitingRead {
    ticket: u64,
    next: Slot,
    level: ReadLevel,
}

/// The next timer of the local state machine, in replicated time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct NextTimer {
    /// The first slot that the state machine has not applied.
    next: Slot,
    /// The earliest time that was reported for `next`.
    at: Option<Time>,
    /// The latest one.
    #[serde(default)]
    latest: Option<Time>,
}

impl NextTimer {
    fn is_some(&self) -> bool {
        self.at.is_some()
    }
}

impl Proposer {
    /// The proposer of node `me`, which has started `incarnation` times.
    pub fn new(
        me: NodeId,
        incarnation: u64,
        options: ProposerOptions,
        genesis: Configurations,
    ) -> Self {
        Proposer {
            me,
            incarnation,
            options,
            configurations: genesis,
            round: 0,
            next: Slot::FIRST,
            clock: Time(0),
            leadership: None,
            failures: 0,
            queue: VecDeque::new(),
            reads: VecDeque::new(),
            safe: Slot(0),
            due: NextTimer::default(),
            timers: ProposerTimers::default(),
            lease: None,
            has_early_batches: false,
            announces_dates: false,
            reported_bytes_max: None,
            in_flight_bytes_max: None,
        }
    }

    /// The ballot of the current campaign or leadership.
    #[doc(hidden)]
    pub fn ballot(&self) -> Option<Ballot> {
        self.leadership.as_ref().map(|leadership| leadership.ballot)
    }

    /// Whether this node leads: a phase 1 quorum has promised its ballot.
    pub fn leads(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.elected)
    }

    pub(crate) fn with_reported_bytes_max(self, reported_bytes_max: Option<usize>) -> Self {
        Proposer { reported_bytes_max, ..self }
    }

    pub(crate) fn with_in_flight_bytes_max(self, bytes: usize) -> Self {
        Proposer { in_flight_bytes_max: Some(bytes), ..self }
    }

    fn send(&self, to: NodeId, message: AcceptorMessage) -> Effect {
        Effect::Send(Envelope { from: self.me, to, message: Message::Acceptor(message) })
    }

    fn local(&self, message: LocalMessage) -> Effect {
        Effect::local(self.me, message)
    }

    /// Starts a campaign with a ballot that is higher than any ballot seen so far.
    fn campaign(&mut self, now: Time, given_up: Option<Ballot>, out: &mut Vec<Effect>) {
        // In a leadership transfer, the successor may not have seen the ballot that it follows.
        let known = self.round;
        let previous = given_up.filter(|ballot| ballot.is_within_reach_of(known));
        let previous = previous.map_or(0, |ballot| ballot.round);
        self.round = self.round.max(previous);
        if self.round >= Ballot::ROUND_MAX {
            return;
        }
        self.round += 1;
        let ballot = Ballot { round: self.round, node: self.me, incarnation: self.incarnation };
        // A message can only raise the round, and at `ROUND_MAX` no campaign begins.
        assert_invariant("ballot-is-new", ballot.round > known);
        self.leadership = Some(LeaderState::new(ballot, given_up, self.next, now));
        self.prepare(now, out);
    }

    /// Sends `Prepare` to the acceptors of every membership that governs `next` or a later slot.
    /// Each acceptor is asked for its next page, unless it has already reported its whole log.
    fn prepare(&mut self, now: Time, out: &mut Vec<Effect>) {
        let retransmit = self.retransmit();
        let Some(leadership) = &mut self.leadership else { return };
        leadership.prepare_at = now.after(retransmit);
        let governing = self.configurations.from(self.next);
        let acceptors: std::collections::BTreeSet<_> =
            governing.flat_map(|membership| membership.quorums.acceptors()).collect();
        for acceptor in acceptors {
            self.ask_page(acceptor, out);
        }
    }

    /// Asks an acceptor for its next page. Pages far ahead of the log are requested later, because
    /// storing them would need unbounded memory.
    fn ask_page(&self, acceptor: NodeId, out: &mut Vec<Effect>) {
        let Some(leadership) = &self.leadership else { return };
        let limit = self.next.plus(2 * self.configurations.alpha());
        if let Some(first) = leadership.next_page(acceptor).filter(|first| *first < limit)
            && self.reported_bytes_max.is_none_or(|max| leadership.reported_bytes(first) <= max)
        {
            let ballot = leadership.ballot;
            let given_up = leadership.given_up;
            out.push(self.send(acceptor, AcceptorMessage::Prepare { ballot, first, given_up }));
        }
    }

    fn on_promise(&mut self, now: Time, from: NodeId, page: Promise, out: &mut Vec<Effect>) {
        let ballot = self.configurations.life_at(from, self.next).unmark(page.ballot);
        let Some(leadership) =
            self.leadership.as_mut().filter(|leadership| leadership.ballot == ballot)
        else {
            return;
        };
        let wanted = leadership.next_page(from);
        leadership.add_page(from, page);
        if leadership.trimmed > self.next {
            leadership.behind_since.get_or_insert(now);
        }
        if leadership.next_page(from).is_some() && leadership.next_page(from) != wanted {
            self.ask_page(from, out);
        }
        self.become_leader(now, out);
        self.propose_ready(now, out);
    }

    fn become_leader(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(leadership) = self.leadership.as_mut().filter(|leadership| !leadership.elected)
        else {
            return;
        };
        if !leadership.is_promised(&self.configurations.at(self.next).quorums) {
            return;
        }
        leadership.elected = true;
        self.failures = 0;
        leadership.clock = (self.clock, now);
        leadership.rounds.confirmed = now;
        leadership.rounds.due = now;
        let ballot = leadership.ballot;
        out.push(self.local(LocalMessage::Elected { ballot }));
    }

    /// Proposes values for as many slots as possible, in order.
    fn propose_ready(&mut self, now: Time, out: &mut Vec<Effect>) {
        let retransmit = self.retransmit();
        let Some(leadership) = &mut self.leadership else { return };
        let new_lives = self.configurations.lives_after(self.next).map(|(_, from)| from);
        let end = new_lives.fold(self.next.plus(self.configurations.alpha()), Slot::min);
        let window = self.next..end;
        let mut slot = leadership.next_to_propose.max(self.next).max(leadership.trimmed);
        let mut accepts = Vec::new();
        while window.contains(&slot)
            && leadership.in_flight.len() < self.options.in_flight_max
            && self.in_flight_bytes_max.is_none_or(|max| leadership.in_flight_bytes() <= max)
        {
            let quorums = &self.configurations.at(slot).quorums;
            if !leadership.has_reported(slot, quorums) {
                break;
            }
            let value = if let Some(value) = leadership.required_value(slot) {
                value
            } else if !leadership.has_reported_all(quorums) {
                break;
            } else if let Some(waiting) = self.queue.pop_front() {
                let ticket = waiting.ticket;
                let lacks_date = self.announces_dates && !leadership.has_date;
                // A cluster that forms has no date, but each rejoin needs a slot for its probe. A
                // batch would call the hooks of the service without a date, so it gets a no-op.
                let is_early_probe = lacks_date
                    && waiting.is_empty_batch()
                    && is_forming(self.configurations.at(slot));
                if waiting.has_commands()
                    && !is_early_probe
                    && (lacks_date || waiting.has_waited_too_long(now))
                {
                    out.push(Effect::Refuse { ticket, refusal: Refusal::Busy });
                    continue;
                }
                if !leadership.has_date && waiting.is_announcement() {
                    leadership.has_date = true;
                    leadership.must_report_clock = true;
                }
                out.push(Effect::Proposed { ticket, slot });
                if is_early_probe {
                    Value::Noop
                } else {
                    waiting.into_value(now, leadership.stamp(now), leadership.ballot)
                }
            } else if leadership.first_proposed.is_none() || slot < self.configurations.newest().0 {
                // The first slot of a leadership is filled immediately. So are the slots before a
                // membership change takes effect: otherwise the change would wait for commands.
                Value::Noop
            } else if let Some(value) = leadership.empty_batch(now) {
                value
            } else {
                break;
            };
            if let Value::Commands(batch) = &value
                && self.due.is_some()
                && batch.by == leadership.ballot
            {
                leadership.stamped = Some((slot, batch.stamp));
                leadership.empty_wanted = false;
            }
            leadership.first_proposed.get_or_insert(slot);
            if leadership.in_flight.is_empty() {
                leadership.accept_at = now.after(retransmit);
            }
            // Whatever the promises say, `slot` begins at or above these bounds and above all
            // slots in flight, and the loop ends with the window.
            let is_open = slot >= self.next && slot >= leadership.trimmed;
            let is_near = slot < self.next.plus(self.configurations.alpha());
            assert_invariant("proposal-in-window", is_open && is_near);
            let flight = InFlight { value: value.clone(), sent: now, attempts: 0 };
            let replaced = leadership.in_flight.insert(slot, flight);
            assert_invariant("one-value-per-slot", replaced.is_none());
            accepts.push((leadership.ballot, slot, value));
            slot = slot.next();
        }
        leadership.next_to_propose = slot;
        for (ballot, slot, value) in accepts {
            self.accept(ballot, slot, &value, out);
        }
    }

    /// Sends one proposal to the acceptors of its slot. This node always gets a copy, because its
    /// learner counts the votes and needs the value.
    fn accept(&self, ballot: Ballot, slot: Slot, value: &Value, out: &mut Vec<Effect>) {
        let quorums = &self.configurations.at(slot).quorums;
        let me = (!quorums.contains(self.me)).then_some(self.me);
        for node in quorums.acceptors().chain(me) {
            let value = value.clone();
            out.push(self.send(node, AcceptorMessage::Accept { ballot, slot, value }));
        }
    }

    /// Sends every `Accept` again that has waited too long.
    fn repeat_accepts(&mut self, now: Time, out: &mut Vec<Effect>) {
        let retransmit = self.retransmit();
        let Some(leadership) = &mut self.leadership else { return };
        leadership.accept_at = now.after(retransmit);
        let mut late = Vec::new();
        for (slot, flight) in &mut leadership.in_flight {
            if flight.sent.after(retransmit * (1 << flight.attempts.min(3))) <= now {
                flight.sent = now;
                flight.attempts += 1;
                late.push((leadership.ballot, *slot, flight.value.clone()));
            }
        }
        for (ballot, slot, value) in late {
            self.accept(ballot, slot, &value, out);
        }
    }

    fn on_nack(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        promised: Ballot,
        out: &mut Vec<Effect>,
    ) {
        if !promised.is_within_reach_of(self.round) {
            return;
        }
        self.round = self.round.max(promised.round);
        let Some(leadership) =
            self.leadership.as_mut().filter(|leadership| leadership.ballot == ballot)
        else {
            return;
        };
        leadership.refused_by.insert(from, promised);
        leadership.refused_since.get_or_insert(now);
        let quorums = &self.configurations.at(self.next).quorums;
        leadership.on_answer(from, quorums);
        let remaining: Vec<_> =
            quorums.acceptors().filter(|node| !leadership.refused_by.contains_key(node)).collect();
        let lost_phase1 = !leadership.elected && !quorums.is_phase1(&remaining);
        if lost_phase1 || !quorums.is_phase2(&remaining) {
            self.resign(Resignation::Outvoted(promised), out);
        }
    }

    /// Campaigns again with a higher ballot if some acceptors have promised a ballot above the
    /// current one, but the others still form a quorum. Otherwise these acceptors would reject
    /// every proposal of this node. The proposer waits for the time `quorum_timeout` after the
    /// first `Nack`, because a deposed leader receives its `Nack`s one by one. If it campaigned
    /// after the first one, it would depose the new leader. It waits again if too few acceptors
    /// for an election have answered in that time.
    fn campaign_again(&mut self, now: Time, out: &mut Vec<Effect>) {
        let due = self.leadership.as_ref().and_then(|leadership| self.refusal_deadline(leadership));
        let Some(leadership) = &mut self.leadership else { return };
        let Some(promised) = leadership.refused_by.values().max() else { return };
        if due.is_none_or(|due| now < due) {
            return;
        }
        if leadership.is_irreplaceable(&self.configurations.at(self.next).quorums) {
            leadership.refused_since = Some(now);
            leadership.answered.clear();
        } else {
            let reason = Resignation::Outvoted(*promised);
            let reads: Vec<_> = leadership.rounds.reads().collect();
            let ballot = leadership.ballot;
            let next = self.next;
            let level = ReadLevel::Linearizable;
            self.reads.extend(reads.into_iter().map(|ticket| WaitingRead { ticket, next, level }));
            out.push(self.local(LocalMessage::Resigned { ballot, reason }));
            self.campaign(now, None, out);
        }
    }

    fn resign(&mut self, reason: Resignation, out: &mut Vec<Effect>) {
        let Some(leadership) = self.leadership.take() else { return };
        self.failures += u32::from(!leadership.elected);
        let queued = self.queue.drain(..).map(|waiting| waiting.ticket);
        let reads = self.reads.drain(..).map(|read| read.ticket);
        for ticket in queued.chain(reads).chain(leadership.rounds.reads()) {
            out.push(Effect::Refuse { ticket, refusal: Refusal::NotLeader });
        }
        out.push(self.local(LocalMessage::Resigned { ballot: leadership.ballot, reason }));
    }

    fn propose(&mut self, now: Time, waiting: WaitingProposal, out: &mut Vec<Effect>) {
        let refusal = match &self.leadership {
            None => Some(Refusal::NotLeader),
            Some(leadership) if now < leadership.paused_until => Some(Refusal::NotLeader),
            Some(_) if self.queue.len() >= self.options.queue_max => Some(Refusal::Busy),
            Some(_) => None,
        };
        match refusal {
            Some(refusal) => self.refuse(&waiting, refusal, out),
            None => {
                self.queue.push_back(waiting);
                self.propose_ready(now, out);
            }
        }
    }

    /// If the proposal is an announcement, commands are refused until another one has a slot.
    fn refuse(&mut self, waiting: &WaitingProposal, refusal: Refusal, out: &mut Vec<Effect>) {
        if let Some(leadership) = &mut self.leadership
            && waiting.is_announcement()
        {
            leadership.has_date = false;
        }
        out.push(Effect::Refuse { ticket: waiting.ticket, refusal });
    }

    fn on_advanced(
        &mut self,
        now: Time,
        next: Slot,
        configurations: Configurations,
        clock: Time,
        out: &mut Vec<Effect>,
    ) {
        if next <= self.next {
            return;
        }
        let before = std::mem::replace(&mut self.next, next);
        self.clock = self.clock.max(clock);
        let mut changed = self.configurations != configurations;
        self.configurations = configurations;
        let Some(leadership) = &mut self.leadership else { return };
        leadership.remove_below(next);
        for (node, _) in self.configurations.lives_after(before).filter(|(_, from)| *from <= next) {
            leadership.forget_former_life(now, node);
            changed = true;
        }
        if leadership.trimmed <= next {
            leadership.behind_since = None;
        }
        if clock > leadership.stamp(now) {
            leadership.clock = (clock, now);
            leadership.must_report_clock |= leadership.has_date;
        }
        if !leadership.ready && leadership.first_proposed.is_some_and(|opened| opened < next) {
            leadership.ready = true;
            let ballot = leadership.ballot;
            out.push(self.local(LocalMessage::Ready { ballot }));
        }
        if changed {
            self.prepare(now, out);
        }
        self.become_leader(now, out);
        self.propose_ready(now, out);
        self.serve_reads(now, out);
        self.report_all_chosen(now, out);
    }

    /// When the current campaign is given up.
    fn campaign_deadline(&self, leadership: &LeaderState) -> Time {
        let least = if leadership.given_up.is_some() { SUCCESSOR_DOUBLINGS } else { 0 };
        let timeout = self.quorum_timeout() * (1 << self.failures.clamp(least, 6));
        leadership.started.after(timeout).after(self.promise_time())
    }

    /// When a `Nack` makes this node campaign again. The rival of a candidate first gets the time
    /// for the syncs of its promises.
    fn refusal_deadline(&self, leadership: &LeaderState) -> Option<Time> {
        let syncs = if leadership.elected { Duration::ZERO } else { self.promise_time() };
        Some(leadership.refused_since?.after(self.quorum_timeout()).after(syncs))
    }

    /// Performs everything that is due.
    fn on_time(&mut self, now: Time, out: &mut Vec<Effect>) {
        let quorum_timeout = self.quorum_timeout();
        let Some(leadership) = &self.leadership else { return };
        // A process that did not run for a while has sent no `Confirm`. It asks again before it
        // resigns.
        let unconfirmed = leadership.elected
            && leadership.rounds.confirmed.after(quorum_timeout) <= now
            && leadership.rounds.open_count() >= OPEN_ROUNDS_MIN;
        let unelected = !leadership.elected && self.campaign_deadline(leadership) <= now;
        if unconfirmed || unelected {
            let since =
                if leadership.elected { leadership.rounds.confirmed } else { leadership.started };
            return self.resign(Resignation::NoQuorum(now.since(since)), out);
        }
        let prepare_at = leadership.prepare_at;
        let accept_at = leadership.accept_at;
        let elected = leadership.elected;
        let in_flight = !leadership.in_flight.is_empty();
        let due = leadership.rounds.next_due();
        if self.schedule_timed_batch(now) {
            self.propose_ready(now, out);
        }
        if prepare_at <= now {
            self.prepare(now, out);
        }
        if in_flight && accept_at <= now {
            self.repeat_accepts(now, out);
        }
        if elected && due <= now {
            self.confirm(now, out);
        }
        self.campaign_again(now, out);
        self.give_up_on_missing_slots(now, out);
    }

    /// Resigns if this node has been missing trimmed slots for too long. Another node that has
    /// these slots can then lead. If the acceptor that trimmed them has failed, the next campaign
    /// of this node can also succeed: the other acceptors may form a phase 1 quorum and report the
    /// values.
    fn give_up_on_missing_slots(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(leadership) = &self.leadership else { return };
        if self.missing_slots_deadline(leadership).is_some_and(|end| end <= now) {
            self.resign(Resignation::MissingSlots(leadership.trimmed), out);
        }
    }

    fn missing_slots_deadline(&self, leadership: &LeaderState) -> Option<Time> {
        leadership
            .behind_since
            .map(|since| since.after(self.quorum_timeout() * MISSING_SLOTS_TIMEOUTS))
    }
}

/// The campaign of a successor lasts as long as one after this many failures. The old leader has
/// just heard a phase 1 quorum, so missing promises probably wait for a sync.
const SUCCESSOR_DOUBLINGS: u32 = 3;

/// A leader that misses trimmed slots resigns after this many times `quorum_timeout`.
const MISSING_SLOTS_TIMEOUTS: u32 = 4;

/// A leader resigns with [`Resignation::NoQuorum`] only if at least this many `Confirm` rounds are
/// open.
const OPEN_ROUNDS_MIN: usize = 3;

impl Role for Proposer {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Message(from, Message::Proposer(message)) => match message {
                ProposerMessage::Promise(page) => self.on_promise(now, from, page, out),
                ProposerMessage::Nack { ballot, promised } => {
                    self.on_nack(now, from, ballot, promised, out);
                }
                ProposerMessage::Confirmed { ballot, round, granted } => {
                    self.on_confirmed(now, from, ballot, round, granted, out);
                }
            },
            Input::Message(_, Message::Local(message)) => match message {
                LocalMessage::Propose { ticket, proposal } => {
                    self.propose(now, WaitingProposal { ticket, proposal, since: Some(now) }, out);
                }
                LocalMessage::ConfirmRead { ticket, next, level } => {
                    self.on_read(now, WaitingRead { ticket, next, level }, out);
                }
                LocalMessage::Advanced { next, configurations, clock } => {
                    self.on_advanced(now, next, configurations, clock, out);
                }
                LocalMessage::ServiceDeadline { next, at } => self.on_service_deadline(next, at),
                LocalMessage::ServiceBacklog { next } => self.on_service_backlog(now, next),
                LocalMessage::TrimAllowed { below } => self.safe = self.safe.max(below),
                LocalMessage::BallotPromised { ballot } => {
                    self.round = self.round.max(ballot.round)
                }
                LocalMessage::Campaign { given_up } if self.leadership.is_none() => {
                    self.campaign(now, given_up, out);
                }
                LocalMessage::Resign { ballot } if self.ballot() == Some(ballot) => {
                    self.resign(Resignation::Requested, out);
                }
                LocalMessage::ClockStopped => {
                    if let Some(leadership) = &mut self.leadership {
                        leadership.rounds.drop_lease(now);
                    }
                }
                LocalMessage::PauseProposals { ballot, until } => {
                    self.pause_proposals(now, ballot, until, out)
                }
                LocalMessage::TransferTo { ballot, to } => self.transfer_to(now, ballot, to, out),
                _ => {}
            },
            Input::Timeout => self.on_time(now, out),
            Input::Measured(measured) => self.on_measured(&measured),
            Input::WriteTime(write_time) => self.timers.write_time = write_time,
            Input::Beat => self.on_beat(now, out),
            Input::AnnouncesDates => self.announces_dates = true,
            Input::Lease(length) => {
                let initial = self.configurations.at(self.next).lease;
                self.lease = (length != initial).then_some(length);
                // Without leases, nothing reports a stopped clock.
                if let Some(leadership) = &mut self.leadership
                    && length.is_zero()
                {
                    leadership.rounds.drop_lease(now);
                }
            }
            _ => {}
        }
        if let Some(leadership) = &mut self.leadership
            && std::mem::take(&mut leadership.must_report_clock)
        {
            let (stamp, at) = leadership.clock;
            out.push(Effect::Stamps { stamp, at });
        }
    }

    fn next_deadline(&self) -> Option<Time> {
        let leadership = self.leadership.as_ref()?;
        let mut deadline = leadership.prepare_at;
        if !leadership.in_flight.is_empty() {
            deadline = deadline.min(leadership.accept_at);
        }
        deadline = deadline.min(if leadership.elected {
            leadership.rounds.next_due()
        } else {
            self.campaign_deadline(leadership)
        });
        if let Some(due) = self.refusal_deadline(leadership) {
            deadline = deadline.min(due);
        }
        if let Some(end) = self.missing_slots_deadline(leadership) {
            deadline = deadline.min(end);
        }
        if let Some(due) = self.timed_batch_at(leadership) {
            deadline = deadline.min(due);
        }
        Some(deadline)
    }

    fn describe(&self, status: &mut Status) {
        status.in_flight =
            self.leadership.as_ref().map_or(0, |leadership| leadership.in_flight.len() as u64);
    }

    fn check_invariants(&self, _: Time) -> Result<(), &'static str> {
        let Some(leadership) = &self.leadership else {
            let is_idle = self.queue.is_empty() && self.reads.is_empty();
            return check_invariant("waiting-needs-ballot", is_idle);
        };
        check_invariant("round-covers-ballot", leadership.ballot.round <= self.round)?;
        let first = leadership.in_flight.first_key_value();
        let last = leadership.in_flight.last_key_value();
        let (Some((&first, _)), Some((&last, _))) = (first, last) else { return Ok(()) };
        check_invariant("flights-are-open", first >= self.next)?;
        let quorums = &self.configurations.at(last).quorums;
        check_invariant("flights-are-reported", leadership.has_reported(last, quorums))?;
        let mut new_lives = self.configurations.lives_after(self.next);
        check_invariant("flights-before-new-lives", new_lives.all(|(_, from)| last < from))
    }
}
