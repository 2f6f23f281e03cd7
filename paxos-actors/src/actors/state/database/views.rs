//! Decides when the apply actor lends a view of its database to the snapshot store.

use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use bytes::Bytes;
use paxos_core::Slot;
use paxos_core::internal::{ComparisonInput, LogDigest, UpkeepInput};

use super::exports::ExportInput;
use super::removals::{ExportRoom, unused_through};
use super::transfer::{DatabaseTransfer, LentView, ViewUse};
use crate::actors::snapshot_store::StoreJob;
use crate::database::View;
use crate::log::DiskSpace;
use crate::runtime::snapshot_status::ExportStatus;

/// A transfer has ended after this time without a request. A comparison would hold it up.
const TRANSFER_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The snapshot store has one view at a time.
pub(crate) struct ViewLender {
    transfer: DatabaseTransfer,
    snapshot_store: Recipient<StoreJob>,
    lent: Option<Arc<LentView>>,
    /// The number of views so far.
    count: u64,
    /// The requests that were answered without an export. The status shows that only later.
    answered: u64,
    /// The number of removals so far. The files in the status are outdated until it shows as many.
    removals: u64,
    /// The log has ordered a comparison of the state before this slot, and no view has served it.
    ordered: Option<Slot>,
}

impl ViewLender {
    pub(crate) fn new(transfer: DatabaseTransfer, snapshot_store: Recipient<StoreJob>) -> Self {
        ViewLender {
            transfer,
            snapshot_store,
            lent: None,
            count: 0,
            answered: 0,
            removals: 0,
            ordered: None,
        }
    }

    /// The log orders a comparison of the state before slot `next`. It takes the place of a running
    /// one. Otherwise a slow replica would miss it, and ask for the next while its peers are busy.
    pub(super) fn order_comparison(&mut self, next: Slot) {
        self.ordered = Some(next);
        if self.lent.as_ref().is_some_and(|lent| lent.purpose == ViewUse::Comparison) {
            self.recall();
        }
    }

    /// The purpose of a view of every slot below `next`, if one is due.
    pub(super) fn due(&mut self, next: Slot, is_comparison_due: bool) -> Option<ViewUse> {
        let router = &self.transfer.router;
        let status = *router.exports.borrow();
        self.lent.take_if(|lent| lent.number <= status.ended_view);
        if self.lent.is_some() || status.removals < self.removals {
            return None;
        }
        if self.ordered.take_if(|ordered| *ordered < next).is_some() {
            router.upkeep.send(UpkeepInput::Comparison(ComparisonInput::Missed));
        }
        if status.is_pending() && self.answered < status.requested {
            if next > status.end.max(Slot::FIRST) {
                let export = ViewUse::Export { requests: status.requested };
                return self.make_room(&status).then_some(export);
            }
            self.answer(status.requested, true);
            // A database can be damaged after its export, without any command.
            return Some(ViewUse::Comparison);
        }
        let compares = is_comparison_due
            && status.served_at.is_none_or(|at| at.after(TRANSFER_PAUSE_MAX) < router.clock.now());
        (compares || self.ordered.is_some()).then_some(ViewUse::Comparison)
    }

    /// Call it once a second.
    pub(super) fn remove_unused_exports(&mut self) {
        let router = &self.transfer.router;
        let status = *router.exports.borrow();
        let is_short = router.backpressure.database_space() != DiskSpace::Enough;
        if status.removals == self.removals
            && let Some(through) = unused_through(&status, router.clock.now(), is_short)
        {
            self.remove_exports(through);
        }
    }

    /// The disk has no room for the commit of a further export. A running export ends first.
    pub(super) fn refuse_requests(&mut self) {
        let status = *self.transfer.router.exports.borrow();
        self.lent.take_if(|lent| lent.number <= status.ended_view);
        let is_exporting =
            self.lent.as_ref().is_some_and(|lent| lent.purpose != ViewUse::Comparison);
        if !is_exporting && status.is_pending() && self.answered < status.requested {
            self.answer(status.requested, false);
        }
    }

    /// Returns the call that passes the view to the snapshot store. Any thread can make it.
    pub(super) fn lend(
        &mut self,
        view: View,
        purpose: ViewUse,
        log: LogDigest,
        head: Bytes,
    ) -> impl FnOnce() + Send + use<> {
        self.ordered = None;
        self.count += 1;
        let lent = Arc::new(LentView::new(self.count, view, purpose, log, head));
        self.lent = Some(lent.clone());
        let transfer = self.transfer.clone();
        let job = StoreJob(Box::new(move |store| transfer.use_view(store, &lent)));
        let snapshot_store = self.snapshot_store.clone();
        move || snapshot_store.do_send(job)
    }

    /// Call it before the database is closed. The next view makes up for an interrupted export.
    pub(super) fn recall(&mut self) {
        if let Some(lent) = self.lent.take() {
            lent.recall();
        }
    }

    pub(super) fn export_actor(&self) -> Recipient<ExportInput> {
        self.transfer.exports.clone()
    }

    /// Returns whether an export can begin. The stored one stays until then if the disk has room
    /// for the new one and for a compaction.
    fn make_room(&mut self, status: &ExportStatus) -> bool {
        let DatabaseTransfer { folder, router, .. } = &self.transfer;
        let room = ExportRoom::of(status, router.clock.now());
        if room == ExportRoom::Borrow || folder.has_space_for(2 * folder.bytes()) {
            return true;
        }
        if room == ExportRoom::RemoveStored {
            self.remove_exports(status.durable_end);
        }
        false
    }

    fn remove_exports(&mut self, through: Slot) {
        self.removals += 1;
        let transfer = self.transfer.clone();
        self.snapshot_store.do_send(StoreJob(Box::new(move |store| {
            transfer.remove_exports(&mut store.files(), through)?;
            transfer.exports.do_send(ExportInput::Removed);
            Ok(())
        })));
    }

    fn answer(&mut self, requests: u64, has_space: bool) {
        self.answered = requests;
        self.transfer.exports.do_send(ExportInput::Answered { requests, has_space });
    }
}

impl Drop for ViewLender {
    fn drop(&mut self) {
        self.recall();
    }
}
