//! The guard: the leader proposes a membership change, or begins an operator's transfer, only if
//! the cluster works afterwards.
//!
//! Heartbeats alone do not show that: a node or a link may have failed just before the request, and
//! an idle disk may hang unnoticed. So the leader surveys the links after the request. For a change
//! it also proposes an empty batch, the probe. It counts only the members that then report that
//! they have synced and learned this slot.
//!
//! Each time limit here is a floor, and grows with the pace of the cluster.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Origin, Reconfigure};
use paxos_core::{LocalMessage, NodeId, Proposal, Slot, Time};
use paxos_net::internal::{Call, Response};
use paxos_net::protocol::Refused;

use super::transfers::HeldTransfer;
use super::{GatewayAction, RequestTable};
use crate::actors::gateway::pending::{Connection, Pending};
use crate::actors::guard::leader_evidence::LeaderEvidence;
use crate::actors::guard::readiness::Readiness;

/// The probe and the survey are repeated at this interval. No `Accept` is repeated for a chosen
/// slot, and a round can be dropped.
const REPEAT_INTERVAL: Duration = Duration::from_millis(250);

/// A change waits this long for a silent node or link, because the node may be starting. It waits
/// for a lagging node until the deadline of its request.
const SILENCE_MIN: Duration = Duration::from_secs(3);

/// The same for a transfer.
const TRANSFER_SILENCE_MIN: Duration = Duration::from_secs(1);

/// While a change waits, members must keep up with the probes and rounds that are this old.
const LAG_MIN: Duration = Duration::from_secs(5);

/// These three times are at least this many times the pace.
const PACES: u32 = 6;

/// A learner does not confirm its sync of the probe. This long after it has begun the sync, it
/// reports one that hangs.
const STALL_NOTICE: Duration = Duration::from_millis(1300);

/// The least time for the way of the probe to a learner, and for the way of that report.
const STALL_REPORT_MIN: Duration = Duration::from_millis(450);

/// The request of a rejoin has a long timeout, so the guard limits the wait for the probe. No
/// command can wait longer.
const REJOIN_PROBE_MAX: Duration = Duration::from_secs(60);

/// The probe for the first waiting change.
#[derive(Debug)]
pub(super) struct ChangeProbe {
    request: (Connection, u64),
    ticket: u64,
    began: Time,
    repeat_at: Time,
    /// The times and slots of its copies. Members must report the first of them.
    slots: VecDeque<(Time, Slot)>,
    /// Links must have worked since this time.
    since: Time,
    /// The time until the first copy was applied here.
    took: Option<Duration>,
}

impl ChangeProbe {
    pub(super) fn add_slot(&mut self, now: Time, ticket: u64, slot: Slot) {
        if ticket == self.ticket {
            self.slots.push_back((now, slot));
        }
    }

    /// Notes when the first copy is applied, and drops those that all members should have by now.
    fn update(&mut self, now: Time, evidence: &LeaderEvidence) {
        let is_applied =
            |copy: Option<&(Time, Slot)>| copy.is_some_and(|(_, slot)| *slot < evidence.next);
        if self.took.is_none() && is_applied(self.slots.front()) {
            self.took = Some(now.since(self.began));
        }
        let lag_max = self.lag_max(evidence);
        while is_applied(self.slots.get(1)) && self.slots[0].0.after(lag_max) <= now {
            self.since = self.slots[0].0;
            self.slots.pop_front();
        }
    }

    /// An idle cluster has not measured its pace recently, so the probe counts too.
    fn pace(&self, evidence: &LeaderEvidence) -> Duration {
        evidence.pace.max(self.took.unwrap_or_default())
    }

    fn lag_max(&self, evidence: &LeaderEvidence) -> Duration {
        LAG_MIN.max(PACES * self.pace(evidence))
    }
}

impl RequestTable {
    /// Whether a request waits for [`Self::guard_requests`].
    pub(crate) fn has_request_to_guard(&self) -> bool {
        self.has_change_to_guard() || self.transfers.first_held().is_some()
    }

    /// The node that rejoins by the first waiting change.
    pub(crate) fn rejoining_node(&self) -> Option<NodeId> {
        self.queues.first_change()?.rejoining_node()
    }

    /// Collects evidence for the first waiting change and the first transfer, and then passes or
    /// refuses them. Call it before each tick, which would refuse an expired request without the
    /// reason.
    pub(crate) fn guard_requests(&mut self, now: Time, evidence: &LeaderEvidence) {
        if self.has_change_to_guard() {
            self.guard_change(now, evidence);
        }
        self.guard_transfer(now, evidence);
    }

    fn has_change_to_guard(&self) -> bool {
        self.queues.first_change().is_some()
            && self.leader.node() == Some(self.me)
            && self.proposals.is_log_open()
    }

