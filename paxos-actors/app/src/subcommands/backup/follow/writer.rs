//! Makes all changes to the folder of a continuous backup.
//!
//! Invariant: only the open file changes. Every other file gets its name when it is durable.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use paxos_core::internal::{HistoryMark, LogCursor, ResultRecord, ResultTypes};
use paxos_core::{Slot, Value};

use crate::cli::output::Output;
use crate::subcommands::backup::folder::BackupFolder;
use crate::subcommands::backup::slot_file::{FileFlaw, SlotFile, SlotFileHead, SlotReceipt};
use crate::subcommands::backup::walk::LogWalk;

/// The open file is finished when it has this many bytes, or this age and a value.
const FILE_BYTES: u64 = 16 << 20;
const FILE_AGE: Duration = Duration::from_secs(60);

/// While further values wait at the node, the open file is synced only this often. Otherwise the
/// time of a sync would limit the rate.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct FolderWriter {
    pub(super) folder: BackupFolder,
    /// The first slot that is not written, and the last known value that is no `Noop`.
    pub(super) next: Slot,
    pub(super) last: Option<(Slot, Value)>,
    /// Identifies the log before `next`; `None` if files are damaged or too old for that.
    pub(super) history: Option<HistoryMark>,
    output: Output,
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
    /// The last types of results that this run has written to the file.
    types: Option<ResultTypes>,
}

impl FolderWriter {
    /// Continues after the intact part of the newest file, or else after the newest base. First
    /// removes the files before the base `oldest`.
    pub(super) fn resume(
        mut folder: BackupFolder,
        scratch: &Path,
        oldest: Option<Slot>,
        output: &Output,
    ) -> io::Result<Self> {
        // On a full disk, this must precede the first write.
        remove_expired(&expire(&mut folder, oldest), output)?;
        let (first, file) = match folder.logs.last_key_value() {
            Some((&first, None)) => {
                let file = folder.read_log(first);
                // Such a file may be intact, so it is not replaced.
                if matches!(file.flaw, Some(FileFlaw::Foreign | FileFlaw::Unreadable(_))) {
                    return Err(io::Error::other(
                        folder.problem_of(first, &file).unwrap_or_default(),
                    ));
                }
                (first, file)
            }
            Some((_, Some(end))) => (*end, SlotFile::default()),
            None => (folder.bases.last().copied().unwrap_or(Slot::FIRST), SlotFile::default()),
        };
        let open = OpenFile::create(&mut folder, scratch, first, &file)?;
        let next = first.plus(file.values.len() as u64);
        let mut history = file.history;
        if let Some(history) = &mut history {
            history.extend(&file.values);
        } else if let Some(end) = folder.bases.range(..=next).next_back()
            && let Ok((base, _)) = folder.read_base(*end)
        {
            history = history_before(&folder, base, next);
        }
        let last = last_distinct(first, file.values).or_else(|| {
            let (before, _) = folder.logs.iter().rfind(|(_, end)| **end == Some(first))?;
            last_distinct(*before, folder.read_log(*before).values)
        });
        Ok(FolderWriter {
            folder,
            next,
            last,
            history,
            output: output.clone(),
            scratch: scratch.to_owned(),
            open,
        })
    }

    /// Appends the values of the next slots. Call it regularly, also without values.
    pub(super) fn append(
        &mut self,
        values: Vec<Value>,
        receipt: SlotReceipt,
        has_more: bool,
    ) -> io::Result<()> {
        if !values.is_empty() {
            self.open.file.write_all(&SlotFile::encode(self.next, &values, Some(receipt)))?;
            if let Some(history) = &mut self.history {
                history.extend(&values);
            }
            let first = self.next;
            self.next = first.plus(values.len() as u64);
            self.last = last_distinct(first, values).or(self.last.take());
        }
        if !has_more || self.open.synced_at.elapsed() >= SYNC_INTERVAL {
            self.open.sync(self.next)?;
        }
        // A file that was deleted still takes writes.
        let own = self.open.file.metadata()?;
        let path = self.folder.log_path(self.open.first);
        if !fs::metadata(&path).is_ok_and(|found| found.ino() == own.ino()) {
            return Err(io::Error::other(format!("{} was deleted or replaced", path.display())));
        }
        let is_due = own.len() >= FILE_BYTES || self.open.began.elapsed() >= FILE_AGE;
        if is_due { self.finish_file() } else { Ok(()) }
    }

