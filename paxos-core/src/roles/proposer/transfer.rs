//! Leadership transfer in the proposer. The leader stops accepting commands and waits until its
//! proposals are chosen. Then it gives up its ballot and sends `TimeoutNow` to the successor.

use crate::base::ids::{Ballot, NodeId, Time};
use crate::protocol::effect::{Effect, Refusal};
use crate::protocol::local::{LocalMessage, Resignation};
use crate::protocol::message::ElectionMessage;
use crate::protocol::routing::{Envelope, Message};
use crate::roles::invariants::assert_invariant;

use super::Proposer;

impl Proposer {
    /// Accepts no commands until `until`. Batches that have no slot yet are refused with
    /// [`Refusal::NotLeader`]. A late message for an earlier transfer does not shorten the pause.
    pub(super) fn pause_proposals(
        &mut self,
        now: Time,
        ballot: Ballot,
        until: Time,
        out: &mut Vec<Effect>,
    ) {
        let leadership = self
            .leadership
            .as_mut()
            .filter(|leadership| leadership.elected && leadership.ballot == ballot);
        let Some(leadership) = leadership.filter(|leadership| leadership.paused_until <= until)
        else {
            return;
        };
        leadership.paused_until = until;
        leadership.reported_all_chosen = false;
        for waiting in std::mem::take(&mut self.queue) {
            self.refuse(&waiting, Refusal::NotLeader, out);
        }
        self.report_all_chosen(now, out);
    }

    /// Whether every slot that was reported to this leader or proposed by it is chosen, and no more
    /// proposals will follow.
    fn all_proposals_chosen(&self, now: Time) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| {
            let all_chosen =
                self.next >= leadership.reported_end && self.next >= leadership.trimmed;
            now < leadership.paused_until
                && leadership.ready
                && leadership.in_flight.is_empty()
                && all_chosen
        })
    }

    pub(super) fn report_all_chosen(&mut self, now: Time, out: &mut Vec<Effect>) {
        let all_chosen = self.all_proposals_chosen(now);
        let next = self.next;
        let Some(leadership) = self.leadership.as_mut() else { return };
        if !all_chosen || leadership.reported_all_chosen {
            return;
        }
        leadership.reported_all_chosen = true;
        let ballot = leadership.ballot;
        out.push(self.local(LocalMessage::ProposalsChosen { ballot, next }));
    }

    /// Invariant: the leader gives up its ballot and its lease in the same step in which it sends
    /// `TimeoutNow`. It never uses either of them again. Checked by `transfer-ends-ballot` and
    /// `ballot-is-new`.
    pub(super) fn transfer_to(
        &mut self,
        now: Time,
        ballot: Ballot,
        to: NodeId,
        out: &mut Vec<Effect>,
    ) {
        if self.ballot() != Some(ballot) || !self.all_proposals_chosen(now) {
            return;
        }
        self.resign(Resignation::Transferred(to), out);
        // `resign` has no condition, and the lease is a part of the leadership.
        assert_invariant("transfer-ends-ballot", self.leadership.is_none());
        let message = Message::Election(ElectionMessage::TimeoutNow { ballot });
        out.push(Effect::Send(Envelope { from: self.me, to, message }));
    }
}
