//! The guard of membership changes: the leader proposes one only if the cluster works afterwards.
//!
//! Heartbeats alone do not show that: a node may have failed just before the request, and an idle
//! disk may hang unnoticed. So the leader proposes an empty batch, the probe. It counts only the
//! members that then report that they have synced and learned this slot.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use paxos_core::{
    Configurations, Heartbeat, LocalMessage, MemberRole, NodeId, Origin, Proposal, Reconfigure,
    Slot, Time,
};
use paxos_net::protocol::{Call, Refused, Response};

use super::readiness::{MemberCondition, Readiness};
use super::{GatewayAction, RequestTable};
use crate::actors::gateway::pending::Connection;

/// The probe is repeated at this interval, because no `Accept` is repeated for a chosen slot.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// A change waits this long for a silent node, which may be starting. It waits for a lagging node
/// until the deadline of its request.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// While a change waits, members must keep up with the copies of the probe that are this old.
const LAG_MAX: Duration = Duration::from_secs(5);

/// A learner does not confirm its sync of the probe. Within this time it reports one that hangs.
const STALL_NOTICE: Duration = Duration::from_millis(1750);

/// What the leader knows about its cluster.
#[derive(Debug)]
pub(crate) struct ClusterEvidence {
    pub(crate) configurations: Configurations,
    /// The first slot that this node has not applied.
    pub(crate) next: Slot,
    /// The nodes with a recent heartbeat.
    pub(crate) reached: BTreeSet<NodeId>,
    /// The last heartbeat of each peer.
    pub(crate) heartbeats: BTreeMap<NodeId, Heartbeat>,
    /// Why [`RequestTable::rejoining_node`] cannot rejoin, even if all others work.
    pub(crate) rejoin_obstacle: Option<String>,
}

/// The probe for the first waiting change.
#[derive(Debug)]
pub(super) struct ChangeProbe {
    request: (Connection, u64),
    ticket: u64,
    began: Time,
    repeat_at: Time,
    /// The times and slots of its copies. Members must report the first of them.
    slots: VecDeque<(Time, Slot)>,
}

impl ChangeProbe {
    pub(super) fn add_slot(&mut self, now: Time, ticket: u64, slot: Slot) {
        if ticket == self.ticket {
            self.slots.retain(|(at, _)| now < at.after(LAG_MAX));
            self.slots.push_back((now, slot));
        }
    }
}

impl RequestTable {
    /// Whether a membership change waits for [`Self::guard_change`].
    pub(crate) fn has_change_to_guard(&self) -> bool {
        self.queues.first_change().is_some()
            && self.leader.node() == Some(self.me)
            && self.proposals.is_log_open()
    }

    /// The node that rejoins by the first waiting change.
    pub(crate) fn rejoining_node(&self) -> Option<NodeId> {
        self.queues.first_change()?.rejoining_node()
    }

    /// Probes the members for the first waiting change, and then queues or refuses it. Call it
    /// before each tick, which would refuse an expired request without the reason.
    pub(crate) fn guard_change(&mut self, now: Time, evidence: &ClusterEvidence) {
        let Some(verdict) = self.verdict(now, evidence) else { return self.probe_members(now) };
        let Some(pending) = self.queues.take_first_change() else { return };
        self.probe = None;
        match verdict {
            Ok(()) => self.queues.commands().push_back(pending),
            Err(why) if pending.rejoining_node().is_some() => {
                self.finish(pending, Response::Refused(Refused::Rejoin { why }));
            }
            Err(why) => self.finish(pending, Response::Refused(Refused::UnsafeChange { why })),
        }
    }

    /// `None` while the change has to wait.
    fn verdict(&self, now: Time, evidence: &ClusterEvidence) -> Option<Result<(), String>> {
        let pending = self.queues.first_change()?;
        let probe = self.probe.as_ref().filter(|it| it.request == pending.key())?;
        // With the probe, this node has applied all changes that preceded the request.
        let (_, slot) = *probe.slots.front().filter(|(_, slot)| *slot < evidence.next)?;
        let Call::Reconfigure { base, membership } = &pending.call else { return None };
        let change = Reconfigure {
            base: *base,
            membership: (**membership).clone(),
            origin: Origin { node: self.me, incarnation: self.incarnation, number: 0 },
            by: pending.identity.to_string(),
        };
        let rejoining = pending.rejoining_node();
        if let Some(why) = rejoining.and_then(|node| evidence.refuse_rejoin(self.me, node)) {
            return Some(Err(why));
        }
        // The replicas reject an invalid change, with their own reason.
        if evidence.configurations.changed(*base, &change).is_err() {
            return Some(Ok(()));
        }
        let present = &evidence.configurations.newest().1;
        let readiness =
            Readiness::new(present, |node, role| evidence.condition(self.me, node, role, slot));
        let verdict = match rejoining {
            Some(_) => readiness.check_rejoin(),
            None => readiness.check(membership),
        };
        let waited = now.since(probe.began);
        let is_certain = match verdict {
            Ok(()) => waited >= STALL_NOTICE || !readiness.relies_on_learner(membership),
            Err(_) => waited >= SILENCE_MAX && !readiness.suffices_after_catching_up(membership),
        };
        (is_certain || pending.deadline <= now).then_some(verdict)
    }

    fn probe_members(&mut self, now: Time) {
        let Some(request) = self.queues.first_change().map(|it| it.key()) else { return };
        let mut probe = self.probe.take().filter(|it| it.request == request).unwrap_or_else(|| {
            let ticket = self.next_ticket();
            ChangeProbe { request, ticket, began: now, repeat_at: now, slots: VecDeque::new() }
        });
        if probe.repeat_at <= now {
            probe.repeat_at = now.after(PROBE_INTERVAL);
            let (ticket, proposal) = (probe.ticket, Proposal::Commands(Bytes::new()));
            self.actions.push(GatewayAction::Send(LocalMessage::Propose { ticket, proposal }));
        }
        self.probe = Some(probe);
    }
}

impl ClusterEvidence {
    /// A second process with a wrong data directory must not displace a node that works.
    fn refuse_rejoin(&self, me: NodeId, node: NodeId) -> Option<String> {
        let runs = node == me || self.reached.contains(&node);
        let text = || format!("node {} still runs as another process: stop one of them", node.0);
        self.rejoin_obstacle.clone().or_else(|| runs.then(text))
    }

    fn condition(
        &self,
        me: NodeId,
        node: NodeId,
        role: MemberRole,
        probe: Slot,
    ) -> MemberCondition {
        if node == me {
            return MemberCondition::Ready;
        }
        let follows = |last: &&Heartbeat| last.leader.is_some_and(|ballot| ballot.node == me);
        let last = self.heartbeats.get(&node).filter(|_| self.reached.contains(&node));
        match last.filter(follows) {
            None => MemberCondition::Unreachable,
            Some(last) if last.full => MemberCondition::Full,
            Some(last) if role.learns() && last.next <= probe => MemberCondition::Lagging,
            Some(last) if role.accepts() && last.synced.next <= probe => MemberCondition::Unsynced,
            Some(last) if role.leads() && !last.can_lead => MemberCondition::CannotLead,
            Some(_) => MemberCondition::Ready,
        }
    }
}
