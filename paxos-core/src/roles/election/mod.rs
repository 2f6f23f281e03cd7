//! The election role: detects a failed leader, decides when this node campaigns, and transfers
//! leadership. Its decisions affect progress only: ballots and quorums alone keep the log
//! consistent, so no election policy can make two nodes disagree.
//!
//! This role also protects lease reads. If it finds that the clock of its node has stopped for some
//! time, it sends `ClockStopped` to the proposer, which drops its lease.
//!
//! One state machine implements all election policies. Only the failure detector and the order of
//! candidates differ, so policies cannot differ by accident, and can be compared.

pub(crate) mod axes;
mod beat;
pub mod detector;
mod disks;
mod heartbeats;
pub(crate) mod options;
pub mod peers;
mod placement;
pub mod successor;
mod timers;
mod transfer;

pub use axes::CampaignOrder;
pub use options::{ElectionOptions, ElectionPolicy};

use std::fmt::Debug;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Origin, Slot, Time};
use crate::base::random::Random;
use crate::cluster::measurements::Measurements;
use crate::cluster::membership::{Configurations, Membership, Reconfigure};
use crate::cluster::status::Status;
use crate::protocol::effect::{Effect, ElectionPhase, Input, LeaderChange, Role};
use crate::protocol::local::{DiskCondition, LocalMessage, Resignation};
use crate::protocol::message::ElectionMessage;
use crate::protocol::record::Synced;
use crate::protocol::routing::Message;
use crate::protocol::value::Proposal;
use crate::roles::election::detector::Detector;
use crate::roles::election::detector::custom::CustomDetector;
use crate::roles::election::disks::LogProgress;
use crate::roles::election::options::ConfiguredDetector;
use crate::roles::election::peers::PeerTable;
use crate::roles::election::placement::Placement;
use crate::roles::election::successor::Transfer;
use crate::roles::invariants::check_invariant;

/// The election role of one node.
///
/// Invariant: while this node leads, it reports itself as the leader. Checked by
/// `leader-knows-itself`.
///
/// Invariant: a transfer ends with the leadership in which it began. Checked by
/// `transfer-needs-leadership`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Election {
    me: NodeId,
    incarnation: u64,
    options: ElectionOptions,
    random: Random,
    peers: PeerTable,
    detector: ConfiguredDetector,
    /// Whether the detector also counts during a silence that the measured link explains.
    #[serde(default)]
    detector_decides_alone: bool,
    /// `None`: that of the policy.
    #[serde(default)]
    campaign_order: Option<CampaignOrder>,
    /// The last leader, if its host has reported a closed port since its last heartbeat. Its
    /// process has probably ended, so every policy suspects it.
    closed_port: Option<NodeId>,
    /// Length of a leader lease. A campaign cannot succeed while another node holds a lease.
    lease: Duration,
    stage: Stage,
    /// The current leader, as far as this node knows.
    leader: Option<Ballot>,
    /// The highest ballot seen. Claims to lead under a lower one are ignored.
    highest_ballot: Ballot,
    /// The highest ballot that the acceptor of this node has promised in this run.
    #[serde(default)]
    promised: Ballot,
    /// The last ballot that this node gave up. Local messages can overtake each other, so the
    /// message that it was elected may arrive later.
    given_up: Ballot,
    /// The last ballot for which the proposer has sent `Ready`. That can also overtake `Elected`.
    #[serde(default)]
    ready: Ballot,
    campaign_at: Time,
    /// When the acceptor promised the ballot of another node, until some node leads.
    #[serde(default)]
    rival_since: Option<Time>,
    heartbeat_at: Time,
    #[serde(default)]
    beat: Option<beat::BeatState>,
    sequence: u64,
    /// The first slot after the newest snapshot of this node, and the snapshot's checksum.
    snapshot: (Slot, u32),
    /// How far the log of the acceptor on this node is synced.
    synced: Synced,
    /// The leader that this node suspected last, until its next heartbeat arrives.
    suspected: Option<Ballot>,
    false_suspicions: u64,
    /// How often this node has given up a ballot since it last saw a new leader: failed campaigns,
    /// and its own leadership if it resigned.
    failures: u32,
    transfer: Option<Transfer>,
    #[serde(default)]
    placement: Placement,
    #[serde(default)]
    measured: Measurements,
    /// See [`Input::WriteTime`].
    #[serde(default)]
    write_time: Duration,
    disk: DiskCondition,
    /// `disk` is also stalled while the replica is stuck. The acceptor works then.
    #[serde(default)]
    is_replica_stuck: bool,
    #[serde(default)]
    log: LogProgress,
    /// A transfer was due while no successor could be elected.
    #[serde(default)]
    has_deferred_transfer: bool,
    /// The highest version of the service that this program supports.
    service_version: u32,
    /// See [`Input::AwaitsSwitch`].
    #[serde(default)]
    awaits_switch: bool,
    /// The earliest time to propose a higher version again.
    upgrade_at: Time,
    started: Time,
    /// Since when there has been no leader, or since the last one asked this node to campaign.
    leaderless_since: Time,
    elected_at: Time,
    now: Time,
}

