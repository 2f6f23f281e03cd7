//! Keeps the writing of tables from delaying commands, which need the same cores and the same disk.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::pacing::CompactionPace;

/// A table that is being written is synced this often.
const SYNC_INTERVAL: Duration = Duration::from_millis(10);

/// Lets other threads run first.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) fn lower_priority() {
    // Only on Linux does this apply to one thread. An error does no harm.
    rustix::process::nice(5).ok();
}

/// Other systems would lower the priority of the whole process.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) fn lower_priority() {}

/// Runs a write, and meanwhile syncs the newest tables in small parts. fjall syncs a table only at
/// its end, and a sync of the log would wait behind all its bytes.
pub(crate) fn with_frequent_syncs<T>(
    tables: &Path,
    pace: Option<&CompactionPace>,
    write: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let (is_writing, ended) = mpsc::channel::<()>();
    let sync = move || {
        while ended.recv_timeout(SYNC_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            match pace {
                Some(pace) => pace.sync(|| sync_newest(tables))?,
                None => sync_newest(tables)?,
            }
        }
        io::Result::Ok(())
    };
    thread::scope(|scope| {
        let syncs =
            thread::Builder::new().name("table-syncs".to_owned()).spawn_scoped(scope, sync)?;
        let written = write();
        drop(is_writing);
        syncs.join().expect("a sync does not panic").and(written)
    })
}

/// The tables in a folder, oldest first. The name of each is its number.
pub(crate) fn numbers_in(tables: &Path) -> io::Result<Vec<u64>> {
    let number = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    let mut numbers: Vec<u64> = fs::read_dir(tables)?.flatten().filter_map(number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// An ingestion and a compaction each write one table at a time.
fn sync_newest(tables: &Path) -> io::Result<()> {
    let numbers = numbers_in(tables)?;
    let files =
        numbers.iter().rev().take(2).flat_map(|number| File::open(tables.join(number.to_string())));
    files.into_iter().try_for_each(|file| file.sync_data())
}
