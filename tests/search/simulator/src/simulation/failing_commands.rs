//! Commands at which programs fail, their callers, and the operator that deploys the programs.
//!
//! Programs have rising numbers, and a starting node gets the newest one.
//!
//! In batches of up to three, commands fail always, on some nodes, until the next program, or only
//! in later programs. A failure ends the process, sometimes with a power loss. New programs often
//! arrive just after the first replica has passed such a command.
//!
//! After the faults, the operator corrects the program only if no drop is promised:
//!
//! - the slot is completed, sealed, or precedes framework version 4;
//! - a decider lacks its disk or its consent, or a fault has cost it its note.
//!
//! When the cluster is at rest, one last command fails everywhere, and lost notes are no excuse.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use derive_more::AddAssign;
use paxos_checkers::draws::separate_random;
use paxos_core::internal::{DropEntry, Outcome};
use paxos_core::{FrameworkVersion, NodeId, Random, Slot, Value};
use serde::{Deserialize, Serialize};

use super::client::{Client, ClientOperation, PendingOperation};
use super::events::Event;
use super::failing_hooks::HookDefects;
use super::faults::StopKind;
use super::plan::{FaultKind, FaultRate, Plan};
use super::services::Service;
use super::world::World;
use crate::checkers::drops::{Drops, is_dropped};

const FAULT_PERIOD: Duration = Duration::from_secs(8);

/// Other commands add less than this.
const FIRST_FAILING_AMOUNT: u64 = 100;

/// The operator deploys a correction within this time.
const CORRECTION_TIME: Duration = Duration::from_millis(1500);

/// The part of a plan that concerns failing commands.
#[derive(Clone, Copy, Debug)]
pub struct FailingCommands {
    /// During the fault period, one in this many commands is replaced by a batch that can fail.
    pub one_in: u64,
    /// Failures and deployments that also cut the power of their node, per 1,000.
    pub power_losses: u64,
    /// Whether gates miss most messages during the fault period. That causes retries and seals.
    pub has_full_mailboxes: bool,
    /// The option of the gates. It is short, so that retries and seals compete with drops.
    pub retry_after: Duration,
    /// The node that agrees to no drop.
    pub without_consent: Option<NodeId>,
}

/// What failing commands have caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, AddAssign)]
pub struct DropCounts {
    /// Processes that have ended in a command.
    pub failures: u64,
    /// Those among them in a slot that a replica had completed.
    pub late_failures: u64,
    /// Valid verdicts that drop a command.
    pub drops: u64,
    /// Valid verdicts that let the replicas try again.
    pub retries: u64,
    /// Chosen seals.
    pub seals: u64,
    /// Corrected programs that the cluster has needed.
    pub corrections: u64,
    /// Runs with a drop in a membership with witnesses.
    pub runs_with_witnesses: u64,
    /// Reads of waiting values that a replica has evicted.
    pub pages_from_disk: u64,
    /// Fetched states that a waiting replica has restored, although its learner had passed them.
    pub passed_states: u64,
    /// Waits before a failing hook that have ended with a further failure.
    pub hook_waits: u64,
}

/// The failing commands of a run.
#[derive(Debug)]
pub(super) struct Defects {
    /// A random stream of their own.
    pub(super) random: Random,
    /// The newest program.
    pub(super) program: u64,
    pub(super) checker: Drops,
    pub(super) hooks: HookDefects,
    by_command: BTreeMap<u64, Defect>,
    will_correct: bool,
    /// The next command is the last one, and fails on all replicas.
    wants_last: bool,
    /// The dropped command that each client sends again.
    repeats: BTreeMap<usize, u64>,
}

/// Where one command fails.
#[derive(Debug)]
struct Defect {
    programs: Range<u64>,
    spared: BTreeSet<NodeId>,
}

impl Plan {
    /// Whether a node agrees to drops.
    pub(super) fn consents(&self, node: NodeId) -> bool {
        self.failing_commands.is_none_or(|failing| failing.without_consent != Some(node))
    }

    /// Shortens the run, and adds commands at which programs fail.
    pub fn with_failing_commands(mut self) -> Self {
        let mut random = Random::new(self.adaptation.seed.rotate_left(8));
        let node = NodeId(1 + random.below(self.membership.members.len() as u64));
        self.failing_commands = Some(FailingCommands {
            one_in: 2 + random.below(4),
            power_losses: [0, 0, 50, 300][random.below(4) as usize],
            has_full_mailboxes: separate_random(&random).below(4) == 0,
            retry_after: Duration::from_millis(30 << random.below(5)),
            without_consent: (random.below(10) == 0).then_some(node),
        });
        // Excluded: quiet hours and late faults with failing commands. They need an idle cluster.
        self.faults.remove(&FaultKind::QuietHours);
        // A replica that is lost for good prevents all further drops, so few runs lose one.
        if !self.rejoins && random.below(4) > 0 {
            for damage in [FaultKind::BitFlip, FaultKind::MisdirectedWrite, FaultKind::DiskLost] {
                self.faults.remove(&damage);
            }
        }
        for rate in self.faults.values_mut() {
            rate.interval = FAULT_PERIOD / (2 + random.below(2)) as u32;
        }
        if self.roles_change || random.below(4) == 0 {
            self.roles_change = true;
            self.faults.insert(FaultKind::MembershipChange, FaultRate::of_millis(500, 0));
        }
        if !self.mixed_frameworks {
            self.framework = FrameworkVersion::LATEST;
        }
        self.settings.snapshots.every_bytes = 64 << random.below(7);
        // Snapshots contain the drops, and the replies to the keys of their batches.
        self.settings.snapshot_sync.chunk_bytes *= 4;
        self.settings.snapshot_sync.bytes_per_second *= 4;
        let think_time = Duration::from_millis(600);
        Plan { clients: 3, operations: 12, think_time, fault_period: FAULT_PERIOD, ..self }
    }
}

