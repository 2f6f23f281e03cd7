//! Nodes that lose their disks, and return under their ids.
//!
//! No peer refuses the messages of a former life, which arrive up to 60 s late.
//!
//! A node with a lost or damaged disk asks each leader for its rejoin, and misses a quarter of the
//! answers. Its disk counts as lost until the change has settled, and losses stay within what the
//! quorums tolerate. The checkers of agreement and leases give each life an id of its own. The
//! guard of the leader does not run.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use paxos_actors::internal::{DataIdentity, MemoryDisk, format_for_rejoin};
use paxos_core::internal::{Life, Reconfigure, Recovered};
use paxos_core::{
    Ballot, Configurations, Envelope, FrameworkVersion, LearnerMessage, Message, NodeId,
    ProposerMessage, Slot,
};

use super::events::Event;
use super::host::{CLUSTER, Host};
use super::plan::{FaultKind, FaultRate, Plan};
use super::world::World;
use crate::checkers::memberships::member_id;

/// The longest time between two steps of a node that rejoins.
const STEP_INTERVAL: Duration = Duration::from_millis(400);

/// On far links, that time is longer by this many round trips. Each request takes a slot, and
/// unlike a real node, the simulated one does not wait for the answer. With a small window, faster
/// requests would keep the queue of the leader full.
const STEP_ROUND_TRIPS: u32 = 8;

/// The rejoins in progress.
#[derive(Debug, Default)]
pub(super) struct Rejoins {
    /// The nodes without data, each with the life that it asks to replace.
    waiting: BTreeMap<NodeId, Life>,
    /// The nodes with a new disk, each with the first slot of the membership that has to settle.
    incomplete: BTreeMap<NodeId, Slot>,
    /// The number of requests so far.
    pub(super) requests: u64,
}

impl Plan {
    /// Adds frequent losses of disks. A node with a lost or damaged disk rejoins.
    pub fn with_rejoins(self) -> Self {
        let mut plan = self.with_usual_faults();
        let rate = FaultRate { interval: plan.fault_period / 12, duration: Duration::ZERO };
        plan.faults.insert(FaultKind::DiskLost, rate);
        Plan { rejoins: true, framework: FrameworkVersion::LATEST, ..plan }
    }
}

impl World<'_> {
    /// A node has refused to start on its disk.
    pub(super) fn begin_rejoin(&mut self, node: NodeId) {
        if self.plan.rejoins {
            self.rejoins.waiting.insert(node, self.hosts[&node].life);
            self.schedule(Duration::ZERO, Event::Rejoin(node));
        }
    }

    /// Asks each leader for the rejoin, until one of them has applied it.
    pub(super) fn continue_rejoin(&mut self, node: NodeId) -> Result<(), String> {
        let Some(mut former) = self.rejoins.waiting.remove(&node) else { return Ok(()) };
        if self.agreement.memberships().newest().1.has_removed(node) {
            return Ok(());
        }
        // Excluded: the guard of the leader. Requests arrive whatever the other nodes do.
        for (leader, known) in self.switched_leaders() {
            let life = known.newest_life(node);
            let (base, newest) = known.newest();
            if life == former {
                self.rejoins.requests += 1;
                self.request_change(leader, *base, newest.clone(), Reconfigure::by_rejoin_of(node));
            } else if life > former && self.random.below(4) == 0 {
                self.trace(node, || format!("misses the answer that grants {life}"));
                former = life;
            } else if life > former {
                return self.start_life(node, &known);
            }
        }
        self.rejoins.waiting.insert(node, former);
        let round_trip = self.plan.adaptation.round_trip_max.unwrap_or_default();
        let delay = self.random_duration(STEP_INTERVAL + STEP_ROUND_TRIPS * round_trip);
        self.schedule(delay, Event::Rejoin(node));
        Ok(())
    }

    /// The membership that governs from this slot on has settled.
    pub(super) fn complete_rejoins(&mut self, settled: Slot) {
        self.rejoins.incomplete.retain(|node, from| {
            if *from <= settled && !self.hosts[node].damaged {
                self.snapshots.healed(*node);
            }
            *from > settled
        });
    }

    /// Whether the cluster can count on this disk if it loses another one.
    pub(super) fn is_intact(&self, host: &Host) -> bool {
        !host.damaged && !self.rejoins.incomplete.contains_key(&host.me)
    }

    /// Whether no node waits for a new life.
    pub(super) fn all_have_rejoined(&self) -> bool {
        self.rejoins.waiting.is_empty()
    }

    /// The id of the present life of a node, for the checkers.
    pub(super) fn member_id(&self, node: NodeId) -> NodeId {
        member_id(node, self.hosts[&node].life)
    }

    /// A message for the checkers, and the life that has sent it if it is an answer of an acceptor.
    pub(super) fn unmarked<'a>(&self, envelope: &'a Envelope) -> (Cow<'a, Envelope>, Life) {
        let mut plain = Cow::Borrowed(envelope);
        let mut life = Life::FIRST;
        if self.plan.rejoins
            && let Some(ballot) = marked_ballot(&mut plain.to_mut().message)
        {
            life = Life::of_answer(*ballot, envelope.to);
            *ballot = life.unmark(*ballot);
        }
        (plain, life)
    }

    fn switched_leaders(&self) -> Vec<(NodeId, Configurations)> {
        let leaders = self.running.iter().filter(|(_, running)| {
            running.leads_under().is_some()
                && running.replica().framework_version() >= FrameworkVersion::V3
        });
        leaders.map(|(node, running)| (*node, running.replica().configurations().clone())).collect()
    }

    fn start_life(&mut self, node: NodeId, known: &Configurations) -> Result<(), String> {
        let life = known.newest_life(node);
        let (from, newest) = known.newest();
        let role = newest.members[&node].role;
        let genesis = self.plan.membership.clone();
        self.trace(node, || format!("-- rejoins with {life}"));
        let mut disk = MemoryDisk::new().shared();
        format_for_rejoin(&mut disk, &DataIdentity { cluster: CLUSTER, node, genesis, role }, life)
            .expect("a new disk has no faults");
        if let Some(host) = self.hosts.get_mut(&node) {
            host.life = life;
            host.role = role;
            host.disk = disk;
            host.durable = Recovered::default();
            host.stored_lease = None;
            host.damaged = false;
            host.lost = false;
        }
        self.counts.rejoins += 1;
        self.counts.rejoined_witnesses += u64::from(!role.learns());
        self.reported.remove(&node);
        self.ancestry.rolled_back(node);
        self.snapshots.rejoined(node);
        self.rejoins.incomplete.insert(node, *from);
        self.complete_rejoins(self.settled);
        self.restart(node)
    }
}

fn marked_ballot(message: &mut Message) -> Option<&mut Ballot> {
    match message {
        Message::Proposer(ProposerMessage::Promise(page)) => Some(&mut page.ballot),
        Message::Proposer(ProposerMessage::Confirmed { ballot, .. })
        | Message::Learner(LearnerMessage::Accepted { ballot, .. }) => Some(ballot),
        _ => None,
    }
}
