//! Downloads bases on a thread of their own, so that the log does not lag meanwhile.

use std::io;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use paxos_actors::internal::{SnapshotDownload, Spool};
use paxos_core::Slot;
use paxos_core::internal::{HistoryMark, LogCursor};
use paxos_net::Client;
use paxos_net::internal::add_member_addresses;
use tokio::sync::oneshot;

use super::retention::{BaseAge, oldest_needed};
use super::source::other_history;
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::backup::files::CheckedBackup;
use crate::subcommands::backup::folder::BackupFolder;
use crate::subcommands::backup::moment::host_clock;
use crate::subcommands::backup::walk::LogWalk;

/// Work on another thread.
pub(super) type BaseJob<T> = oneshot::Receiver<anyhow::Result<T>>;

/// A base that may join the folder.
pub(super) struct AcceptedBase {
    pub(super) cursor: LogCursor,
    /// See [`oldest_needed`].
    pub(super) oldest: Option<Slot>,
    /// Whether the log leads to it.
    pub(super) is_reached: bool,
}

#[derive(Clone)]
pub(super) struct BaseSource {
    pub(super) common: Common,
    pub(super) download: SnapshotDownload,
    pub(super) output: Output,
    /// Where a base waits until the log has reached it.
    pub(super) file: PathBuf,
}

impl BaseSource {
    /// Starts a download from the nodes that `client` knows: all those of the cluster file may have
    /// been replaced or moved. It gives the end of a base that covers the slots below `stored`.
    pub(super) fn start(&self, client: &Client, stored: Slot) -> io::Result<BaseJob<Slot>> {
        let BaseSource { common, download, file, .. } = self.clone();
        let (from, addresses) = client.member_addresses();
        spawn(move || {
            let spool = || Spool::create(&file);
            let copied = common.with_client(async |client| {
                add_member_addresses(client, from, &addresses);
                Ok(download.run(client, &spool).await?)
            });
            // On a full disk, the log needs that space.
            let (manifest, copy) = copied.inspect_err(|_| drop(std::fs::remove_file(&file)))?;
            copy.sync()?;
            let end = Slot(manifest.slot).next();
            anyhow::ensure!(end >= stored, "the cluster has fewer slots than the backup");
            Ok(end)
        })
    }

    /// Fails if the new base has another history than the folder, which ends with `log`.
    pub(super) fn compare(
        &self,
        folder: BackupFolder,
        log: Option<HistoryMark>,
        keep: Duration,
    ) -> io::Result<BaseJob<AcceptedBase>> {
        let file = self.file.clone();
        spawn(move || {
            let state = CheckedBackup::of_snapshot(folder.label.cluster, &file)?.content.state;
            let cursor = LogCursor::after_snapshot(&state)?;
            drop(state);
            let is_reached = check_history(&folder, log.as_ref(), &cursor)?;
            let oldest = oldest_needed(&folder, &cursor, keep, host_clock());
            Ok(AcceptedBase { cursor, oldest, is_reached })
        })
    }
}

/// Returns false if the log from the previous base on has a gap or a damaged file.
pub(super) fn check_history(
    folder: &BackupFolder,
    log: Option<&HistoryMark>,
    base: &LogCursor,
) -> anyhow::Result<bool> {
    let end = base.next_slot();
    // This also works across a gap or a damaged file, unlike the hash below.
    let mut differs = log.is_some_and(|log| log.conflicts_with(base));
    let mut has_reached = true;
    let mut earlier = folder.bases.range(..=end).rev();
    if let Some(cursor) = earlier.find_map(|end| Some(folder.read_base(*end).ok()?.0)) {
        let mut walk = LogWalk::new(folder, cursor);
        has_reached = walk.advance_to(end).is_ok() && walk.cursor.next_slot() == end;
        differs |= has_reached && walk.cursor.values_hash() != base.values_hash();
    }
    if differs { Err(other_history(end)) } else { Ok(has_reached) }
}

pub(super) fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> io::Result<BaseJob<T>> {
    let (done, job) = oneshot::channel();
    // A deep state needs the stack of a main thread.
    let thread = thread::Builder::new().name("base".to_owned()).stack_size(8 << 20);
    thread.spawn(move || drop(done.send(work()))).map(|_| job)
}

/// Fails unless the newest state can be restored. Returns the age of the newest base.
pub(super) fn check_newest(folder: &BackupFolder) -> anyhow::Result<Duration> {
    let newest = folder.bases.last().context("the folder has none")?;
    let (base, _) = folder.read_base(*newest)?;
    let mut walk = LogWalk::new(folder, base.clone());
    walk.advance_to(Slot(u64::MAX)).map_err(anyhow::Error::msg)?;
    Ok(BaseAge::of(&base, &walk.cursor, host_clock()).longest())
}