    fn guard_change(&mut self, now: Time, evidence: &LeaderEvidence) {
        if let Some(probe) = &mut self.probe {
            probe.update(now, evidence);
        }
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
    fn verdict(&self, now: Time, evidence: &LeaderEvidence) -> Option<Result<(), String>> {
        let pending = self.queues.first_change()?;
        let probe = self.probe.as_ref().filter(|probe| probe.request == pending.key())?;
        let waited = now.since(probe.began);
        let rejoining = pending.rejoining_node();
        // With the probe, this node has applied all changes that preceded the request.
        let Some(took) = probe.took else {
            let gives_up = rejoining.is_some() && waited >= REJOIN_PROBE_MAX;
            return gives_up
                .then(|| Err("the cluster chooses no commands: see `status`".to_owned()));
        };
        if let Some(why) = rejoining.and_then(|node| evidence.refuse_rejoin(node)) {
            return Some(Err(why));
        }
        let change = self.change_of(pending)?;
        // The replicas reject an invalid change, with their own reason.
        if evidence.configurations.changed(change.base, &change).is_err() {
            return Some(Ok(()));
        }
        let next = &change.membership;
        let (_, slot) = *probe.slots.front()?;
        let mut members = evidence.since(probe.since, Some(slot));
        if next.candidates().any(|node| node == self.me) {
            members.keep_leader(self.me);
        }
        let readiness = Readiness::new(evidence.present(), members);
        let verdict = match rejoining {
            Some(_) => readiness.check_rejoin().and_then(|()| has_time_for(now, pending, took)),
            None => readiness.check(next),
        };
        let pace = probe.pace(evidence);
        let patience = match verdict {
            Ok(()) if readiness.relies_on_learner(next) || readiness.relies_on_failure(next) => {
                STALL_NOTICE + STALL_REPORT_MIN.max(took + evidence.report_time)
            }
            Ok(()) => Duration::ZERO,
            Err(_) if !readiness.suffices_after_catching_up(next) => SILENCE_MIN.max(PACES * pace),
            // The node asks again. Until then, other changes get their turn.
            Err(_) if rejoining.is_some() => probe.lag_max(evidence),
            Err(_) => Duration::MAX,
        };
        // The deadline ends the wait for a refusal. It must not let a change pass early.
        (waited >= patience || (verdict.is_err() && pending.deadline <= now)).then_some(verdict)
    }

    fn change_of(&self, pending: &Pending) -> Option<Reconfigure> {
        let Call::Reconfigure(request) = &pending.call else { return None };
        Some(Reconfigure {
            base: request.base,
            membership: request.membership.clone(),
            origin: Origin { node: self.me, incarnation: self.incarnation, number: 0 },
            by: pending.identity.to_string(),
        })
    }

    fn probe_members(&mut self, now: Time) {
        let Some(request) = self.queues.first_change().map(Pending::key) else { return };
        let mut probe = match self.probe.take() {
            Some(probe) if probe.request == request => probe,
            _ => ChangeProbe {
                request,
                ticket: self.next_ticket(),
                began: now,
                repeat_at: now,
                slots: VecDeque::new(),
                since: now,
                took: None,
            },
        };
        self.survey_links(now, probe.began);
        if probe.repeat_at <= now {
            probe.repeat_at = now.after(REPEAT_INTERVAL);
            let proposal = Proposal::Commands(Bytes::new());
            let message = LocalMessage::Propose { ticket: probe.ticket, proposal };
            self.actions.push(GatewayAction::Send(message));
        }
        self.probe = Some(probe);
    }

    /// A transfer has no probe, because it must also work while the leader cannot write. The
    /// election role waits for the successor to catch up.
    fn guard_transfer(&mut self, now: Time, evidence: &LeaderEvidence) {
        let Some(HeldTransfer { pending, to, since }) = self.transfers.first_held() else { return };
        let since = *since;
        let patience = TRANSFER_SILENCE_MIN.max(PACES * evidence.pace);
        let is_final = now.since(since) >= patience || pending.deadline <= now;
        let readiness = Readiness::new(evidence.present(), evidence.since(since, None));
        let verdict = readiness.choose_successor(self.me, *to, |node| evidence.progress_of(node));
        // With further answers, the election role may be free to choose.
        if verdict != Ok(*to) && !is_final {
            return self.survey_links(now, since);
        }
        let Some(pending) = self.transfers.take_first_held() else { return };
        match verdict {
            Ok(to) => self.actions.push(GatewayAction::Send(self.transfers.start(pending, to))),
            Err(why) => {
                let why = format!("{} continues to lead: {why}", self.me);
                self.finish(pending, Response::Refused(Refused::TransferFailed { why }));
            }
        }
    }

    /// Begins a round, unless a recent one has begun at `since` or later.
    fn survey_links(&mut self, now: Time, since: Time) {
        if self.surveyed.is_none_or(|last| last < since || last.after(REPEAT_INTERVAL) <= now) {
            self.surveyed = Some(now);
            self.actions.push(GatewayAction::Survey(now));
        }
    }
}

/// A life is lost if its answer comes too late.
fn has_time_for(now: Time, rejoin: &Pending, commit_time: Duration) -> Result<(), String> {
    if now.after(2 * commit_time) > rejoin.deadline {
        return Err("the cluster is too slow to answer within the time of the request".to_owned());
    }
    Ok(())
}