    /// Appends hashes of results. They become durable with the next values.
    pub(super) fn append_results(&mut self, mut records: Vec<ResultRecord>) -> io::Result<()> {
        // Each answer of a node repeats its types, which are far longer than most points.
        records.retain(|record| match record {
            ResultRecord::Types(types) => {
                self.open.types.replace(types.clone()).is_none_or(|last| last != *types)
            }
            ResultRecord::Point(_) => true,
        });
        self.open.file.write_all(&SlotFile::encode_results(self.next, &records))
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
    /// Then removes the files before the base `oldest`.
    pub(super) fn add_base(
        &mut self,
        file: &Path,
        base: LogCursor,
        oldest: Option<Slot>,
    ) -> io::Result<()> {
        let end = base.next_slot();
        // A copy without the open file must have the log up to this base.
        self.finish_file()?;
        rename(file, &self.folder.base_path(end))?;
        self.folder.bases.insert(end);
        if end > self.next || self.history.is_none() {
            self.history = history_before(&self.folder, base, self.next.max(end));
        }
        let expired = expire(&mut self.folder, oldest);
        // In this order, no file looks lost at any moment.
        self.begin_file(self.next.max(end))?;
        remove_expired(&expired, &self.output)
    }

    fn begin_file(&mut self, first: Slot) -> io::Result<()> {
        let old = self.open.first;
        let path = self.folder.log_path(self.open.first);
        if self.next > old {
            // Results can follow the last sync, and a finished file must be whole.
            self.open.file.sync_data()?;
            self.folder.logs.insert(old, Some(self.next));
            rename(&path, &self.folder.log_path(old))?;
        } else if first > old {
            self.folder.logs.remove(&old);
            remove(&path)?;
        }
        let empty = SlotFile { history: self.history.clone(), ..SlotFile::default() };
        self.open = OpenFile::create(&mut self.folder, &self.scratch, first, &empty)?;
        if first > self.next {
            self.next = first;
            self.last = None;
        }
        Ok(())
    }
}

impl OpenFile {
    fn create(
        folder: &mut BackupFolder,
        scratch: &Path,
        first: Slot,
        content: &SlotFile,
    ) -> io::Result<Self> {
        let bases = folder.bases.iter().copied().collect();
        let head = SlotFileHead { cluster: folder.label.cluster, first, bases };
        folder.logs.insert(first, None);
        let file = create(scratch, &folder.log_path(first), &content.encode_with(&head))?;
        let began = Instant::now();
        let synced = first.plus(content.values.len() as u64);
        Ok(OpenFile { file, first, began, synced, synced_at: began, types: None })
    }

    fn sync(&mut self, next: Slot) -> io::Result<()> {
        if self.synced < next {
            self.file.sync_data()?;
            self.synced = next;
            self.synced_at = Instant::now();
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

fn history_before(folder: &BackupFolder, base: LogCursor, next: Slot) -> Option<HistoryMark> {
    let mut walk = LogWalk::new(folder, base);
    walk.advance_to(next).ok()?;
    if walk.cursor.next_slot() == next { HistoryMark::at(&walk.cursor) } else { None }
}

/// The last value that distinguishes two histories: both can have a `Noop` in the same slot.
fn last_distinct(first: Slot, mut values: Vec<Value>) -> Option<(Slot, Value)> {
    let index = values.iter().rposition(|value| *value != Value::Noop)?;
    Some((first.plus(index as u64), values.swap_remove(index)))
}

/// Takes the files before the base `oldest` out of the listing, except the last one of the log.
fn expire(folder: &mut BackupFolder, oldest: Option<Slot>) -> Vec<PathBuf> {
    let Some(oldest) = oldest else { return Vec::new() };
    let mut paths: Vec<_> =
        folder.bases.range(..oldest).map(|end| folder.base_path(*end)).collect();
    folder.bases.retain(|end| *end >= oldest);
    while let Some((&first, end)) = folder.logs.first_key_value()
        && end.unwrap_or(first.next()) <= oldest
        && folder.logs.len() > 1
    {
        paths.push(folder.log_path(first));
        folder.logs.remove(&first);
    }
    paths
}

/// A day has over a thousand files, so each kind gets one message.
fn remove_expired(paths: &[PathBuf], output: &Output) -> io::Result<()> {
    for kind in paths.chunk_by(|one, next| one.extension() == next.extension()) {
        let mut files = kind[0].display().to_string();
        if let [_, .., last] = kind {
            files = format!("{} files, from {files} to {}", kind.len(), last.display());
        }
        output.message(format_args!("deleting files older than --keep: {files}"));
    }
    for path in paths {
        remove(path)?;
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
