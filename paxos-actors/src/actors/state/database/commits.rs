//! Decides when a replica commits to its database.
//!
//! Only a trim waits for the sync of a commit, because the log already makes each command durable.
//!
//! Each commit also stores all sessions and idempotency keys. If they take more than
//! `commit_bytes`, say 5 MiB, the next commit waits for 5 MiB of log, so that they are not
//! rewritten for a few changes. A ready store does not sync each commit, so a restart may apply up
//! to `snapshots.every_bytes` of log again.

use std::sync::mpsc;
use std::time::Duration;
use std::{fs, io};

use paxos_core::internal::SnapshotSchedule;
use paxos_core::{Slot, Time};

use super::exports::ExportInput;
use super::folder::{DatabaseFolder, database_of};
use super::heads::HeadWriter;
use super::transfer::ViewUse;
use super::views::ViewLender;
use crate::database::DatabaseError;
use crate::log::DiskSpace;
use crate::runtime::router::{Router, SharedRouter};
use crate::runtime::service::{AnyReplica, BoxedReplica};

/// While the disk is full, a node applies this many bytes of log after its last commit. The
/// database holds their changes in memory.
const UNCOMMITTED_MAX: u64 = 4 << 20;

/// After a commit for queries, the next one waits this many times as long as it took. So queries
/// take at most a third of the time of commands, even if the head is large.
const QUERY_COMMIT_PAUSE: u32 = 2;

/// A commit that has found no room is repeated after this time, plus a multiple of its own.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const RETRY_FACTOR: u32 = 4;