/// How long a leader waits for a higher version of the service to take effect before it proposes it
/// again. Another membership change may have come first.
const UPGRADE_RETRY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Stage {
    Following,
    Campaigning,
    Leading(Ballot),
}

impl Election {
    /// The election role of node `me`, which starts its `incarnation`-th run at `now`.
    pub fn new(
        me: NodeId,
        incarnation: u64,
        options: ElectionOptions,
        genesis: Configurations,
        seed: u64,
        now: Time,
    ) -> Self {
        let lease = genesis.newest().1.lease;
        let peers = PeerTable::new(me, genesis, options.suspect_after);
        let mut election = Election {
            me,
            incarnation,
            detector: options.detector(),
            detector_decides_alone: options.policy == ElectionPolicy::External,
            campaign_order: None,
            closed_port: None,
            options,
            random: Random::new(seed),
            peers,
            lease,
            stage: Stage::Following,
            leader: None,
            highest_ballot: Ballot::ZERO,
            promised: Ballot::ZERO,
            given_up: Ballot::ZERO,
            ready: Ballot::ZERO,
            campaign_at: now,
            rival_since: None,
            heartbeat_at: now,
            beat: None,
            sequence: 0,
            snapshot: (Slot(0), 0),
            synced: Synced::default(),
            suspected: None,
            false_suspicions: 0,
            failures: 0,
            transfer: None,
            placement: Placement::default(),
            measured: Measurements::default(),
            write_time: Duration::ZERO,
            disk: DiskCondition::Healthy,
            is_replica_stuck: false,
            log: LogProgress::default(),
            has_deferred_transfer: false,
            service_version: 1,
            awaits_switch: false,
            upgrade_at: now,
            started: now,
            leaderless_since: now,
            elected_at: now,
            now,
        };
        // Acceptors that restart send no `Promise` for the length of a lease.
        election.schedule_campaign(now.after(lease));
        election
    }

    /// The same role for a program that supports this version of the service.
    #[must_use]
    pub(crate) fn with_service_version(mut self, version: u32) -> Self {
        self.service_version = version;
        self
    }

    /// The same role with another failure detector. The policy still determines the order of
    /// campaigns. Such a role cannot be serialized.
    #[must_use]
    pub fn with_detector<D>(mut self, detector: D) -> Self
    where
        D: Detector + Clone + Debug + Send + Sync + 'static,
    {
        self.detector = ConfiguredDetector::Custom(CustomDetector::new(detector));
        self
    }

    /// The same role, with or without a proposer on the same node. Without one it never campaigns,
    /// even if the membership would allow it. Default: with.
    #[must_use]
    pub(crate) fn beside_proposer(mut self, beside_proposer: bool) -> Self {
        self.peers.has_proposer = beside_proposer;
        self
    }

    /// The ballot of the current leader, as far as this node knows.
    pub fn leader(&self) -> Option<Ballot> {
        self.leader
    }

    fn local(&self, message: LocalMessage) -> Effect {
        Effect::local(self.me, message)
    }

    /// Doubles each time this node fails a campaign or gives up its leadership, so that slow
    /// promises get more time. Reset when this node finds a leader.
    fn backoff(&self) -> u32 {
        1 << self.failures.min(6)
    }

    /// Whether a peer has probably failed.
    fn suspects(&self, peer: NodeId, now: Time) -> bool {
        self.closed_port == Some(peer)
            || (self.detector.suspects(peer, now) && self.excused_until(peer) <= now)
    }

    /// Whether a heartbeat of a peer is overdue. If not, its port only seems to be closed: a
    /// firewall rejects the packets of this node.
    fn misses_heartbeats(&self, peer: NodeId, now: Time) -> bool {
        let tolerated = self.options.heartbeat_interval * 3 / 2;
        self.peers.last_heartbeat(peer).is_none_or(|last| last.after(tolerated) <= now)
    }

