//! Carries out an operator's order to keep the state of one node.
//!
//! 1. That node has the order in its reports, and asks for a comparison.
//! 2. Each replica that differs from it stops serving, pauses, and reports its slot.
//! 3. The kept node saves its live state at a later slot. So no replica goes backwards, which
//!    drops require.
//! 4. The paused replicas fetch that snapshot, from the kept node alone. They serve again when the
//!    next comparison agrees.
//! 5. Each replica that has had the kept state all along saves it. A replay may not reproduce that
//!    state, and the node would then refuse to start.
//!
//! Each replica obeys an order once, at its first comparison with the kept node, and then returns
//! to the ranking. The order is in no log and on no disk. So it cannot overwrite a replica that
//! differs later, which may then be the correct one.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::{PATIENCE, StateComparison};
use crate::base::ids::{NodeId, Slot, Time};
use crate::protocol::comparison::{KeepOrder, KeepProgress, LiveDigest, StateReport};
use crate::protocol::effect::Input;
use crate::upkeep::routing::UpkeepEffect;

/// Identifies an order by its slot and its node. The highest one is in force.
type OrderId = (Slot, NodeId);

/// The copy that this replica makes for an order.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptStateCopy {
    order: OrderId,
    /// The snapshot must cover the slots below this one; `None` until the kept node names one.
    snapshot_end: Option<Slot>,
}

impl KeptStateCopy {
    pub(super) fn source(&self) -> NodeId {
        self.order.1
    }
}

impl StateComparison {
    pub(super) fn on_keep(&mut self, now: Time, from: Slot) {
        if self.own.order.is_none_or(|order| order.from < from) {
            // If the operator has only started the command again, its copies continue.
            let snapshot_end = self.own.order.and_then(|order| order.snapshot_end);
            self.own.order = Some(KeepOrder { from, snapshot_end });
            self.order_times.0 = now;
            self.ask_for_comparison(from);
        }
        self.order_times.1 = now.after(PATIENCE);
    }

    pub(super) fn on_paused(&mut self, next: Slot) {
        if self.copy.is_some() {
            self.own.paused_at = Some(next);
        }
    }

    /// A fetched state has replaced the replica.
    pub(super) fn finish_copy(&mut self, out: &mut Vec<UpkeepEffect>) {
        // Before that, it was an ordinary snapshot of any peer.
        if let Some(KeptStateCopy { order, snapshot_end: Some(_) }) = self.copy {
            self.own.obeyed = Some(order);
        }
        self.end_copy(out);
    }

    /// Returns whether this replica has yet to complete an order. Until then, it ranks no states.
    pub(super) fn follow_orders(&mut self, now: Time, out: &mut Vec<UpkeepEffect>) -> bool {
        let has_copies = self.reports(now).any(|(_, report)| report.paused_at.is_some());
        if self.order_times.1 <= now && !has_copies {
            self.own.order = None;
        }
        // A copy can take hours, so it waits for a silent source instead of beginning again.
        let source = self.copy.and_then(|copy| self.peers.get_key_value(&copy.source()));
        let reports = self.reports(now).chain(source.map(|(node, peer)| (*node, &peer.report)));
        let orders = reports.filter(|(node, _)| !self.has_other_program(*node));
        let order = orders.filter_map(|(node, report)| Some((report.order?.from, node))).max();
        if self.copy.is_some_and(|copy| Some(copy.source()) != order.map(|(_, kept)| kept)) {
            self.end_copy(out);
        }
        let Some((from, kept)) = order else {
            self.save_at = None;
            return false;
        };
        let is_open = self.own.obeyed != order;
        if kept == self.me {
            self.save_for_copies(now, out);
            if is_open {
                self.prevail(now, from);
            }
        } else {
            self.own.order = None;
            if is_open {
                self.obey((from, kept), out);
            }
        }
        // The kept node saves its state for the copies anyway.
        let saves_for_copies = kept == self.me && has_copies;
        if self.own.obeyed == order && self.own.saved <= from && !saves_for_copies {
            self.save_kept_state(now, out);
        } else {
            self.save_at = None;
        }
        is_open
    }

    /// The slot of the own order, and how far each replica is with it.
    pub(super) fn keep_progress(
        &self,
        now: Time,
    ) -> Option<(Slot, BTreeMap<NodeId, KeepProgress>)> {
        let from = self.own.order?.from;
        // A node that has just started has no reports yet.
        let is_early = now < self.order_times.0.after(PATIENCE);
        let unheard = if is_early { KeepProgress::Comparing } else { KeepProgress::Silent };
        let mut progress = BTreeMap::from_iter(self.receivers().map(|node| (node, unheard)));
        for (node, report) in self.reports(now) {
            progress.insert(node, self.progress_of(report, from));
        }
        Some((from, progress))
    }

