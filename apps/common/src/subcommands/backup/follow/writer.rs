//! Makes all changes to the folder of a continuous backup.
//!
//! Invariant: only the open file changes. Every other file gets its name when it is durable.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use paxos_core::{Slot, Value};

use crate::subcommands::backup::folder::BackupFolder;
use crate::subcommands::backup::slot_file::{FileFlaw, SlotFile, SlotFileHead};

/// The open file is finished when it has this many bytes, or this age and a value.
const FILE_BYTES: u64 = 16 << 20;
const FILE_AGE: Duration = Duration::from_secs(60);

/// While further values wait at the node, the open file is synced only this often. Otherwise the
/// time of a sync would limit the rate.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct FolderWriter {
    pub(super) folder: BackupFolder,
    /// The first slot that is not written, and the value before it if that is known.
    pub(super) next: Slot,
    pub(super) last: Option<Value>,
    scratch: PathBuf,
    open: OpenFile,
}

struct OpenFile {
    file: File,
    first: Slot,
    began: Instant,
    /// The first slot that is not durable, and the time of the last sync.
    synced: Slot,
    synced_at: Instant,
}

impl FolderWriter {
    /// Continues after the intact part of the newest file, or else after the newest base.
    pub(super) fn resume(mut folder: BackupFolder, scratch: &Path) -> io::Result<Self> {
        let (first, mut values) = match folder.logs.last_key_value() {
            Some((&first, None)) => {
                let file = folder.read_log(first);
                // Such a file may be intact, so it is not replaced.
                if matches!(file.flaw, Some(FileFlaw::Foreign | FileFlaw::Unreadable(_))) {
                    return Err(io::Error::other(
                        folder.problem_of(first, &file).unwrap_or_default(),
                    ));
                }
                (first, file.values)
            }
            Some((_, Some(end))) => (*end, Vec::new()),
            None => (folder.bases.last().copied().unwrap_or(Slot::FIRST), Vec::new()),
        };
        let open = OpenFile::create(&mut folder, scratch, first, &values)?;
        let next = first.plus(values.len() as u64);
        let last = values.pop().or_else(|| {
            let (before, _) = folder.logs.iter().rfind(|(_, end)| **end == Some(first))?;
            Some(folder.read_log(*before)).filter(|file| file.flaw.is_none())?.values.pop()
        });
        Ok(FolderWriter { folder, next, last, scratch: scratch.to_owned(), open })
    }

    /// Appends the values of the next slots. Call it regularly, also without values.
    pub(super) fn append(&mut self, mut values: Vec<Value>, has_more: bool) -> io::Result<()> {
        if !values.is_empty() {
            self.open.file.write_all(&SlotFile::encode(self.next, &values))?;
            self.next = self.next.plus(values.len() as u64);
            self.last = values.pop();
        }
        if !has_more || self.open.synced_at.elapsed() >= SYNC_INTERVAL {
            self.open.sync(self.next)?;
        }
        // A file that was deleted still takes writes.
        let (own, path) = (self.open.file.metadata()?, self.folder.log_path(self.open.first));
        if !fs::metadata(&path).is_ok_and(|found| found.ino() == own.ino()) {
            return Err(io::Error::other(format!("{} was deleted or replaced", path.display())));
        }
        let is_due = own.len() >= FILE_BYTES || self.open.began.elapsed() >= FILE_AGE;
        if is_due { self.finish_file() } else { Ok(()) }
    }

    /// The first slot that is not durable.
    pub(super) fn synced(&self) -> Slot {
        self.open.synced
    }

    /// Finishes the open file, unless it is empty.
    pub(super) fn finish_file(&mut self) -> io::Result<()> {
        if self.next > self.open.first { self.begin_file(self.next) } else { Ok(()) }
    }

    /// Adds a base from a synced file. If it is ahead of the log, the log continues after a gap.
    /// Then removes what neither the time `keep` nor the two newest bases need.
    pub(super) fn add_base(&mut self, file: &Path, end: Slot, keep: Duration) -> io::Result<()> {
        // A copy without the open file must have the log up to this base.
        self.finish_file()?;
        rename(file, &self.folder.base_path(end))?;
        self.folder.bases.insert(end);
        let mut older = self.folder.bases.iter().copied().rev().skip(1);
        let oldest = older.find(|end| self.age_of(*end) >= Some(keep)).unwrap_or_default();
        let kept = self.folder.bases.split_off(&oldest);
        let expired = std::mem::replace(&mut self.folder.bases, kept);
        // In this order, no file looks lost at any moment.
        self.begin_file(self.next.max(end))?;
        expired.into_iter().try_for_each(|end| remove(&self.folder.base_path(end)))?;
        while let Some((&first, end)) = self.folder.logs.first_key_value()
            && end.unwrap_or(first.next()) <= oldest
            && first != self.open.first
        {
            remove(&self.folder.log_path(first))?;
            self.folder.logs.remove(&first);
        }
        Ok(())
    }

    /// The age of the file of a base; `None` if it is missing.
    pub(super) fn age_of(&self, end: Slot) -> Option<Duration> {
        let written = fs::metadata(self.folder.base_path(end)).ok()?.modified().ok()?;
        Some(written.elapsed().unwrap_or_default())
    }

    fn begin_file(&mut self, first: Slot) -> io::Result<()> {
        let (old, path) = (self.open.first, self.folder.log_path(self.open.first));
        if self.next > old {
            self.open.sync(self.next)?;
            self.folder.logs.insert(old, Some(self.next));
            rename(&path, &self.folder.log_path(old))?;
        } else if first > old {
            self.folder.logs.remove(&old);
            remove(&path)?;
        }
        self.open = OpenFile::create(&mut self.folder, &self.scratch, first, &[])?;
        if first > self.next {
            (self.next, self.last) = (first, None);
        }
        Ok(())
    }
}

impl OpenFile {
    fn create(
        folder: &mut BackupFolder,
        scratch: &Path,
        first: Slot,
        values: &[Value],
    ) -> io::Result<Self> {
        let (cluster, bases) = (folder.label.cluster, folder.bases.iter().copied().collect());
        let bytes =
            [SlotFileHead { cluster, first, bases }.encode(), SlotFile::encode(first, values)];
        folder.logs.insert(first, None);
        let file = create(scratch, &folder.log_path(first), &bytes.concat())?;
        let (began, synced) = (Instant::now(), first.plus(values.len() as u64));
        Ok(OpenFile { file, first, began, synced, synced_at: began })
    }

    fn sync(&mut self, next: Slot) -> io::Result<()> {
        if self.synced < next {
            self.file.sync_data()?;
            (self.synced, self.synced_at) = (next, Instant::now());
        }
        Ok(())
    }
}

/// Creates or replaces a file in one step, durably.
pub(super) fn create(scratch: &Path, path: &Path, bytes: &[u8]) -> io::Result<File> {
    let new = scratch.join("new");
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename(&new, path).map(|()| file)
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    File::open(to.with_file_name("."))?.sync_all()
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
