//! `backup --verify`: checks every file of a backup, and prints the slots that can be restored.

use std::collections::BTreeSet;
use std::env::temp_dir;
use std::path::Path;

use paxos_core::service::replica::LogCursor;
use paxos_core::{ClusterId, FrameworkVersion, Slot, VersionEnvelope};
use serde::Serialize;

use super::download::StateDecoder;
use super::files::{BackupPlace, CheckedBackup};
use super::folder::BackupFolder;
use super::moment::DatedSlot;
use super::trial::TrialImport;
use super::walk::LogWalk;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::progress::Progress;

#[derive(Serialize)]
struct Verdict {
    cluster: ClusterId,
    ranges: Vec<RestorableRange>,
    problems: BTreeSet<String>,
    warning: Option<String>,
}

#[derive(Serialize)]
struct RestorableRange {
    first: DatedSlot,
    last: DatedSlot,
}

pub(super) fn verify(
    path: &Path,
    decode: StateDecoder,
    import: TrialImport,
    output: &Output,
) -> anyhow::Result<Exit> {
    let progress = Progress::start(output, "checking the backup".to_owned(), None);
    let verdict = match BackupFolder::is_at(path) {
        true => Verdict::of_folder(&BackupFolder::open(path)?, decode, import),
        false => Verdict::of_single(path, decode, import)?,
    };
    drop(progress);
    let mut text = format!("a backup of cluster {}", verdict.cluster);
    for RestorableRange { first, last } in &verdict.ranges {
        text.push_str(&format!("\ncan be restored from {first} to {last}"));
    }
    text.extend(verdict.warning.iter().map(|warning| format!("\nwarning: {warning}")));
    output.result(text, &verdict)?;
    match verdict.problems.is_empty() {
        true => Ok(Exit::Done),
        false => Err(Fault::new(Exit::Disk, Vec::from_iter(verdict.problems).join("\n")).into()),
    }
}

impl Verdict {
    fn of_single(path: &Path, decode: StateDecoder, import: TrialImport) -> Result<Self, Fault> {
        let mut backup = BackupPlace::of(path).read(&temp_dir(), &|_| ())?;
        let untested = import(&mut backup, path, &temp_dir())?;
        let CheckedBackup { manifest, content, .. } = backup;
        // Only `restore` converts a state of release 24bdc03.
        if VersionEnvelope::split(&content.state).is_none_or(|it| it.version > FrameworkVersion::V0)
        {
            check_state(path, &content.state, decode)?;
        }
        let undated = DatedSlot { slot: manifest.slot, date: None };
        let at = LogCursor::after_snapshot(&content.state).as_ref().map_or(undated, DatedSlot::of);
        Ok(Verdict {
            cluster: manifest.cluster,
            ranges: vec![RestorableRange { first: at, last: at }],
            problems: BTreeSet::new(),
            warning: joined([manifest.warning(), untested]),
        })
    }

    fn of_folder(folder: &BackupFolder, decode: StateDecoder, import: TrialImport) -> Self {
        let mut problems: BTreeSet<_> =
            folder.gaps().into_iter().map(|gap| folder.gap_text(gap)).collect();
        let mut untested = None;
        let read_base = |end: &Slot| -> Result<LogCursor, Fault> {
            let (cursor, mut base) = folder.read_base(*end)?;
            let path = folder.base_path(*end);
            check_state(&path, &base.content.state, decode)?;
            untested = import(&mut base, &path, &temp_dir())?.or(untested.take());
            Ok(cursor)
        };
        let bases = folder.bases.iter().map(read_base);
        let bases = bases.filter_map(|it| it.map_err(|why| problems.insert(why.to_string())).ok());
        let mut bases = Vec::from_iter(bases).into_iter().peekable();
        let (mut ranges, mut unread) = (Vec::new(), folder.logs.clone());
        while let Some(base) = bases.next() {
            let (first, mut walk) = (DatedSlot::of(&base), LogWalk::new(folder, base));
            loop {
                let end = bases.peek().map_or(Slot(u64::MAX), LogCursor::next_slot);
                problems.extend(walk.advance_to(end).err());
                if walk.cursor.next_slot() < end {
                    break;
                }
                if bases.next_if(|base| base.values_hash() == walk.cursor.values_hash()).is_none() {
                    let path = folder.base_path(end);
                    problems.insert(format!("{} has another history than the log", path.display()));
                    break;
                }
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
        }
    }
}

fn joined(warnings: [Option<String>; 2]) -> Option<String> {
    warnings.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}

fn check_state(path: &Path, state: &[u8], decode: StateDecoder) -> Result<(), Fault> {
    decode(state).map_err(|why| {
        Fault::new(Exit::Disk, format!("{} cannot be decoded: {}", path.display(), why.0))
    })
}