impl Defects {
    pub(super) fn new(plan: &Plan) -> Self {
        Defects {
            random: Random::new(plan.adaptation.seed.rotate_left(24)),
            program: 0,
            checker: Drops::default(),
            hooks: HookDefects::default(),
            by_command: BTreeMap::new(),
            will_correct: false,
            wants_last: false,
            repeats: BTreeMap::new(),
        }
    }

    /// Whether this program fails at a command on this node.
    pub(super) fn fails(&self, command: u64, node: NodeId, program: u64) -> bool {
        let defect = self.by_command.get(&command);
        defect.is_some_and(|defect| {
            defect.programs.contains(&program) && !defect.spared.contains(&node)
        })
    }

    /// Whether any program fails at a command.
    pub(super) fn contains(&self, command: u64) -> bool {
        self.by_command.contains_key(&command)
    }

    pub(super) fn awaits_correction(&self) -> bool {
        self.will_correct
    }

    /// A new command that fails on some nodes, only in later programs, only until the next
    /// program, or always.
    fn draw_command(&mut self, nodes: &[NodeId]) -> u64 {
        let mut defect = Defect { programs: 0..u64::MAX, spared: BTreeSet::new() };
        match self.random.below(6) {
            _ if self.wants_last => {}
            0 => {
                defect.spared.extend(nodes.iter().filter(|_| self.random.below(4) == 0));
                defect.spared.extend(self.random.pick(nodes));
            }
            1 => defect.programs.start = self.program + 1,
            2 => defect.programs.end = self.program + 1,
            _ => {}
        }
        let command = FIRST_FAILING_AMOUNT + self.by_command.len() as u64;
        self.by_command.insert(command, defect);
        command
    }

    /// No program after the newest one fails at the command. Returns whether the newest one does.
    fn correct(&mut self, command: u64) -> bool {
        let Some(defect) = self.by_command.get_mut(&command) else { return false };
        defect.programs.end = defect.programs.end.min(self.program + 1);
        defect.programs.contains(&self.program)
    }
}

