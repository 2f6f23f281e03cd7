//! Feeds the events of all nodes to the checkers while a run is in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_actors::driver::NodeStep;
use paxos_actors::internal::Clock;
use paxos_checkers::agreement::Agreement;
use paxos_checkers::leadership::Leadership;
use paxos_checkers::leases::{Leases, held_duration};
use paxos_checkers::snapshots::Snapshots;
use paxos_checkers::{durability, recovery, window};
use paxos_core::internal::{LinkMeasurement, Record, Recovered};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Envelope, LocalMessage, Membership, Message, NodeId,
    ProposerMessage, Slot, Time,
};
use paxos_machines::Monitor;

use crate::plan::Setup;
use crate::service::CounterReplica;

/// The checkers of a run, and the first violation that they found.
#[derive(Debug)]
pub struct RunCheckers {
    agreement: Agreement,
    leadership: Leadership,
    /// `None` if clocks exceed the drift bound, so that leases are not reliable.
    leases: Option<Leases>,
    snapshots: Snapshots,
    states: States,
    alpha: u64,
    clocks: BTreeMap<NodeId, Clock>,
    nodes: BTreeMap<NodeId, NodeState>,
    leaders: BTreeSet<Ballot>,
    /// The leader that must stay, because there is no fault.
    stable: Option<Ballot>,
    rival_prepares: u64,
    /// The number of membership changes.
    changes: usize,
    violation: Option<String>,
}

/// The observed state of a node.
#[derive(Debug, Default)]
struct NodeState {
    /// The state that results from all synced records.
    synced: Recovered,
    /// Written records that are not synced yet.
    unsynced: Vec<Record>,
    /// The next slot to apply, if the node has applied one since it started.
    next: Option<Slot>,
    /// The first slot that the learner does not know to be chosen, if it has reported one since the
    /// node started.
    next_unknown: Option<Slot>,
    /// The incarnation in which the node has led.
    led_in: Option<u64>,
}

/// The value of the counter after each chosen slot.
#[derive(Debug)]
struct States {
    replica: CounterReplica,
    after: BTreeMap<Slot, u64>,
}

impl States {
    /// Follows the chosen values. The steps of the nodes would have gaps, because a start reports
    /// no slot that it replays.
    fn advance(&mut self, agreement: &Agreement) {
        while let slot = self.replica.next()
            && let Some(value) = agreement.value(slot)
        {
            self.after.insert(slot, self.replica.apply(slot, value));
        }
    }
}

impl RunCheckers {
    /// The checkers for a cluster with this initial membership and these clocks.
    pub fn new(genesis: Membership, clocks: BTreeMap<NodeId, Clock>, setup: &Setup) -> Self {
        let replica = CounterReplica::new(setup.service, Configurations::genesis(genesis.clone()));
        RunCheckers {
            leadership: Leadership::new(genesis.quorums.clone()),
            // Excluded: overlapping leases in runs with clock jumps. A jump exceeds the drift
            // bound.
            leases: setup.leases_hold.then(|| Leases::new(held_duration(&genesis))),
            snapshots: Snapshots::new(genesis.clone()),
            states: States { replica, after: BTreeMap::new() },
            alpha: genesis.alpha,
            clocks,
            agreement: Agreement::new(genesis),
            nodes: BTreeMap::new(),
            leaders: BTreeSet::new(),
            stable: None,
            rival_prepares: 0,
            changes: 0,
            violation: None,
        }
    }

    /// No election without a fault: from now on, the present leader must not resign, and no node
    /// may campaign against it.
    pub fn forbid_elections(&mut self) {
        self.stable = Some(self.leader().unwrap_or(Ballot::ZERO));
    }

    /// The number of `Prepare` messages so far with a higher ballot than that of the leader.
    pub fn rival_prepares(&self) -> u64 {
        self.rival_prepares
    }

