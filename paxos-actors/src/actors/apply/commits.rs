//! Decides when a replica commits to its database, and when it gives a view to the snapshot store.

use std::time::Duration;

use paxos_core::{Slot, SnapshotSchedule};
use tokio::time::Instant;

use crate::database::DatabaseError;
use crate::runtime::database_folder::DatabaseFolder;
use crate::runtime::exports::ViewUse;
use crate::runtime::messages::SnapshotInput;
use crate::runtime::router::Router;
use crate::runtime::service::{AnyReplica, BoxedReplica};

/// A transfer has ended after this time without a request. A comparison would hold it up.
const TRANSFER_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The commits of a replica. Small ones keep pauses and the replay after a crash short. Those at
/// which a service in memory would take a snapshot also allow a trim.
pub(crate) struct Committer {
    pub(crate) folder: DatabaseFolder,
    commit_bytes: u64,
    every_bytes: u64,
    /// The size of the last head. A commit waits for as many bytes of values.
    head_bytes: u64,
    /// States are compared when the log passes a multiple of this. It follows the size of the
    /// database, as the interval of snapshots does.
    comparison_bytes: u64,
    /// The size of the log at the last commit, and at the last call.
    committed: u64,
    seen: u64,
}

impl Committer {
    /// `log_bytes` is the size of the log at the last commit.
    pub(crate) fn new(
        folder: DatabaseFolder,
        commit_bytes: u64,
        every_bytes: u64,
        log_bytes: u64,
    ) -> Self {
        let comparison_bytes = comparison_bytes(&folder, every_bytes);
        let (committed, seen) = (log_bytes, log_bytes);
        Committer {
            folder,
            commit_bytes,
            every_bytes,
            head_bytes: 0,
            comparison_bytes,
            committed,
            seen,
        }
    }

    /// Lets an imported replica take the place of the live one.
    pub(super) fn replace(
        &mut self,
        live: &mut BoxedReplica,
        imported: BoxedReplica,
        router: &Router,
    ) -> Result<(), DatabaseError> {
        let _closed = router.view_gate.close();
        router.exports().lock().cancel_view();
        self.folder.replace(live, imported)?;
        let (folder, log_bytes) = (self.folder.clone(), live.log_bytes().unwrap_or(0));
        *self = Committer::new(folder, self.commit_bytes, self.every_bytes, log_bytes);
        Ok(())
    }

    /// Call it after each slot, and after each input.
    pub(super) fn commit_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
        router: &Router,
    ) -> Result<(), DatabaseError> {
        let exports = router.exports();
        let (next, log_bytes) = (replica.next(), replica.log_bytes().unwrap_or(0));
        let view_use = self.begin_view(router, next, log_bytes);
        let allows_trim = schedule.due().is_some() || view_use == Some(ViewUse::Export);
        let is_full = log_bytes - self.committed >= self.commit_bytes.max(self.head_bytes).max(1);
        if !allows_trim && !is_full && view_use.is_none() {
            return Ok(());
        }
        let head = self.folder.commit(replica)?;
        (self.committed, self.head_bytes) = (log_bytes, head.len() as u64);
        if allows_trim {
            schedule.on_stored(self.head_bytes);
            self.comparison_bytes = comparison_bytes(&self.folder, self.every_bytes);
            *router.load.snapshot_stored.lock() = Some(Instant::now());
            let mut exports = exports.lock();
            exports.retention.add(next, log_bytes, view_use == Some(ViewUse::Export));
            router.send_local(exports.stored());
        }
        if view_use.is_some() {
            let view = self.folder.view(replica)?;
            exports.lock().view = Some((next, head, view));
            router
                .send_to_snapshot_store(SnapshotInput::Create { values: Vec::new(), state: None });
        }
        Ok(())
    }

    /// The purpose of a view, if one is due. The snapshot store has one at a time.
    fn begin_view(&mut self, router: &Router, next: Slot, log_bytes: u64) -> Option<ViewUse> {
        let before = std::mem::replace(&mut self.seen, log_bytes);
        let mut exports = router.exports().lock();
        if exports.running.is_some() {
            return None;
        }
        let is_new = next > exports.retention.exported_end().max(Slot::FIRST);
        let is_due = log_bytes / self.comparison_bytes > before / self.comparison_bytes
            && exports.served_at.is_none_or(|at| at.after(TRANSFER_PAUSE_MAX) < router.clock.now());
        let is_wanted = std::mem::take(&mut exports.is_wanted);
        if is_wanted && is_new {
            exports.running = Some(ViewUse::Export);
        } else if is_wanted || is_due {
            // A database can be damaged after its export, without any command.
            exports.running = Some(ViewUse::Comparison);
        }
        exports.running
    }
}

fn comparison_bytes(folder: &DatabaseFolder, every_bytes: u64) -> u64 {
    let every_bytes = every_bytes.max(1);
    every_bytes << (folder.bytes() / every_bytes).max(1).ilog2()
}