impl World<'_> {
    /// May replace the new command of a client by a batch of up to three, some of which can fail.
    pub(super) fn draw_failing_batch(&mut self, id: usize) {
        let Some(plan) = self.plan.failing_commands else { return };
        let defects = &mut self.defects;
        let Client { pending, further_commands, .. } = &mut self.clients[id];
        let Some(PendingOperation { operation: ClientOperation::Add(first), .. }) = pending else {
            return;
        };
        let is_due = self.healed.is_none() && defects.random.below(plan.one_in) == 0;
        if let Some(command) = defects.repeats.remove(&id) {
            *first = command;
        } else if is_due || defects.wants_last {
            let mut batch = vec![*first; 1 + defects.random.below(3) as usize];
            for _ in 0..1 + u64::from(defects.random.below(4) == 0) {
                let index = defects.random.below(batch.len() as u64) as usize;
                batch[index] = defects.draw_command(&self.replica_nodes);
            }
            defects.wants_last = false;
            *first = batch.remove(0);
            *further_commands = batch;
        }
    }

    /// Answers a batch with several commands, or with a dropped one.
    pub(super) fn answer_batch(&mut self, id: usize, outcomes: &[Outcome]) -> Result<(), String> {
        let Some(commands) = self.clients[id].additions() else { return Ok(()) };
        let mut sums = Vec::new();
        for (command, outcome) in commands.into_iter().zip(outcomes) {
            if is_dropped(outcome) {
                self.on_dropped(id, command);
            } else if let Outcome::Replied(reply) = outcome
                && let Ok(sum) = postcard::from_bytes(reply)
            {
                sums.push((command, sum));
            } else {
                return Err(format!("answers: client {id} was answered {outcome:?}"));
            }
        }
        self.clients[id].finish_additions(self.now, &sums);
        self.schedule_next_operation(id);
        Ok(())
    }

    /// A node has learned a value.
    pub(super) fn check_verdict(&mut self, at: Slot, value: &Value) -> Result<(), String> {
        let Some(entry) = self.defects.checker.chosen(at, value)? else { return Ok(()) };
        self.trace(NodeId(0), || format!("{at} has {entry:?}"));
        match entry {
            DropEntry::Verdict { slot, drops: Some(_), .. } => {
                let membership = self.agreement.memberships().at(slot);
                if let Some(node) = membership.replicas().find(|node| !self.plan.consents(*node)) {
                    return Err(format!("drops: {at} drops without the consent of {node}"));
                }
                self.counts.drops.drops += 1;
                if membership.replicas().count() < membership.members.len() {
                    self.counts.drops.runs_with_witnesses = 1;
                }
            }
            DropEntry::Verdict { drops: None, .. } => self.counts.drops.retries += 1,
            DropEntry::Seal { .. } => self.counts.drops.seals += 1,
            DropEntry::Started { .. } => {}
        }
        Ok(())
    }

    /// The process of a node ends within a command.
    ///
    /// Invariant: after the fault period, the operator acts only if no drop is promised. So a drop
    /// that fails to occur violates `progress`.
    pub(super) fn fail_in_command(&mut self, node: NodeId, slot: Slot, command: u64) {
        self.trace(node, || format!("-- fails at the command {command} in {slot}"));
        self.counts.drops.failures += 1;
        self.counts.drops.late_failures += u64::from(self.defects.checker.is_completed(slot));
        let is_corrected = !self.is_drop_promised(node, slot)
            && self.defects.correct(command)
            && self.await_correction();
        if !is_corrected && self.healed.is_none() && self.defects.random.below(20) == 0 {
            self.schedule(Duration::ZERO, Event::Deploy);
        }
        let stop_kind = self.or_power_failure(StopKind::Kill);
        self.stop(node, stop_kind);
    }

    /// The operator will deploy the next program. Returns false if that was known.
    pub(super) fn await_correction(&mut self) -> bool {
        if std::mem::replace(&mut self.defects.will_correct, true) {
            return false;
        }
        self.counts.drops.corrections += 1;
        let delay = self.defects.random.duration_below(CORRECTION_TIME);
        self.schedule(delay, Event::Deploy);
        true
    }

    /// The first replica has got past a command that can fail. If the nodes restart now, only its
    /// note prevents a drop.
    pub(super) fn on_defect_passed(&mut self) {
        if self.healed.is_none() && self.defects.random.below(2) == 0 {
            self.schedule(Duration::ZERO, Event::Deploy);
        }
    }

    /// The operator provides the next program, and restarts most nodes.
    pub(super) fn deploy(&mut self) {
        self.defects.program += 1;
        self.defects.will_correct = false;
        let program = self.defects.program;
        self.trace(NodeId(0), || format!("-- program {program} is deployed"));
        for node in self.running.keys().copied().collect::<Vec<_>>() {
            let stop_kind = match self.defects.random.below(4) {
                0 => continue,
                1 => StopKind::Shutdown,
                _ => self.or_power_failure(StopKind::Kill),
            };
            self.stop(node, stop_kind);
        }
    }

    /// In a cluster at rest, a command fails on all replicas. No earlier fault excuses a node now.
    pub(super) fn fail_last_command(&mut self) -> Result<(), String> {
        for node in self.running.keys().copied().collect::<Vec<_>>() {
            self.maintain_replica(node)?;
            self.hosts.entry(node).and_modify(|host| host.may_lack_note = false);
        }
        self.defects.wants_last = true;
        // The operation of a client may be a read.
        while self.defects.wants_last {
            let id = self.clients.len();
            self.clients.push(Client::new(id as u64, 1, Service::Sum, false));
            self.schedule(Duration::ZERO, Event::StartOperation(id));
            self.healed = Some(self.now);
            self.run_until_done()?;
        }
        self.defects.checker.finish()
    }

    /// Some callers repeat a dropped command, and some later programs could run it.
    fn on_dropped(&mut self, id: usize, command: u64) {
        self.defects.checker.answered(command);
        if self.defects.random.below(3) == 0 {
            self.defects.repeats.insert(id, command);
        }
        if self.defects.random.below(2) == 0 {
            self.defects.correct(command);
        }
    }

    /// Whether the cluster must get past a slot in which this node fails, without an operator.
    fn is_drop_promised(&self, node: NodeId, slot: Slot) -> bool {
        let running = &self.running[&node];
        let takes_part = |decider: NodeId| {
            let life = running.replica().configurations().life_at(decider, slot);
            let host = &self.hosts[&decider];
            self.plan.consents(decider) && !host.damaged && host.life == life
        };
        let doubtful_below = running.applier.gate().note().doubtful_below;
        let is_in_doubt =
            self.hosts[&node].may_lack_note && doubtful_below.is_none_or(|end| slot < end);
        running.replica().framework_version() >= FrameworkVersion::V4
            && !is_in_doubt
            && !self.defects.checker.is_completed(slot)
            && !self.defects.checker.is_sealed(slot)
            && self.agreement.memberships().at(slot).replicas().all(takes_part)
    }

    pub(super) fn or_power_failure(&mut self, stop_kind: StopKind) -> StopKind {
        let rate = self.plan.failing_commands.map_or(0, |plan| plan.power_losses);
        if self.healed.is_none() && self.defects.random.below(1000) < rate {
            StopKind::PowerFailure
        } else {
            stop_kind
        }
    }
}