    /// Chooses when to campaign: at `earliest`, plus the delay of the policy. A higher ballot would
    /// void the promises that a rival waits for, so their syncs come first.
    fn schedule_campaign(&mut self, earliest: Time) {
        let promises_synced = self.rival_since.map(|since| since.after(self.promise_time()));
        let earliest = earliest.max(promises_synced.unwrap_or_default());
        let spread = self.spread() * self.backoff();
        let delay = if self.campaigns_at_random() {
            spread * self.preferred_candidates() + self.random.duration_below(spread)
        } else if self.failures > 0 {
            // Two nodes that have collided must not collide again and again.
            spread * self.rank() + self.random.duration_below(spread)
        } else {
            spread * self.rank()
        };
        self.campaign_at = earliest.after(delay);
    }

    /// Postpones the campaign of this node until that of its rival could have succeeded.
    fn wait_for_rival(&mut self, now: Time) {
        if let Some(since) = self.rival_since {
            let pause = self.network_time() * self.backoff() + self.promise_time();
            self.schedule_campaign(now.max(since.after(pause)));
        }
    }

    /// The number of candidates that rank before this node. A node that has just started counts all
    /// of them, since it has not received their heartbeats yet.
    fn rank(&self) -> u32 {
        let starting = self.now.since(self.started) < self.options.suspect_after;
        let counts = |peer| starting || !self.suspects(peer, self.now);
        self.peers.rank_with(counts, |node| self.placement.priority(node))
    }

    /// The number of working candidates with a higher priority than this node.
    fn preferred_candidates(&self) -> u32 {
        let is_preferred = |node: &NodeId| {
            self.placement.priority(*node) > self.placement.priority(self.me)
                && self.peers.can_node_lead(*node)
                && !self.suspects(*node, self.now)
        };
        self.peers.membership().candidates().filter(is_preferred).count() as u32
    }

    /// There is no leader any more. Peers learn it immediately, from an extra heartbeat.
    fn lose_leader(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.leader = None;
        self.leaderless_since = now;
        self.schedule_campaign(now);
        self.send_heartbeats(now, out);
    }

    fn advance_clock(&mut self, now: Time) {
        // If this call comes long after the deadline, this node was stopped in between and could
        // not receive heartbeats. That time does not count against its peers. The check comes first
        // for every input, because a message can be handled before the overdue timeout.
        let late = self.next_deadline().map_or(Duration::ZERO, |due| now.since(due));
        if late > self.options.heartbeat_interval {
            self.detector.discount_pause(late, now);
        }
        self.now = now;
    }

    /// Performs everything that is due.
    fn on_time(&mut self, now: Time, out: &mut Vec<Effect>) {
        if let (Some(ballot), Stage::Following | Stage::Campaigning) = (self.leader, &self.stage)
            && self.suspects(ballot.node, now)
        {
            let last = self.peers.last_heartbeat(ballot.node).unwrap_or(now);
            let phase = ElectionPhase::Detect(now.since(last));
            let why = if self.closed_port == Some(ballot.node) {
                format!("the port of {} is closed", ballot.node)
            } else {
                self.detector.evidence(ballot.node, now)
            };
            out.push(LeaderChange::effect_after(phase, None, why));
            self.suspected = Some(ballot);
            self.lose_leader(now, out);
            self.schedule_campaign(now.max(self.lease_may_end(ballot.node)));
        }
        if self.waits_to_campaign() && self.campaign_at <= now {
            if self.peers.quorum_has_no_leader(now) {
                self.stage = Stage::Campaigning;
                out.push(self.local(LocalMessage::Campaign { given_up: None }));
            } else if self.campaigns_at_random() {
                self.schedule_campaign(now.after(self.options.heartbeat_interval));
            }
            // Otherwise, the next heartbeat triggers another try.
        }
        self.extend_transfer(now, out);
        self.end_transfer(now, out);
        self.hand_back(now, out);
        if self.heartbeat_at <= now {
            self.send_heartbeats(now, out);
            self.upgrade_service(now, out);
            self.resume_transfer(now, out);
        }
        self.leave_stalled_log(now, out);
    }

