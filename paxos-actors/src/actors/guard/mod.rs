//! The guard: the leader proposes a membership change, or begins an operator's transfer, only if
//! the cluster works afterwards.
//!
//! Heartbeats alone do not show that: a node or a link may have failed just before the request, and
//! an idle disk may hang unnoticed. So the leader surveys the links after the request. For a change
//! it also proposes an empty batch, the probe. It counts only the members that then report that
//! they have synced and learned this slot.
//!
//! Each time limit here is a floor, and grows with the pace of the cluster.

pub(super) mod leader_evidence;
pub(super) mod link_survey;
mod probe;
mod readiness;
#[cfg(test)]
mod tests;

use std::time::Duration;

use paxos_core::internal::{ClusterEvidence, Reconfigure, SurveyRound};
use paxos_core::{LocalMessage, NodeId, Slot, Time};
use paxos_net::protocol::Refused;

use leader_evidence::LeaderEvidence;
use link_survey::NodeSurvey;
use probe::ChangeProbe;
use readiness::Readiness;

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

/// A membership change that waits for the guard.
#[derive(Debug)]
pub(super) struct GuardedChange {
    /// The ticket for its probe. With a new ticket, the guard begins again.
    pub(super) ticket: u64,
    pub(super) change: Reconfigure,
    pub(super) deadline: Time,
}

/// A leadership transfer that waits for the guard.
#[derive(Clone, Copy, Debug)]
pub(super) struct GuardedTransfer {
    /// The successor that the operator has named.
    pub(super) to: Option<NodeId>,
    /// When it began to wait.
    pub(super) since: Time,
    pub(super) deadline: Time,
}

/// What the guard says about a request.
#[derive(Debug, PartialEq)]
pub(super) enum GuardVerdict<T> {
    Pass(T),
    Refuse(Refused),
    /// Send these messages, and ask again with newer evidence.
    Wait(GuardMessages),
}

/// The messages with which the guard collects evidence.
#[derive(Debug, Default, PartialEq)]
pub(super) struct GuardMessages {
    /// To all peers.
    pub(super) round: Option<SurveyRound>,
    /// To the proposer of this node.
    pub(super) probe: Option<LocalMessage>,
}

/// Decides about one change and one transfer at a time. Pure, like a role: time is an argument.
#[derive(Debug, Default)]
pub(super) struct ChangeGuard {
    /// Followers take part in the surveys too, so their gateways pass it the rounds that arrive.
    pub(super) survey: NodeSurvey,
    /// When this node began its last round.
    surveyed: Option<Time>,
    probe: Option<ChangeProbe>,
}

impl ChangeGuard {
    /// Decides whether the leader may propose a change.
    pub(super) fn check_change(
        &mut self,
        now: Time,
        request: &GuardedChange,
        evidence: &LeaderEvidence,
    ) -> GuardVerdict<()> {
        let mut probe = match self.probe.take() {
            Some(probe) if probe.ticket() == request.ticket => probe,
            _ => ChangeProbe::new(now, request.ticket),
        };
        probe.update(now, evidence);
        match self.judge(now, request, &probe, evidence) {
            Some(Ok(())) => GuardVerdict::Pass(()),
            Some(Err(why)) if request.rejoining_node().is_some() => {
                GuardVerdict::Refuse(Refused::Rejoin { why })
            }
            Some(Err(why)) => GuardVerdict::Refuse(Refused::UnsafeChange { why }),
            None => {
                let round = self.next_round(now, probe.began(), evidence);
                let probe = self.probe.insert(probe).next_copy(now);
                GuardVerdict::Wait(GuardMessages { round, probe })
            }
        }
    }