    /// Links have round trips of up to this length. A leader waits for a quorum for four of their
    /// timeouts, and a timeout is up to three round trips while they vary.
    pub fn allow_round_trips(&mut self, round_trip: Duration, heartbeat_interval: Duration) {
        let wait = 4 * (3 * round_trip).min(LinkMeasurement::TIMEOUT_MAX);
        self.allow_wait(wait, heartbeat_interval);
    }

    /// A leader may wait this much longer for a quorum than with the default settings.
    pub fn allow_wait(&mut self, wait: Duration, heartbeat_interval: Duration) {
        self.leadership.allow_further_heartbeats(wait.div_duration_f64(heartbeat_interval) as u64);
    }

    /// Faults may occur from now on.
    pub fn allow_elections(&mut self) {
        self.stable = None;
    }

    fn check(&mut self, now: Time, node: NodeId, step: &NodeStep<'_>) -> Result<(), String> {
        let state = self.nodes.entry(node).or_default();
        match step {
            NodeStep::Sent(envelope) => {
                durability::check(&envelope.message, &state.synced)
                    .map_err(|message| format!("{node}: {message}"))?;
                // Excluded: proposals between a start and the first report of the learner. The
                // checker does not know the window before.
                if let Some(next_unknown) = state.next_unknown {
                    window::check(envelope, next_unknown, self.alpha)?;
                }
                self.leadership.sent(now, envelope)?;
                self.check_stability(&envelope.message)?;
                self.on_sent(node, &envelope.message)?;
                if envelope.to == node {
                    self.leadership.delivered(envelope);
                    self.on_received(node, node, &envelope.message)?;
                }
                Ok(())
            }
            NodeStep::Received { from, message } => {
                self.on_received(*from, node, message)?;
                let message = (*message).clone();
                self.leadership.delivered(&Envelope { from: *from, to: node, message });
                Ok(())
            }
            NodeStep::Written(records) => {
                state.unsynced.extend_from_slice(records);
                if !records.iter().any(Record::needs_sync) {
                    return Ok(());
                }
                for record in std::mem::take(&mut state.unsynced) {
                    self.agreement.synced(node, &record)?;
                    self.snapshots.synced(node, &record)?;
                    state.synced.absorb(record);
                }
                self.states.advance(&self.agreement);
                self.update_membership();
                Ok(())
            }
            NodeStep::Applied { slot, value } => {
                if let Some(next) = state.next
                    && next != *slot
                {
                    return Err(format!("{node} applies {slot} instead of {next}"));
                }
                state.next = Some(slot.next());
                self.agreement.applied(node, *slot, value)
            }
            NodeStep::Restored { next } => {
                state.next = Some(*next);
                Ok(())
            }
            NodeStep::LeaderChanged(change) => {
                self.leaders.extend(change.leader);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_stability(&mut self, sent: &Message) -> Result<(), String> {
        if let Message::Acceptor(AcceptorMessage::Prepare { ballot, .. }) = sent {
            self.rival_prepares += u64::from(Some(*ballot) > self.leader());
        }
        let Some(leader) = self.stable else { return Ok(()) };
        match sent {
            Message::Acceptor(AcceptorMessage::Prepare { ballot, .. }) if *ballot > leader => {
                Err(format!("stability: {ballot} campaigns against {leader} without a fault"))
            }
            Message::Local(LocalMessage::Resigned { ballot, .. }) if *ballot == leader => {
                Err(format!("stability: {leader} resigns without a fault"))
            }
            _ => Ok(()),
        }
    }

    /// Passes a newly chosen membership to the checkers.
    fn update_membership(&mut self) {
        let memberships = self.agreement.memberships();
        if memberships.changes() > self.changes {
            self.changes = memberships.changes();
            let (from, newest) = memberships.newest();
            self.leadership.add_quorums(newest.quorums.clone());
            self.snapshots.add_membership(*from, newest.clone());
        }
    }

    /// Checks a message that a role sends, to its own node or to another one.
    fn on_sent(&mut self, node: NodeId, message: &Message) -> Result<(), String> {
        let state = self.nodes.entry(node).or_default();
        match message {
            Message::Local(LocalMessage::Advanced { next, configurations, .. }) => {
                state.next_unknown = Some(*next);
                self.agreement.memberships().check_known(configurations)
            }
            Message::Local(LocalMessage::SnapshotsDurable { end, .. }) => {
                self.snapshots.stored(node, *end);
                Ok(())
            }
            Message::Local(LocalMessage::Resigned { ballot, .. }) => {
                self.leases.iter_mut().for_each(|leases| leases.ended(*ballot));
                Ok(())
            }
            Message::Acceptor(AcceptorMessage::Confirm { ballot, round }) => {
                state.led_in = Some(ballot.incarnation);
                let clock = self.clocks.get(&node).map(Clock::now);
                if let Some((leases, clock)) = self.leases.as_mut().zip(clock) {
                    leases.requested(*ballot, *round, clock, self.agreement.next_slot());
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks a message that a node receives.
    fn on_received(&mut self, from: NodeId, node: NodeId, message: &Message) -> Result<(), String> {
        if let Message::Proposer(ProposerMessage::Promise(page)) = message
            && let Some(leases) = &mut self.leases
            && (page.next.is_none() && page.ballot.node == node)
        {
            leases.promised(from, page.ballot);
        }
        let Message::Proposer(ProposerMessage::Confirmed { ballot, round, granted: true }) =
            message
        else {
            return Ok(());
        };
        let Some(leases) = &mut self.leases else { return Ok(()) };
        if ballot.node != node {
            return Ok(());
        }
        let nodes = &self.nodes;
        let clocks = &self.clocks;
        let clock_of = |ballot: Ballot| {
            let is_current = nodes.get(&ballot.node)?.led_in == Some(ballot.incarnation);
            clocks.get(&ballot.node).filter(|_| is_current).map(Clock::now)
        };
        let memberships = self.agreement.memberships();
        let quorums_of = |node: NodeId, least: Slot| {
            let next = nodes.get(&node).and_then(|state| state.next_unknown).unwrap_or_default();
            (next >= least).then(|| memberships.at(next).quorums.clone())
        };
        leases.granted(from, *ballot, *round, clock_of, quorums_of)
    }

    /// Stores the first violation.
    pub fn record(&mut self, result: Result<(), String>) {
        if let Err(violation) = result {
            self.violation.get_or_insert(violation);
        }
    }

    /// The number of chosen slots.
    pub fn chosen(&self) -> usize {
        self.agreement.chosen()
    }

    /// The highest ballot that led.
    pub fn leader(&self) -> Option<Ballot> {
        self.leaders.last().copied()
    }

    /// The value of the counter after each slot.
    pub fn states(&self) -> &BTreeMap<Slot, u64> {
        &self.states.after
    }

    /// The number of ballots that led.
    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }
}

impl Monitor for RunCheckers {
    /// The state must contain everything that was synced before.
    fn node_started(&mut self, node: NodeId, recovered: &Recovered) {
        let before = &self.nodes.entry(node).or_default().synced;
        let result =
            recovery::check(before, recovered).map_err(|message| format!("{node}: {message}"));
        self.record(result);
        for (slot, (ballot, value)) in &recovered.accepted {
            let slot = *slot;
            let ballot = *ballot;
            let value = value.clone();
            let result = self.agreement.synced(node, &Record::Accepted { slot, ballot, value });
            self.record(result);
        }
        self.states.advance(&self.agreement);
        let state = NodeState { synced: recovered.clone(), ..NodeState::default() };
        self.nodes.insert(node, state);
    }

    fn node_stopped(&mut self, node: NodeId) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.led_in = None;
            state.next_unknown = None;
        }
    }

    fn observe(&mut self, now: Time, node: NodeId, step: &NodeStep<'_>) {
        let result = self.check(now, node, step);
        self.record(result);
    }

    fn leader(&self) -> Option<Ballot> {
        RunCheckers::leader(self)
    }

    fn membership_changes(&self) -> usize {
        self.changes
    }

    fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }
}