    /// If the programs of all members support a higher version of the service, the leader proposes
    /// it as a membership change. So the version rises in the same slot on every node.
    fn upgrade_service(&mut self, now: Time, out: &mut Vec<Effect>) {
        if !matches!(self.stage, Stage::Leading(_)) || self.awaits_switch || now < self.upgrade_at {
            return;
        }
        let Some(version) = self.peers.common_service_version(now, self.service_version) else {
            return;
        };
        self.upgrade_at = now.after(UPGRADE_RETRY.max(self.notice_time()));
        let (base, newest) = self.peers.newest_membership();
        let membership = Membership { service_version: version, ..newest.clone() };
        let origin = Origin { node: self.me, incarnation: self.incarnation, number: 0 };
        let by = Reconfigure::BY_CLUSTER.to_owned();
        let change = Reconfigure { base: *base, membership, origin, by };
        // No gateway waits for the result, and no ticket of a gateway is 0.
        let proposal = Proposal::Reconfigure(Box::new(change));
        out.push(self.local(LocalMessage::Propose { ticket: 0, proposal }));
    }

    /// The earliest end of the lease of a failed leader. The leader renews its lease at least as
    /// often as it sends heartbeats. A campaign that starts at this time succeeds as soon as the
    /// lease has expired: until then, the acceptors store its `Prepare`.
    fn lease_may_end(&self, leader: NodeId) -> Time {
        let rest = self.lease.saturating_sub(self.options.heartbeat_interval);
        self.peers.last_heartbeat(leader).map_or(self.now, |last| last.after(rest))
    }

    fn waits_to_campaign(&self) -> bool {
        self.stage == Stage::Following
            && self.leader.is_none()
            && self.peers.can_lead()
            && !self.peers.lacks_slots_of_another_candidate(self.now)
            && !self.is_suspected()
            && !self.defers_to_working_disk()
    }

    /// Whether this node recommends itself to its peers as a leader.
    fn is_suitable_leader(&self, now: Time) -> bool {
        self.peers.can_lead()
            && self.has_working_disk()
            && !self.peers.lacks_slots_of_another_candidate(now)
    }

    /// Whether an external detector suspects this node itself.
    fn is_suspected(&self) -> bool {
        matches!(self.detector, ConfiguredDetector::External(_))
            && self.detector.suspicion(self.me, self.now) > 0.0
    }

    /// Whether the proposer has already reported on a later ballot. Its ballots rise, and it has
    /// one at a time, so it has given up this one.
    fn is_superseded(&self, ballot: Ballot) -> bool {
        ballot < self.given_up || matches!(self.stage, Stage::Leading(newer) if newer > ballot)
    }

    fn on_elected(&mut self, now: Time, ballot: Ballot, out: &mut Vec<Effect>) {
        if ballot == self.given_up || self.is_superseded(ballot) {
            return;
        }
        self.stage = Stage::Leading(ballot);
        self.leader = Some(ballot);
        self.closed_port = None;
        self.rival_since = None;
        self.highest_ballot = self.highest_ballot.max(ballot);
        self.failures = 0;
        self.transfer = None;
        self.placement.interrupt(|_| true);
        let phase = ElectionPhase::Elect(now.since(self.leaderless_since));
        let why = "a phase 1 quorum has promised".to_owned();
        out.push(LeaderChange::effect_after(phase, Some(ballot), why));
        self.elected_at = now;
        self.send_heartbeats(now, out);
        // These reports may have overtaken `Elected`, when they had no effect yet.
        self.report_if_ready(now, out);
        self.resign_if_missing_slots(now, out);
        self.leave_if_not_a_member(now, out);
        if self.is_suspected() || self.knows_better_disk() {
            self.begin_transfer(now, None, out);
        }
    }

    fn report_if_ready(&self, now: Time, out: &mut Vec<Effect>) {
        if self.stage == Stage::Leading(self.ready) {
            let phase = ElectionPhase::Ready(now.since(self.elected_at));
            let why = "the first slot of its leadership is chosen".to_owned();
            out.push(LeaderChange::effect_after(phase, Some(self.ready), why));
        }
    }

    fn resign_if_missing_slots(&self, now: Time, out: &mut Vec<Effect>) {
        if let Stage::Leading(ballot) = self.stage
            && self.peers.lacks_slots_of_another_candidate(now)
            && self.obstacle_to_election(now).is_none()
        {
            out.push(self.local(LocalMessage::Resign { ballot }));
        }
    }

    /// Removes the nodes that are no longer needed from the detector. If `Settled` has overtaken
    /// `Advanced`, this role does not know yet which nodes these are.
    fn forget_removed_nodes(&mut self, now: Time) {
        if self.peers.knows_settled_membership() {
            // An external detector can suspect this node itself.
            let nodes = self.peers.others(now).into_iter().chain([self.me]);
            self.detector.retain(&nodes.collect());
        }
    }

