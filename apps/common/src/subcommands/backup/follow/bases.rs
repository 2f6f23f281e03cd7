//! Downloads bases on a thread of their own, so that the log does not lag meanwhile.

use std::io;
use std::path::PathBuf;
use std::thread;

use paxos_core::Slot;
use tokio::sync::oneshot;

use crate::cli::options::Common;
use crate::subcommands::backup::download::SnapshotDownload;
use crate::subcommands::backup::folder::BackupFolder;
use crate::subcommands::backup::spool::Spool;
use crate::subcommands::backup::walk::LogWalk;

/// Gives the end of the new base, or `None` if none was needed.
pub(super) type BaseJob = oneshot::Receiver<anyhow::Result<Option<Slot>>>;

#[derive(Clone)]
pub(super) struct BaseSource {
    pub(super) common: Common,
    pub(super) download: SnapshotDownload,
    /// Where a base waits until the log has reached it.
    pub(super) file: PathBuf,
}

impl BaseSource {
    /// Starts a download, unless the newest state of `existing` can be restored.
    pub(super) fn start(&self, existing: Option<BackupFolder>) -> io::Result<BaseJob> {
        let (source, (done, job)) = (self.clone(), oneshot::channel());
        // A deep state needs the stack of a main thread.
        let thread = thread::Builder::new().name("base".to_owned()).stack_size(8 << 20);
        thread.spawn(move || drop(done.send(source.run(existing)))).map(|_| job)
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

fn check_newest(folder: &BackupFolder) -> Result<(), String> {
    let newest = folder.bases.last().ok_or("the folder has none")?;
    let (cursor, _) = folder.read_base(*newest).map_err(|why| why.to_string())?;
    LogWalk::new(folder, cursor).advance_to(Slot(u64::MAX))
}
