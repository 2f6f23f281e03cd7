//! The files in the folder of `backup --follow`: bases, and the log between and after them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use paxos_core::Slot;
use paxos_core::internal::{ClusterId, LogCursor, without_bom};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::files::{CheckedBackup, damaged, unreadable};
use super::slot_file::{FileFlaw, SlotFile};
use crate::cli::exit::{Exit, Fault};

pub(super) const LABEL: &str = "follow.json";

/// The format of the folder.
const VERSION: u64 = 1;

/// No more than this is read of a file of the log. An intact one is far smaller.
const LOG_BYTES_MAX: u64 = 64 << 20;

/// The content of [`LABEL`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct FolderLabel {
    version: u64,
    pub(super) cluster: ClusterId,
    /// A random number. Copies of the folder have the same one.
    pub(super) backup: u32,
}

/// A listing of a folder. An *end* is the first slot that a file does not cover.
#[derive(Clone)]
pub(super) struct BackupFolder {
    pub(super) path: PathBuf,
    pub(super) label: FolderLabel,
    /// The ends of the bases that exist, or should exist.
    pub(super) bases: BTreeSet<Slot>,
    /// The first slot and the end of each file of the log. The open file has no end yet.
    pub(super) logs: BTreeMap<Slot, Option<Slot>>,
    /// Removes the files of an unpacked archive at the end.
    _unpacked: Option<Arc<TempDir>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FileName {
    Base { end: Slot },
    Log { first: Slot, end: Option<Slot> },
}

impl FolderLabel {
    pub(super) fn new(cluster: ClusterId, backup: u32) -> Self {
        FolderLabel { version: VERSION, cluster, backup }
    }

    fn read(path: &Path) -> Result<Self, Fault> {
        let unusable = |why| Fault::new(Exit::Disk, format!("{} {why}", path.display()));
        let text = fs::read(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => unusable(
                "is missing: copy it from any continuous backup of this cluster".to_owned(),
            ),
            _ => unusable(format!("cannot be read: {error}")),
        })?;
        let text = without_bom(text.as_slice());
        let json: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
        if let Some(version) = json["version"].as_u64().filter(|version| *version > VERSION) {
            return Err(unusable(format!("has version {version}: use a newer program")));
        }
        serde_json::from_slice(text).map_err(|why| damaged(path, why))
    }
}

impl BackupFolder {
    /// Whether `backup --follow` has written to this folder.
    pub(super) fn is_at(path: &Path) -> bool {
        path.join(LABEL).exists() || list(path).is_ok_and(|names| !names.is_empty())
    }

    pub(super) fn open(path: &Path) -> Result<Self, Fault> {
        if !Self::is_at(path) {
            let text = format!("{} is no folder of `backup --follow`", path.display());
            return Err(Fault::usage(text));
        }
        let label = FolderLabel::read(&path.join(LABEL))?;
        let mut bases = BTreeSet::new();
        let mut logs = BTreeMap::new();
        // One listing can miss a file that is renamed meanwhile.
        for listed in [list(path), list(path)] {
            for name in listed.map_err(|error| unreadable(path, &error))? {
                match name {
                    FileName::Base { end } => drop(bases.insert(end)),
                    FileName::Log { first, end } => {
                        // A copy of the folder may have kept the open form of a finished file.
                        let known = logs.entry(first).or_insert(end);
                        *known = end.max(*known);
                    }
                }
            }
        }
        let mut folder =
            BackupFolder { path: path.to_owned(), label, bases, logs, _unpacked: None };
        let expected = folder.logs.keys().next_back().map(|first| folder.read_log(*first).bases);
        folder.bases.extend(expected.unwrap_or_default());
        Ok(folder)
    }

    pub(super) fn open_unpacked(temporary: TempDir) -> Result<Self, Fault> {
        let folder = Self::open(temporary.path())?;
        Ok(BackupFolder { _unpacked: Some(Arc::new(temporary)), ..folder })
    }

    /// Whether such a folder can have a file with this name.
    pub(super) fn has_name(name: &str) -> bool {
        name == LABEL || FileName::parse(name).is_some()
    }

    pub(super) fn base_path(&self, end: Slot) -> PathBuf {
        self.path.join(FileName::Base { end }.to_string())
    }

    pub(super) fn log_path(&self, first: Slot) -> PathBuf {
        let end = self.logs.get(&first).copied().flatten();
        self.path.join(FileName::Log { first, end }.to_string())
    }

    /// Checks a base. Returns the position after it, and its state without an export.
    pub(super) fn read_base(&self, end: Slot) -> Result<(LogCursor, CheckedBackup), Fault> {
        let path = self.base_path(end);
        if matches!(path.try_exists(), Ok(false)) {
            return Err(Fault::new(Exit::Disk, format!("{} is missing", path.display())));
        }
        let base = CheckedBackup::of_snapshot(self.label.cluster, &path)?;
        let cursor =
            LogCursor::after_snapshot(&base.content.state).map_err(|why| damaged(&path, why.0))?;
        if cursor.next_slot() == end {
            Ok((cursor, base))
        } else {
            Err(damaged(&path, "its last slot differs from its name"))
        }
    }