    fn on_resigned(&mut self, now: Time, ballot: Ballot, why: Resignation, out: &mut Vec<Effect>) {
        if self.is_superseded(ballot) {
            return;
        }
        self.given_up = ballot;
        self.stage = Stage::Following;
        self.transfer = None;
        self.failures += 1;
        // It may still lead under an earlier ballot, if that `Resigned` was overtaken.
        if self.leader.is_some_and(|leader| leader.node == self.me) {
            let pause = match why {
                Resignation::Transferred(_) => self.lease + self.campaign_time(),
                _ => self.lease,
            };
            out.push(LeaderChange::effect(None, format!("{} resigned: {why}", self.me)));
            self.lose_leader(now, out);
            self.schedule_campaign(now.after(pause));
        } else {
            self.schedule_campaign(now);
        }
    }

    fn on_local(&mut self, now: Time, message: LocalMessage, out: &mut Vec<Effect>) {
        match message {
            LocalMessage::Advanced { next, configurations, .. } => {
                let was_overtaken = !self.peers.knows_settled_membership();
                self.peers.advance(next, configurations);
                if was_overtaken {
                    self.forget_removed_nodes(now);
                }
                self.leave_if_not_a_member(now, out);
            }
            LocalMessage::Settled { from } => {
                self.peers.settle(from);
                self.forget_removed_nodes(now);
            }
            LocalMessage::Suspected { node, why } => {
                self.detector.set_suspicion(node, Some(why));
                if self.is_suspected() {
                    self.begin_transfer(now, None, out);
                }
            }
            LocalMessage::Trusted { node } => self.detector.set_suspicion(node, None),
            LocalMessage::PortClosed { node }
                if self.leader.is_some_and(|leader| leader.node == node)
                    && self.misses_heartbeats(node, now) =>
            {
                self.closed_port = Some(node);
            }
            LocalMessage::DiskCondition { condition } => {
                self.disk = condition;
                // The driver repeats the message, so a transfer that fails is followed by another.
                // One without a reachable successor would only pause the entries that end a
                // [hold](crate::protocol::drops::SlotHold).
                if self.knows_better_disk() {
                    self.begin_transfer(now, None, out);
                }
            }
            LocalMessage::BallotPromised { ballot } => {
                self.promised = self.promised.max(ballot);
                self.highest_ballot = self.highest_ballot.max(ballot);
                if ballot.node != self.me {
                    self.rival_since = Some(now);
                    self.wait_for_rival(now);
                }
            }
            LocalMessage::Elected { ballot } => self.on_elected(now, ballot, out),
            LocalMessage::Resigned { ballot, reason } => self.on_resigned(now, ballot, reason, out),
            LocalMessage::Transfer { to } => self.on_transfer(now, to, out),
            LocalMessage::ProposalsChosen { ballot, next } => {
                if let Some(transfer) =
                    self.transfer.as_mut().filter(|transfer| transfer.ballot == ballot)
                {
                    transfer.proposals_chosen(next);
                    self.send_heartbeats(now, out);
                }
            }
            LocalMessage::SnapshotsDurable { end, checksum, .. } => {
                self.snapshot = self.snapshot.max((end, checksum));
            }
            LocalMessage::Synced(synced) => self.on_synced(synced),
            LocalMessage::MissingSlots { end, .. } => {
                self.peers.record_missing_below(end);
                self.resign_if_missing_slots(now, out);
            }
            LocalMessage::Ready { ballot } if ballot > self.ready => {
                self.ready = ballot;
                self.report_if_ready(now, out);
            }
            _ => {}
        }
    }
}