    fn progress_of(&self, report: &StateReport, from: Slot) -> KeepProgress {
        if report.program != self.own.program {
            return KeepProgress::Incomparable;
        }
        if report.paused_at.is_some() {
            return KeepProgress::Copying;
        }
        let has_obeyed = report.obeyed == Some((from, self.me));
        match self.newest_pair(report, from).map(|(own, other)| own.agrees_with(&other)) {
            Some(None) => KeepProgress::Incomparable,
            _ if !has_obeyed => KeepProgress::Comparing,
            Some(Some(true)) if report.difference.is_none() => {
                if report.saved > from {
                    KeepProgress::Agrees
                } else {
                    KeepProgress::Saving
                }
            }
            Some(Some(false)) => KeepProgress::DiffersAgain,
            _ if self.has_stopped_again(from) => KeepProgress::DiffersAgain,
            _ => KeepProgress::Comparing,
        }
    }

    fn has_stopped_again(&self, from: Slot) -> bool {
        self.own.obeyed == Some((from, self.me)) && self.own.difference.is_some()
    }

    /// Two states must not serve at once, so the kept node resumes only when each peer has agreed
    /// or paused.
    fn prevail(&mut self, now: Time, from: Slot) {
        let order = Some((from, self.me));
        let is_undecided = |(node, report): (NodeId, &StateReport)| {
            let compares = self.progress_of(report, from) == KeepProgress::Comparing;
            node != self.me && compares && report.obeyed != order
        };
        if let Some(newest) = self.own.digests.back().filter(|digest| digest.next > from)
            && !self.reports(now).any(is_undecided)
        {
            // The digests of a peer that has fallen silent must not stop this node again.
            self.judged = newest.next.next();
            self.own.difference = None;
            self.own.obeyed = order;
        }
    }

    /// Saves the live state at a later slot than those of the paused replicas.
    fn save_for_copies(&mut self, now: Time, out: &mut Vec<UpkeepEffect>) {
        let paused_at = self.reports(now).filter_map(|(_, report)| report.paused_at).max();
        if let Some(paused_at) = paused_at
            && let Some(order) = &mut self.own.order
            && order.snapshot_end <= Some(paused_at)
        {
            if self.next > paused_at {
                order.snapshot_end = Some(self.next);
                out.push(UpkeepEffect::TakeSnapshot);
            } else {
                // The entry lets an idle log advance.
                self.ask_for_comparison(paused_at);
            }
        }
    }

    /// Repeats the request, because the store may be busy or its disk may be full.
    fn save_kept_state(&mut self, now: Time, out: &mut Vec<UpkeepEffect>) {
        if self.save_at.is_none_or(|at| at <= now) {
            self.save_at = Some(now.after(PATIENCE));
            out.push(UpkeepEffect::SaveLiveState);
        }
    }

    fn obey(&mut self, order @ (from, kept): OrderId, out: &mut Vec<UpkeepEffect>) {
        let report = &self.peers[&kept].report;
        if let Some(copy) = &mut self.copy {
            copy.order = order;
            let offered = report.order.and_then(|order| order.snapshot_end);
            if copy.snapshot_end.is_none()
                && self.own.paused_at.is_some_and(|at| Some(at) < offered)
            {
                copy.snapshot_end = offered;
            }
            // The repeats begin a fetch again that has made no progress.
            let fetch = copy.snapshot_end.map(|end| Input::FetchKeptState(Some((kept, end))));
            return out.extend(fetch.map(UpkeepEffect::Roles));
        }
        let Some((own, other)) = self.newest_pair(report, from) else { return };
        if own.agrees_with(&other).is_none() {
            return;
        }
        // Another order within a sequence stops no replica, but the operator wants this very state.
        if own.equals(&other) {
            self.judged = own.next;
            self.own.obeyed = Some(order);
        } else {
            self.conclude(own.next, Ordering::Less);
            self.copy = Some(KeptStateCopy { order, snapshot_end: None });
            out.push(UpkeepEffect::Pause(true));
        }
    }

    /// The own digest and that of a peer, of the newest common state after slot `from`.
    fn newest_pair(&self, report: &StateReport, from: Slot) -> Option<(LiveDigest, LiveDigest)> {
        let mut own = self.own.digests.iter().rev().take_while(|own| own.next > from);
        own.find_map(|own| Some((*own, *report.at(own.next)?)))
    }

    fn end_copy(&mut self, out: &mut Vec<UpkeepEffect>) {
        if self.copy.take().is_some() {
            self.own.paused_at = None;
            out.push(UpkeepEffect::Roles(Input::FetchKeptState(None)));
            out.push(UpkeepEffect::Pause(false));
        }
    }
}
