//! Compares the disk of this node with those of its peers.
//!
//! The log reports a stall after 1 s. If all disks are that slow, another leader would not help,
//! and each election would cost several syncs. So a stall counts against this node only if it is
//! unusual for its disk, or if a peer syncs much faster. A leader also needs evidence that its
//! successor has a better disk.
//!
//! The evidence is [`Heartbeat::synced`].
//!
//! A stall is unusual once it has lasted twice as long as the recent slow writes of this node. On a
//! fast disk, every stall is unusual. If writes have recently taken 3 s, a stall becomes unusual
//! 7 s after the last write. The leadership can still move when all disks first become slow, if the
//! disk of the leader begins earlier.
//!
//! A leader leaves a stalled log only for a disk that the heartbeats show to be better: if all
//! disks are slow, each election costs several syncs and gains nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Election;
use super::successor::successors;
use crate::base::ids::{NodeId, Time};
use crate::protocol::effect::Effect;
use crate::protocol::local::DiskCondition;
use crate::protocol::message::Heartbeat;
use crate::protocol::record::Synced;

/// A peer has a much faster disk if it completes this many syncs during one sync of this node.
const OUTPACING_SYNCS: u32 = 8;

/// If all disks stall at once, each node reports that within this time of the first one.
const STALL_REPORT_TIME: Duration = Duration::from_millis(500);

/// After this time, a leader leaves a stalled disk without evidence of a better one. The peers of
/// an idle leader have nothing to sync.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// How the log of this node progresses, and which peers are ahead of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct LogProgress {
    stall: Option<Stall>,
    /// The peers that have synced more than this node since its last progress.
    ahead: BTreeMap<NodeId, Lead>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Stall {
    reported_at: Time,
    /// Further attempts follow the reports of the driver, so commands can run in between.
    has_tried_transfer: bool,
}

/// How far a peer is ahead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Lead {
    synced: Synced,
    /// How often `synced` has risen.
    syncs: u32,
    /// Since when the peer has been ahead and offered to lead, without interruption.
    offers_since: Option<Time>,
}

impl Lead {
    fn outpaces(&self) -> bool {
        self.syncs >= OUTPACING_SYNCS
    }
}

impl Election {
    pub(super) fn on_log_stalled(&mut self, now: Time, is_stalled: bool) {
        if is_stalled {
            self.log.stall.get_or_insert(Stall { reported_at: now, has_tried_transfer: false });
        } else {
            self.log = LogProgress::default();
        }
    }

    pub(super) fn on_synced(&mut self, synced: Synced) {
        if !self.synced.covers(&synced) {
            self.synced = self.synced.raised(synced);
            self.log.ahead.clear();
        }
    }

    pub(super) fn compare_logs(&mut self, now: Time, peer: NodeId, heartbeat: &Heartbeat) {
        if self.synced.covers(&heartbeat.synced) {
            return;
        }
        let lead = self.log.ahead.entry(peer).or_default();
        if lead.synced != heartbeat.synced {
            lead.synced = heartbeat.synced;
            lead.syncs = lead.syncs.saturating_add(1);
        }
        lead.offers_since = heartbeat.can_lead.then(|| lead.offers_since.unwrap_or(now));
    }

    /// Whether the acceptor of this node can sync a promise, if only slowly.
    pub(super) fn has_working_log(&self) -> bool {
        let Some(stall) = &self.log.stall else { return true };
        // Without votes, this node has no syncs to compare.
        self.votes(self.me)
            && self.now < self.unusual_from(stall)
            && !self.log.ahead.values().any(Lead::outpaces)
    }

    /// Whether this node can complete commands, if only slowly.
    pub(super) fn has_working_disk(&self) -> bool {
        self.disk == DiskCondition::Healthy
            || (self.stall_of_log_alone().is_some() && self.has_working_log())
    }

    /// Whether the disk of this node does not work and a reachable node could lead instead. Without
    /// one, this node still leads, since it can answer reads.
    pub(super) fn defers_to_working_disk(&self) -> bool {
        !self.has_working_disk() && self.offering_successors().next().is_some()
    }

    /// Whether this node should give up its leadership because of its disk.
    pub(super) fn knows_better_disk(&self) -> bool {
        let Some(stall) = self.stall_of_log_alone() else { return self.defers_to_working_disk() };
        let unusual_from = self.unusual_from(stall);
        // An equally slow peer may have completed one more write before its own stall began.
        let grace = STALL_REPORT_TIME + self.notice_time() + self.write_time;
        let is_better = |lead: &Lead| {
            let has_lasted = |since: Time| since.max(unusual_from).after(grace) <= self.now;
            lead.outpaces() || lead.offers_since.is_some_and(has_lasted)
        };
        self.offering_successors().any(|node| {
            // A node without votes is never ahead, so its offer has to suffice.
            let wait = if self.votes(node) { HUNG_AFTER.max(grace) } else { grace };
            unusual_from.after(wait) <= self.now || self.log.ahead.get(&node).is_some_and(is_better)
        })
    }

    /// Starts a transfer as soon as the heartbeats show a better disk.
    pub(super) fn leave_stalled_log(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.stall_of_log_alone().is_some_and(|stall| !stall.has_tried_transfer)
            && self.knows_better_disk()
            && let Some(stall) = &mut self.log.stall
        {
            stall.has_tried_transfer = true;
            self.begin_transfer(now, None, out);
        }
    }

    /// The stall of the log, if nothing else keeps this node from completing commands.
    fn stall_of_log_alone(&self) -> Option<&Stall> {
        let is_alone = self.disk == DiskCondition::Stalled && !self.is_replica_stuck;
        self.log.stall.as_ref().filter(|_| is_alone)
    }

    /// From when a stall is too long for the usual syncs of this disk.
    fn unusual_from(&self, stall: &Stall) -> Time {
        stall.reported_at.after(self.write_time.saturating_mul(2))
    }

    fn votes(&self, node: NodeId) -> bool {
        self.peers.membership().quorums.contains(node)
    }

    fn offering_successors(&self) -> impl Iterator<Item = NodeId> {
        let offers = |node: &NodeId| {
            self.peers.is_recent(self.now, *node) && self.peers.can_node_lead(*node)
        };
        successors(self.peers.membership(), self.me).into_iter().filter(offers)
    }
}