    pub(super) fn read_log(&self, first: Slot) -> SlotFile {
        let mut bytes = Vec::new();
        let read =
            self.open_log(first).and_then(|file| file.take(LOG_BYTES_MAX).read_to_end(&mut bytes));
        let mut file = SlotFile::decode(self.label.cluster, first, &bytes);
        if let Err(error) = read {
            file.flaw = Some(FileFlaw::Unreadable(error.to_string()));
        } else if self.logs[&first] > Some(first.plus(file.values.len() as u64)) {
            file.flaw.get_or_insert(FileFlaw::Cut);
        }
        file
    }

    /// Names a file that is not intact. The open file may end within a write.
    pub(super) fn problem_of(&self, first: Slot, file: &SlotFile) -> Option<String> {
        let is_open = self.logs[&first].is_none();
        let flaw = file.flaw.as_ref().filter(|flaw| !is_open || **flaw != FileFlaw::Cut)?;
        let slot = first.plus(file.values.len() as u64).0;
        Some(format!("{} {flaw} at slot {slot}", self.log_path(first).display()))
    }

    /// Says why the log may have had further slots. A copy of a running backup can look like this.
    pub(super) fn tail_warning(&self) -> Option<String> {
        let (first, state) = match self.logs.last_key_value() {
            Some((&first, None)) => {
                (self.read_log(first).flaw? == FileFlaw::Cut).then_some((first, "is cut"))?
            }
            Some((_, Some(end))) => (*end, "is missing"),
            None => (*self.bases.last()?, "is missing"),
        };
        let path = self.log_path(first);
        Some(format!("{} {state}: the newest commands may be missing", path.display()))
    }

    /// The slots after the oldest base that no file of the log has, by the names of the files.
    pub(super) fn gaps(&self) -> Vec<Range<Slot>> {
        let mut covered = self.bases.first().copied();
        let mut gaps = Vec::new();
        for (&first, &end) in &self.logs {
            gaps.extend(covered.filter(|covered| *covered < first).map(|covered| covered..first));
            covered = end.and(end.max(covered));
        }
        gaps
    }

    /// If files of this listing are gone: the first slot after all of them.
    pub(super) fn whole_from(&self) -> io::Result<Option<Slot>> {
        let present = BTreeSet::from_iter(list(&self.path)?);
        let bases = self.bases.iter().map(|&end| (FileName::Base { end }, Some(end.next())));
        let logs = self.logs.iter().map(|(&first, &end)| (FileName::Log { first, end }, end));
        let missing = bases.chain(logs).filter(|(name, _)| !present.contains(name));
        Ok(missing.filter_map(|(_, from)| from).max())
    }

    pub(super) fn gap_text(&self, gap: Range<Slot>) -> String {
        let first = gap.start.0;
        let last = gap.end.0 - 1;
        let path =
            self.path.join(FileName::Log { first: gap.start, end: Some(gap.end) }.to_string());
        format!("slots {first} to {last} are missing: there is no file such as {}", path.display())
    }

    /// A running backup may have finished the open file since the listing.
    fn open_log(&self, first: Slot) -> io::Result<File> {
        File::open(self.log_path(first)).or_else(|error| {
            let is_finished = |name: &FileName| {
                matches!(name, FileName::Log { first: found, end: Some(_) } if *found == first)
            };
            let finished = list(&self.path)?.into_iter().find(is_finished);
            File::open(self.path.join(finished.ok_or(error)?.to_string()))
        })
    }
}

impl FileName {
    fn parse(name: &str) -> Option<Self> {
        let slot = |digits: &str| digits.parse().ok().map(Slot);
        let parsed = match *name.split(['-', '.']).collect::<Vec<_>>() {
            ["base", last, "snap"] => Self::Base { end: slot(last)?.next() },
            ["log", first, "open"] => Self::Log { first: slot(first)?, end: None },
            ["log", first, last, "slots"] if first <= last => {
                Self::Log { first: slot(first)?, end: Some(slot(last)?.next()) }
            }
            _ => return None,
        };
        (parsed.to_string() == name).then_some(parsed)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = |end: Slot| end.0.saturating_sub(1);
        match *self {
            Self::Base { end } => write!(f, "base-{:020}.snap", last(end)),
            Self::Log { first, end: None } => write!(f, "log-{:020}.open", first.0),
            Self::Log { first, end: Some(end) } => {
                write!(f, "log-{:020}-{:020}.slots", first.0, last(end))
            }
        }
    }
}

fn list(folder: &Path) -> io::Result<Vec<FileName>> {
    let parse = |entry: fs::DirEntry| FileName::parse(entry.file_name().to_str()?);
    fs::read_dir(folder)?.filter_map(|entry| entry.map(parse).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn only_the_exact_name_of_a_file_is_read(
            first in 1..1u64 << 53,
            slots in 1..1u64 << 20,
            suffix in ".+",
        ) {
            let end = Slot(first + slots);
            let first = Slot(first);
            let log = |end| FileName::Log { first, end };
            assert_eq!(FileName::parse(&log(Some(first)).to_string()), None);
            for name in [FileName::Base { end }, log(None), log(Some(end))] {
                let text = name.to_string();
                assert_eq!(FileName::parse(&text), Some(name));
                assert_eq!(FileName::parse(&text.replace("-0", "-+")), None);
                assert_eq!(FileName::parse(&format!("{text}{suffix}")), None);
            }
        }
    }
}