/// A database with spare copies also keeps a quarter of its size free, up to this many bytes. It
/// passes its limit before the leader notices, and the logs of the nodes differ in size. Without a
/// margin, the copies of a full database would never fit.
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// The commits of a replica. Small ones keep pauses and the replay after a crash short. Those at
/// which a service in memory would take a snapshot also allow a trim.
pub(crate) struct Committer {
    pub(crate) folder: DatabaseFolder,
    heads: HeadWriter,
    commit_bytes: u64,
    every_bytes: u64,
    /// The size of the last applied position. A commit waits for as many bytes of values.
    head_bytes: u64,
    /// States are compared when the log passes a multiple of this. It follows the size of the
    /// database, as the interval of snapshots does.
    comparison_bytes: u64,
    /// The size of the log at the last commit, and at the last call.
    committed: u64,
    seen: u64,
    /// The first slot after the last commit of this run.
    committed_next: Slot,
    /// The earliest time for the next commit for queries.
    query_commit_at: Time,
    /// When to repeat a commit that has found no room.
    retry_at: Option<Time>,
    /// In virtual time, nothing may depend on the speed of the database's own threads.
    pub(crate) has_threads: bool,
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
        Committer {
            folder,
            heads: HeadWriter::new(commit_bytes / 4),
            commit_bytes,
            every_bytes,
            head_bytes: 0,
            comparison_bytes,
            committed: log_bytes,
            seen: log_bytes,
            committed_next: Slot(0),
            query_commit_at: Time(0),
            retry_at: None,
            has_threads: true,
        }
    }

    /// Whether the replica must not apply further slots while the disk is full.
    pub(crate) fn is_at_limit(&self, replica: &dyn AnyReplica) -> bool {
        replica.log_bytes().unwrap_or(0) - self.committed >= UNCOMMITTED_MAX
    }

    /// Whether changes have to stay in memory for now.
    pub(super) fn lacks_room(&self, router: &Router) -> bool {
        self.retry_at.is_some() || router.backpressure.database_space() == DiskSpace::Full
    }

    /// Call it after each slot of the replay at a start. Returns false if the disk has no room.
    pub(crate) fn commit_if_wanted(
        &mut self,
        replica: &mut dyn AnyReplica,
    ) -> Result<bool, DatabaseError> {
        // A program with other types does not start, and must leave the data as it is.
        let is_due = wants_commit(replica) && replica.type_conflict().is_none();
        Ok(!is_due || self.try_commit(replica)?)
    }

    /// Lets an imported replica take the place of the live one.
    pub(super) fn replace(
        &mut self,
        live: &mut BoxedReplica,
        imported: BoxedReplica,
    ) -> Result<(), DatabaseError> {
        self.folder.replace(live, imported)?;
        let folder = self.folder.clone();
        let log_bytes = live.log_bytes().unwrap_or(0);
        let mut new = Committer::new(folder, self.commit_bytes, self.every_bytes, log_bytes);
        std::mem::swap(&mut new.heads, &mut self.heads);
        *self = Committer { has_threads: self.has_threads, ..new };
        Ok(())
    }

    /// Call it after each slot, and after each input.
    pub(super) fn commit_if_due(
        &mut self,
        replica: &mut dyn AnyReplica,
        schedule: &mut SnapshotSchedule,
        views: &mut ViewLender,
        router: &SharedRouter,
    ) -> Result<(), DatabaseError> {
        if self.lacks_room(router) {
            views.refuse_requests();
            return Ok(());
        }
        let next = replica.next();
        let log_bytes = replica.log_bytes().unwrap_or(0);
        let before = std::mem::replace(&mut self.seen, log_bytes);
        let is_comparison_due = log_bytes / self.comparison_bytes > before / self.comparison_bytes;
        let view_use = views.due(next, is_comparison_due);
        let allows_trim =
            schedule.due().is_some() || matches!(view_use, Some(ViewUse::Export { .. }));
        let is_full = log_bytes - self.committed >= self.commit_bytes.max(self.head_bytes).max(1)
            || wants_commit(replica)
            || !self.heads.old_journals.is_empty();
        if !allows_trim && !is_full && view_use.is_none() {
            return Ok(());
        }
        if !self.commit(replica, router)? {
            if allows_trim {
                // The next interval makes up for this trim.
                schedule.on_stored(self.head_bytes);
            }
            views.refuse_requests();
            return Ok(());
        }
        self.remove_old_journals(replica, router)?;
        let send_view = match view_use {
            Some(purpose) => {
                let head = replica.snapshot();
                Some(views.lend(self.folder.view(replica)?, purpose, replica.log_digest(), head))
            }
            None => None,
        };
        if allows_trim {
            schedule.on_stored(self.head_bytes);
            if self.has_threads {
                self.comparison_bytes = comparison_bytes(&self.folder, self.every_bytes);
            }
            let exports = views.export_actor();
            self.sync(replica, router, move || {
                exports.do_send(ExportInput::Committed(next));
                if let Some(send_view) = send_view {
                    send_view();
                }
            })?;
        } else if let Some(send_view) = send_view {
            send_view();
        }
        self.measure_space(replica, router);
        Ok(())
    }

    /// Lets a reader see all applied slots. Returns a time if the queries must wait until then.
    pub(super) fn commit_for_queries(
        &mut self,
        replica: &mut dyn AnyReplica,
        router: &Router,
    ) -> Result<Option<Time>, DatabaseError> {
        let began = router.clock.now();
        if began < self.query_commit_at {
            return Ok(Some(self.query_commit_at));
        }
        let is_committed = self.commit(replica, router)?;
        let now = router.clock.now();
        self.query_commit_at = now.after(now.since(began) * QUERY_COMMIT_PAUSE);
        Ok((!is_committed).then_some(now))
    }

    /// Call it once a second. On a disk that is nearly full, deletions should take effect soon.
    pub(super) fn watch_space(
        &mut self,
        replica: &mut dyn AnyReplica,
        router: &SharedRouter,
    ) -> Result<(), DatabaseError> {
        if self.retry_at.is_some_and(|at| at <= router.clock.now())
            && self.folder.space(0) != DiskSpace::Full
        {
            self.commit(replica, router)?;
        }
        if self.measure_space(replica, router) == DiskSpace::Short && self.retry_at.is_none() {
            if replica.next() != self.committed_next && !self.commit(replica, router)? {
                return Ok(());
            }
            let reclaimed = database_of(replica).usable().and_then(|database| database.reclaim());
            reclaimed.map_err(|error| self.folder.failed(error))?;
        }
        Ok(())
    }

    /// Tells the other actors how much space the database has.
    pub(super) fn measure_space(&self, replica: &mut dyn AnyReplica, router: &Router) -> DiskSpace {
        let database = database_of(replica).usable();
        let (copies, bytes) =
            database.map_or((0, None), |database| (database.spare_copies(), database.bytes()));
        let needed = (copies > 0).then(|| {
            let files = self.folder.bytes();
            let stored = router.exports.borrow().bytes;
            let bytes = bytes.map_or(files, |bytes| bytes + self.heads.journal_bytes());
            let total = (1 + copies) * bytes + MARGIN_BYTES_MAX.min(bytes / 4);
            // The exports and the temporary files of the database are among the copies.
            let written = self.folder.export_bytes().saturating_sub(stored);
            total.saturating_sub(files + stored.min(bytes) + written.min(bytes))
        });
        if self.has_threads {
            self.folder.report_size(&router.chosen_log.retained, needed.unwrap_or(0));
        }
        let space = self.folder.space(needed.unwrap_or(0)).max(match self.retry_at {
            None => DiskSpace::Enough,
            Some(_) if self.is_at_limit(replica) => DiskSpace::Full,
            // Deletions may make the commit fit.
            Some(_) => DiskSpace::Short,
        });
        if router.backpressure.database_space() != space {
            router.backpressure.set_database_space(space);
            match space {
                DiskSpace::Enough => tracing::info!("the database has enough disk space again"),
                DiskSpace::Short => tracing::warn!(
                    needed,
                    "the disk is nearly full: as the leader, this node refuses to add data"
                ),
                DiskSpace::Full => tracing::warn!("the disk is full: the database waits for space"),
            }
        }
        space
    }

    /// Returns false if the disk has no room for the commit.
    fn commit(
        &mut self,
        replica: &mut dyn AnyReplica,
        router: &Router,
    ) -> Result<bool, DatabaseError> {
        let began = router.clock.now();
        let is_committed = self.try_commit(replica)?;
        if !is_committed {
            let now = router.clock.now();
            self.retry_at = Some(now.after(RETRY_PAUSE + now.since(began) * RETRY_FACTOR));
            self.measure_space(replica, router);
        }
        Ok(is_committed)
    }

    fn try_commit(&mut self, replica: &mut dyn AnyReplica) -> Result<bool, DatabaseError> {
        let committed = self
            .folder
            .commit(replica, |replica, cluster, path| self.heads.commit(replica, cluster, path));
        let Some(bytes) = committed? else { return Ok(false) };
        self.committed_next = replica.next();
        self.retry_at = None;
        self.committed = replica.log_bytes().unwrap_or(0);
        self.head_bytes = bytes;
        Ok(true)
    }

    /// Call it right after a commit. The next start removes what remains.
    fn remove_old_journals(
        &mut self,
        replica: &mut dyn AnyReplica,
        router: &SharedRouter,
    ) -> Result<(), DatabaseError> {
        let old = std::mem::take(&mut self.heads.old_journals);
        if old.is_empty() {
            return Ok(());
        }
        self.sync(replica, router, move || {
            for path in old {
                fs::remove_file(path).ok();
            }
        })
    }

    /// Invariant: `then` runs only when the last commit is durable. A trim relies on that.
    fn sync(
        &mut self,
        replica: &mut dyn AnyReplica,
        router: &SharedRouter,
        then: impl FnOnce() + Send + 'static,
    ) -> Result<(), DatabaseError> {
        let folder = self.folder.clone();
        let router = router.clone();
        let next = replica.next();
        let pending = folder.begin_sync();
        let done = move |synced: io::Result<()>| match synced {
            Ok(()) => {
                drop(pending);
                then();
            }
            Err(error) => {
                let place = format!("the sync before slot {}", next.0);
                router.fail(folder.failed_in(&place, &error).into());
            }
        };
        let database = database_of(replica).usable().map_err(|error| self.folder.failed(error))?;
        if self.has_threads {
            database.sync(Box::new(done));
        } else {
            let (sender, receiver) = mpsc::channel();
            database.sync(Box::new(move |synced| drop(sender.send(synced))));
            done(receiver.recv().unwrap_or_else(|error| Err(io::Error::other(error))));
        }
        Ok(())
    }
}

fn comparison_bytes(folder: &DatabaseFolder, every_bytes: u64) -> u64 {
    let every_bytes = every_bytes.max(1);
    every_bytes << (folder.bytes() / every_bytes).max(1).ilog2()
}

fn wants_commit(replica: &mut dyn AnyReplica) -> bool {
    database_of(replica).usable().is_ok_and(|database| database.wants_commit())
}