    /// Decides whether the leader may begin a transfer, and which successor it has to name.
    ///
    /// A transfer has no probe, because it must also work while the leader cannot write. The
    /// election role waits for the successor to catch up.
    pub(super) fn check_transfer(
        &mut self,
        now: Time,
        request: GuardedTransfer,
        evidence: &LeaderEvidence,
    ) -> GuardVerdict<Option<NodeId>> {
        let GuardedTransfer { to, since, deadline } = request;
        let me = evidence.me();
        let patience = TRANSFER_SILENCE_MIN.max(PACES * evidence.pace);
        let is_final = now.since(since) >= patience || deadline <= now;
        let readiness = Readiness::new(evidence.present(), self.members(evidence, since, None));
        let successor = readiness.choose_successor(me, to, |node| evidence.progress_of(node));
        // With further answers, the election role may be free to choose.
        if successor != Ok(to) && !is_final {
            let round = self.next_round(now, since, evidence);
            return GuardVerdict::Wait(GuardMessages { round, probe: None });
        }
        match successor {
            Ok(to) => GuardVerdict::Pass(to),
            Err(why) => {
                let why = format!("{me} continues to lead: {why}");
                GuardVerdict::Refuse(Refused::TransferFailed { why })
            }
        }
    }

    /// The proposer has assigned a slot to a proposal, which may be the probe.
    pub(super) fn on_proposed(&mut self, now: Time, ticket: u64, slot: Slot) {
        if let Some(probe) = &mut self.probe
            && probe.ticket() == ticket
        {
            probe.add_slot(now, slot);
        }
    }

    /// `None` while the change has to wait. Fails with the text for the operator.
    fn judge(
        &self,
        now: Time,
        request: &GuardedChange,
        probe: &ChangeProbe,
        evidence: &LeaderEvidence,
    ) -> Option<Result<(), String>> {
        let GuardedChange { change, deadline, .. } = request;
        let waited = now.since(probe.began());
        let rejoining = request.rejoining_node();
        // With the probe, this node has applied all changes that preceded the request.
        let Some(took) = probe.took() else {
            let gives_up = rejoining.is_some() && waited >= REJOIN_PROBE_MAX;
            return gives_up
                .then(|| Err("the cluster chooses no commands: see `status`".to_owned()));
        };
        if let Some(why) = rejoining.and_then(|node| evidence.refuse_rejoin(node)) {
            return Some(Err(why));
        }
        // The replicas reject an invalid change, with their own reason.
        if evidence.configurations.changed(change.base, change).is_err() {
            return Some(Ok(()));
        }
        let next = &change.membership;
        let mut members = self.members(evidence, probe.since(), Some(probe.slot()?));
        if next.candidates().any(|node| node == evidence.me()) {
            members.keep_leader(evidence.me());
        }
        let readiness = Readiness::new(evidence.present(), members);
        let verdict = match rejoining {
            Some(_) => readiness.check_rejoin().and_then(|()| has_time_for(now, *deadline, took)),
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
        (waited >= patience || (verdict.is_err() && *deadline <= now)).then_some(verdict)
    }

    /// The conditions of the members, and the links that have worked since this time.
    fn members(
        &self,
        evidence: &LeaderEvidence,
        since: Time,
        probe: Option<Slot>,
    ) -> ClusterEvidence {
        evidence.since(&self.survey.answers(evidence.me(), &evidence.links), since, probe)
    }

    /// Begins a round, unless a recent one has begun at `since` or later.
    fn next_round(
        &mut self,
        now: Time,
        since: Time,
        evidence: &LeaderEvidence,
    ) -> Option<SurveyRound> {
        if self.surveyed.is_some_and(|last| since <= last && now < last.after(REPEAT_INTERVAL)) {
            return None;
        }
        self.surveyed = Some(now);
        let round = SurveyRound { ballot: evidence.ballot, began: now };
        self.survey.begin(round);
        Some(round)
    }
}

impl GuardedChange {
    /// The node that asks for its own rejoin with this change.
    pub(super) fn rejoining_node(&self) -> Option<NodeId> {
        Reconfigure::rejoining_node(&self.change.by)
    }
}

/// A life is lost if the answer to its rejoin comes too late.
fn has_time_for(now: Time, deadline: Time, commit_time: Duration) -> Result<(), String> {
    if now.after(2 * commit_time) > deadline {
        return Err("the cluster is too slow to answer within the time of the request".to_owned());
    }
    Ok(())
}
