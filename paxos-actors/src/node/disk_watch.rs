//! Stops the node if a restart would not find its files. Also notices a hung disk while idle.
//!
//! The node acknowledges commands until the next check. A copy that is written in place over an
//! open database is noticed only in some cases, such as a file that keeps its older date.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use rustix::io::Errno;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::log::{
    DiskError, DiskOperation, DiskSpace, FileChange, FileChecks, LOCK, OwnFiles, SyncAges,
};
use crate::runtime::failure::Failure;
use crate::runtime::router::{Router, SharedRouter};

/// The pause between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// After this time without a sync, a check also tries the disk.
const IDLE_SYNC_INTERVAL: Duration = Duration::from_secs(3);

/// Watches a data directory until its node stops.
pub(super) fn start(data: PathBuf, files: OwnFiles, router: &SharedRouter) {
    router.spawn_task("check of the files", watch(data, files, Arc::downgrade(router)));
}

async fn watch(data: PathBuf, files: OwnFiles, router: Weak<Router>) -> Option<()> {
    let running = || router.upgrade().filter(|router| !router.stop.has_begun());
    let mut synced_at = Instant::now();
    let mut ages = SyncAges::default();
    let mut checks = FileChecks::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        note_pending_syncs(&files, &mut ages, &*running()?);
        synced_at = running()?.gauges.written_at().map_or(synced_at, |at| at.max(synced_at));
        let is_idle = synced_at.elapsed() >= IDLE_SYNC_INTERVAL;
        if is_idle {
            synced_at = Instant::now();
        }
        let files = files.clone();
        let lock = data.join(LOCK);
        let mut check = spawn_blocking(move || match files.find_change(&mut checks) {
            Some(FileChange { path, change, is_state }) => {
                Err(Failure::FilesChanged { path, change, is_state })
            }
            None if is_idle => try_disk(&lock).map_or(Ok(checks), Err),
            None => Ok(checks),
        });
        let mut stall = Duration::ZERO;
        let checked = loop {
            match timeout(CHECK_INTERVAL, &mut check).await {
                Ok(checked) => break checked.unwrap_or(Err(Failure::Actor("check of the files"))),
                // In steps, so that a pause of the whole process does not count.
                Err(_) => {
                    stall += CHECK_INTERVAL;
                    running()?.gauges.set_check_stall(stall);
                }
            }
        };
        let router = running()?;
        router.gauges.set_check_stall(Duration::ZERO);
        match checked {
            Ok(latest) => checks = latest,
            Err(failure) => {
                router.fail(failure);
                // The program may never ask for the failure, and the log could still write.
                router.abort_actors();
                return None;
            }
        }
    }
}

fn note_pending_syncs(files: &OwnFiles, ages: &mut SyncAges, router: &Router) {
    // The sync of a database may wait for space. That has its own finding, and reads still work.
    let is_short = router.backpressure.database_space() >= DiskSpace::Short;
    let step = if is_short { Duration::ZERO } else { CHECK_INTERVAL };
    router.gauges.set_sync_stall(ages.advance(&files.syncs, step));
}

/// Writes and syncs only the date of the lock file, which needs no space.
fn try_disk(lock: &Path) -> Option<Failure> {
    let file = File::open(lock).ok()?;
    let is_fault =
        |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::ROFS));
    let results = [file.set_modified(SystemTime::now()), file.sync_all()];
    let error = results.into_iter().filter_map(Result::err).find(is_fault)?;
    Some(Failure::Log(DiskError::new(DiskOperation::Sync, lock, error).into()))
}