impl Role for Election {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        self.advance_clock(now);
        match input {
            Input::Message(from, Message::Election(ElectionMessage::Heartbeat(heartbeat))) => {
                self.on_heartbeat(now, from, &heartbeat, out);
            }
            // Only the owner of a ballot can give it up.
            Input::Message(from, Message::Election(ElectionMessage::TimeoutNow { ballot }))
                if ballot.node == from =>
            {
                self.on_timeout_now(now, ballot, out);
            }
            Input::Message(_, Message::Local(message)) => self.on_local(now, message, out),
            Input::Measured(measured) => self.on_measured(&measured),
            Input::Lease(length) => {
                self.lease = length;
                self.peers.set_lease(now, length);
            }
            Input::Priority { node, priority, reaches_quorum } => {
                self.placement.set_priority(node, priority, reaches_quorum);
                if reaches_quorum {
                    self.peers.cut_off.remove(&node);
                } else {
                    self.peers.cut_off.insert(node);
                }
            }
            Input::LogStalled(is_stalled) => self.on_log_stalled(now, is_stalled),
            Input::ReplicaStuck(is_stuck) => self.is_replica_stuck = is_stuck,
            Input::AwaitsSwitch(awaits) => self.awaits_switch = awaits,
            Input::Members(configurations) => {
                self.peers.set_reported(configurations);
                self.forget_removed_nodes(now);
            }
            Input::WriteTime(write_time) => {
                self.write_time = write_time;
                // The sync of the promise may have shown that the disk is slower, or fast again.
                self.wait_for_rival(now);
            }
            _ => {}
        }
        self.on_time(now, out);
        out.extend(self.take_beat());
    }

    fn next_deadline(&self) -> Option<Time> {
        let mut deadline = self.heartbeat_at;
        if let Some(transfer) = &self.transfer {
            deadline = deadline.min(transfer.until);
        }
        match (&self.stage, &self.leader) {
            (Stage::Leading(_), _) => {}
            (_, Some(leader)) => {
                if let Some(suspicion) = self.detector.deadline(leader.node) {
                    deadline = deadline.min(suspicion.max(self.excused_until(leader.node)));
                }
            }
            // After `campaign_at`, the campaign waits until a phase 1 quorum has no leader. Each
            // heartbeat of a peer triggers another check, so no timer is needed.
            (_, None) if self.waits_to_campaign() && self.campaign_at > self.now => {
                deadline = deadline.min(self.campaign_at);
            }
            (_, None) => {}
        }
        Some(deadline)
    }

    fn describe(&self, status: &mut Status) {
        status.leader = self.leader;
        status.false_suspicions = self.false_suspicions;
        let level = |peer| (self.detector.suspicion(peer, self.now) * 1000.0) as u64;
        let peers = self.peers.others(self.now).into_iter();
        status.suspicion = peers.map(|peer| (peer, level(peer))).collect();
        self.peers.describe(self.now, self.disk == DiskCondition::Full, status);
        if self.leader.is_some() {
            status.needed_weight = self.peers.membership().quorums.phase2();
        }
    }

    fn check_invariants(&self, _: Time) -> Result<(), &'static str> {
        let leading = match self.stage {
            Stage::Leading(ballot) => Some(ballot),
            Stage::Following | Stage::Campaigning => None,
        };
        check_invariant("leader-knows-itself", leading.is_none() || leading == self.leader)?;
        let Some(transfer) = &self.transfer else { return Ok(()) };
        check_invariant("transfer-needs-leadership", Some(transfer.ballot) == leading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::membership::Membership;

    #[test]
    fn a_suspicion_of_this_node_survives_a_membership_change() {
        let me = NodeId(1);
        let voters = (1..=3).map(|id| (NodeId(id), String::new()));
        let genesis = Configurations::genesis(Membership::of_voters(voters).unwrap());
        let options =
            ElectionOptions { policy: ElectionPolicy::External, ..ElectionOptions::default() };
        let mut election = Election::new(me, 1, options, genesis, 1, Time(0));
        let suspected = LocalMessage::Suspected { node: me, why: "broken fan".to_owned() };
        for message in [suspected, LocalMessage::Settled { from: Slot::FIRST }] {
            let input = Input::Message(me, Message::Local(message));
            election.handle(Time(0), input, &mut Vec::new());
        }
        assert!(election.is_suspected());
    }

    #[test]
    fn a_late_message_about_a_lost_election_is_ignored() {
        let me = NodeId(1);
        let voters = (1..=3).map(|id| (NodeId(id), String::new()));
        let genesis = Configurations::genesis(Membership::of_voters(voters).unwrap());
        let mut election = Election::new(me, 1, ElectionOptions::default(), genesis, 1, Time(0));
        let ballot = Ballot { round: 1, node: me, incarnation: 1 };
        let resigned = LocalMessage::Resigned { ballot, reason: Resignation::Requested };
        for message in [resigned, LocalMessage::Elected { ballot }] {
            let input = Input::Message(me, Message::Local(message));
            election.handle(Time(0), input, &mut Vec::new());
        }
        assert_eq!(election.leader(), None);
    }
}
