//! Downloads bases on a thread of their own, so that the log does not lag meanwhile.

use std::io;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use paxos_core::Slot;
use paxos_core::service::replica::LogCursor;
use tokio::sync::oneshot;

use super::source::other_history;
use crate::cli::options::Common;
use crate::subcommands::backup::download::SnapshotDownload;
use crate::subcommands::backup::files::CheckedBackup;
use crate::subcommands::backup::folder::BackupFolder;
use crate::subcommands::backup::spool::Spool;
use crate::subcommands::backup::walk::LogWalk;

/// Work on another thread that gives the end of a base, if there is one.
pub(super) type BaseJob = oneshot::Receiver<anyhow::Result<Option<Slot>>>;

#[derive(Clone)]
pub(super) struct BaseSource {
    pub(super) common: Common,
    pub(super) download: SnapshotDownload,
    /// Where a base waits until the log has reached it.
    pub(super) file: PathBuf,
}

impl BaseSource {
    /// Starts a download, unless the newest state of `existing` can be restored. It gives the end
    /// of the new base, which covers at least the slots below `stored`.
    pub(super) fn start(
        &self,
        existing: Option<BackupFolder>,
        stored: Slot,
    ) -> io::Result<BaseJob> {
        let source = self.clone();
        spawn(move || {
            let end = source.run(existing)?;
            let is_current = end.is_none_or(|end| end >= stored);
            anyhow::ensure!(is_current, "the cluster has fewer slots than the backup");
            Ok(end)
        })
    }

    /// Fails if the log leads to another state than the new base. Otherwise it gives
    /// [`BackupFolder::oldest_needed`].
    pub(super) fn compare(
        &self,
        folder: BackupFolder,
        end: Slot,
        keep: Duration,
    ) -> io::Result<BaseJob> {
        let file = self.file.clone();
        spawn(move || {
            let state = CheckedBackup::of_snapshot(folder.label.cluster, &file)?.content.state;
            let hash = LogCursor::after_snapshot(&state)?.values_hash();
            drop(state);
            let mut earlier = folder.bases.range(..=end).rev();
            if let Some(cursor) = earlier.find_map(|end| Some(folder.read_base(*end).ok()?.0)) {
                let mut walk = LogWalk::new(&folder, cursor);
                // After a gap or a damaged file, there is nothing to compare.
                let has_reached = walk.advance_to(end).is_ok() && walk.cursor.next_slot() == end;
                if has_reached && walk.cursor.values_hash() != hash {
                    return Err(other_history(Slot(walk.position().slot)));
                }
            }
            Ok(folder.oldest_needed(end, keep))
        })
    }

    fn run(&self, existing: Option<BackupFolder>) -> anyhow::Result<Option<Slot>> {
        if let Some(folder) = existing {
            let Err(problem) = check_newest(&folder) else { return Ok(None) };
            self.download.output.message(format_args!("warning: taking a new base: {problem}"));
        }
        let spool = || Spool::create(&self.file);
        let copied =
            self.common.with_client(async |client| self.download.run(client, &spool).await);
        // On a full disk, the log needs that space.
        let (manifest, file) = copied.inspect_err(|_| drop(std::fs::remove_file(&self.file)))?;
        file.sync()?;
        Ok(Some(Slot(manifest.slot).next()))
    }
}

fn spawn(
    work: impl FnOnce() -> anyhow::Result<Option<Slot>> + Send + 'static,
) -> io::Result<BaseJob> {
    let (done, job) = oneshot::channel();
    // A deep state needs the stack of a main thread.
    let thread = thread::Builder::new().name("base".to_owned()).stack_size(8 << 20);
    thread.spawn(move || drop(done.send(work()))).map(|_| job)
}

fn check_newest(folder: &BackupFolder) -> Result<(), String> {
    let newest = folder.bases.last().ok_or("the folder has none")?;
    let (cursor, _) = folder.read_base(*newest).map_err(|why| why.to_string())?;
    LogWalk::new(folder, cursor).advance_to(Slot(u64::MAX))
}
