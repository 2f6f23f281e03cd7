//! `backup --verify`: checks every file of a backup, and prints the slots that can be restored.

use std::collections::BTreeSet;
use std::env::temp_dir;
use std::path::Path;

use paxos_core::Slot;
use paxos_core::internal::{ClusterId, HistoryMark, LogCursor};
use serde::Serialize;

use super::archive::StoredBackup;
use super::files::CheckedBackup;
use super::folder::BackupFolder;
use super::moment::DatedSlot;
use super::place::BackupPlace;
use super::trial::StateTrial;
use super::walk::LogWalk;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::progress::Progress;

const NEWER_COMMANDS: &str = "whether the cluster has newer commands";
const LOGGED_COMMANDS: &str = "the commands in the log and their dates, which only `restore` tests";

#[derive(Serialize)]
struct Verdict {
    cluster: ClusterId,
    ranges: Vec<RestorableRange>,
    problems: BTreeSet<String>,
    warning: Option<String>,
    unchecked: &'static [&'static str],
}

#[derive(Serialize)]
struct RestorableRange {
    first: DatedSlot,
    last: DatedSlot,
}

pub(super) fn verify(path: &Path, trial: StateTrial, output: &Output) -> anyhow::Result<Exit> {
    let progress = Progress::start(output, "checking the backup".to_owned(), None);
    let verdict = match BackupPlace::of(path).read(&temp_dir(), &|_| ())? {
        StoredBackup::Continuous(folder) => Verdict::of_folder(&folder, trial),
        StoredBackup::Single(backup) => Verdict::of_single(backup, path, trial)?,
    };
    drop(progress);
    let mut text = format!("a backup of cluster {}", verdict.cluster);
    for RestorableRange { first, last } in &verdict.ranges {
        text.push_str(&format!("\ncan be restored from {first} to {last}"));
    }
    text.extend(verdict.warning.iter().map(|warning| format!("\nwarning: {warning}")));
    text.extend(verdict.unchecked.iter().map(|what| format!("\nnot checked: {what}")));
    output.result(text, &verdict)?;
    if verdict.problems.is_empty() {
        Ok(Exit::Done)
    } else {
        Err(Fault::new(Exit::Disk, Vec::from_iter(verdict.problems).join("\n")).into())
    }
}

impl Verdict {
    fn of_single(mut backup: CheckedBackup, path: &Path, trial: StateTrial) -> Result<Self, Fault> {
        let untested = trial(&mut backup, path)?;
        let at = backup.position();
        let manifest = backup.manifest;
        Ok(Verdict {
            cluster: manifest.cluster,
            ranges: vec![RestorableRange { first: at, last: at }],
            problems: BTreeSet::new(),
            warning: joined([manifest.warning(), untested]),
            unchecked: &[NEWER_COMMANDS],
        })
    }

    fn of_folder(folder: &BackupFolder, trial: StateTrial) -> Self {
        let mut problems: BTreeSet<_> =
            folder.gaps().into_iter().map(|gap| folder.gap_text(gap)).collect();
        let mut untested = None;
        let read_base = |end: &Slot| -> Result<LogCursor, Fault> {
            let (cursor, mut base) = folder.read_base(*end)?;
            untested = trial(&mut base, &folder.base_path(*end))?.or(untested.take());
            Ok(cursor)
        };
        let bases = folder.bases.iter().map(read_base);
        let bases =
            bases.filter_map(|base| base.map_err(|why| problems.insert(why.to_string())).ok());
        let mut bases = Vec::from_iter(bases).into_iter().peekable();
        let mut ranges = Vec::new();
        let mut unread = folder.logs.clone();
        while let Some(base) = bases.next() {
            let first = DatedSlot::of(&base);
            let mut walk = LogWalk::new(folder, base);
            loop {
                let end = bases.peek().map_or(Slot(u64::MAX), LogCursor::next_slot);
                problems.extend(walk.advance_to(end).err());
                let Some(next) = bases.peek() else { break };
                let has_gap = walk.cursor.next_slot() < end;
                let differs = if has_gap {
                    HistoryMark::at(&walk.cursor).is_some_and(|log| log.conflicts_with(next))
                } else {
                    next.values_hash() != walk.cursor.values_hash()
                };
                if differs {
                    let path = folder.base_path(end);
                    problems.insert(format!("{} has another history than the log", path.display()));
                }
                if has_gap || differs {
                    break;
                }
                bases.next();
            }
            ranges.push(RestorableRange { first, last: walk.position() });
            unread.retain(|first, _| !walk.files.contains(first));
        }
        for first in unread.into_keys() {
            problems.extend(folder.problem_of(first, &folder.read_log(first)));
        }
        if ranges.is_empty() {
            problems.insert(format!("{} has no intact base", folder.path.display()));
        }
        Verdict {
            cluster: folder.label.cluster,
            ranges,
            problems,
            warning: joined([folder.tail_warning(), untested]),
            unchecked: &[LOGGED_COMMANDS, NEWER_COMMANDS],
        }
    }
}

fn joined(warnings: [Option<String>; 2]) -> Option<String> {
    warnings.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}
