//! Computes the state of one moment from a base and the log after it.

use std::path::{Path, PathBuf};

use paxos_actors::internal::{LogReplay, LogReplayError};
use paxos_actors::node::bootstrap::InitError;
use paxos_core::internal::{LogCursor, service_of_snapshot};
use paxos_core::{Slot, StateMachine};

use super::dates::{DatePlace, SEE_RANGE};
use super::folder::BackupFolder;
use super::moment::{DatedSlot, LogMoment, host_clock};
use super::walk::LogWalk;
use crate::cli::exit::{Exit, Fault};

/// How far a log is applied, and how strictly.
#[derive(Clone, Copy)]
pub(super) struct ReplayOptions {
    /// `None`: to its end.
    pub(super) until: Option<LogMoment>,
    /// Whether commands may get other results than they first had.
    pub(super) allows_differences: bool,
}

/// Writes a snapshot of the last slot that is not after `until` into the folder `scratch`.
pub(super) fn state_at<S: StateMachine>(
    folder: &BackupFolder,
    ReplayOptions { until, allows_differences }: ReplayOptions,
    scratch: &Path,
    warn: &dyn Fn(&str),
) -> anyhow::Result<PathBuf> {
    let until = match until {
        None => None,
        Some(LogMoment::Slot(slot)) => Some(slot),
        Some(LogMoment::Date(date)) => {
            let place = DatePlace::find(folder, date, host_clock());
            let slot = place.last_slot()?;
            if let Some(caveat) = &place.caveat {
                warn(caveat);
            }
            if place.is_at_end() {
                warn_about_end(folder, &format!("slot {slot}"), warn);
            }
            Some(slot)
        }
    };
    let base = newest_base::<S>(folder, until, warn)?;
    // A bad file shows here, before an import that can take minutes.
    let end = end_of_replay(folder, base.clone(), until, warn)?;
    check_version::<S>(end.service_version())?;
    let last = DatedSlot::of(&end).slot;
    let path = folder.base_path(base.next_slot());
    if DatedSlot::of(&base).slot == last {
        return Ok(path);
    }
    let failed = |error: LogReplayError| {
        let exit = Exit::of_code(error.exit_code());
        Fault::new(exit, format!("cannot apply the log to {}: {error}", path.display()))
    };
    let mut replay = LogReplay::open::<S>(folder.label.cluster, &path, scratch).map_err(failed)?;
    find_drops(&mut replay, folder, base.clone(), last, warn).map_err(failed)?;
    let first_file = folder.logs.range(..=base.next_slot()).next_back();
    let first_file = first_file.map_or(base.next_slot(), |(first, _)| *first);
    let files = folder.logs.range(first_file..).map(|(first, _)| *first);
    let mut unread = files.filter(|_| !allows_differences);
    let mut newest_read = Slot(0);
    let mut walk = LogWalk::new(folder, base);
    while replay.next_slot().0 <= last {
        // Results arrive after their slots, so the next file has those of the last slots in a file.
        while newest_read <= replay.next_slot()
            && let Some(first) = unread.next()
        {
            newest_read = first;
            replay.expect_results(folder.read_log(first).results, Slot(last).next());
        }
        let value = walk.advance().map_err(|problem| Fault::new(Exit::Disk, problem))?;
        let changed = || Fault::new(Exit::TryAgain, "the backup has become shorter: try again");
        replay.apply(&value.ok_or_else(changed)?).map_err(failed)?;
    }
    Ok(replay.save(scratch).map_err(failed)?)
}

/// A replay or an import would report too new a version of the service as damage.
pub(super) fn check_version<S: StateMachine>(version: u32) -> Result<(), InitError> {
    let supports = S::VERSION;
    if version > supports { Err(InitError::OldProgram { version, supports }) } else { Ok(()) }
}

/// The verdict that drops a command follows its slot, perhaps after `last` or in a gap of the log.
/// A later base lists all drops, and saves reading the log to its end.
fn find_drops(
    replay: &mut LogReplay,
    folder: &BackupFolder,
    base: LogCursor,
    last: u64,
    warn: &dyn Fn(&str),
) -> Result<(), LogReplayError> {
    let mut later_ends = folder.bases.iter().filter(|end| end.0 > last);
    if let Some((_, later)) = later_ends.find_map(|end| folder.read_base(*end).ok()) {
        return replay.take_drops_from(later.content.state);
    }
    let warn_about = |problem: &String| {
        warn(&format!("{problem}. A command that a verdict there has dropped may run"));
    };
    let mut walk = LogWalk::new(folder, base);
    while let Ok(Some(value)) = walk.advance().inspect_err(warn_about) {
        replay.look_ahead(&value);
    }
    Ok(())
}

fn newest_base<S: StateMachine>(
    folder: &BackupFolder,
    until: Option<u64>,
    warn: &dyn Fn(&str),
) -> anyhow::Result<LogCursor> {
    let mut error = None;
    let ends = folder.bases.iter().rev();
    for end in ends.filter(|end| until.is_none_or(|until| end.0 - 1 <= until)) {
        error.take().inspect(|error| warn(&format!("trying an older base: {error}")));
        match folder.read_base(*end) {
            Ok((cursor, base)) => {
                let (runs, _) = service_of_snapshot(&base.content.state)?;
                return if runs == S::NAME {
                    Ok(cursor)
                } else {
                    Err(InitError::OtherService { runs, program: S::NAME }.into())
                };
            }
            Err(unusable) => error = Some(unusable),
        }
    }
    let path = folder.path.display();
    let text = if folder.bases.is_empty() {
        format!("{path} has no base yet: `backup --follow` has not finished its first one")
    } else {
        format!("{path} has no base before that moment: {SEE_RANGE}")
    };
    Err(error.unwrap_or(Fault::usage(text)).into())
}

fn end_of_replay(
    folder: &BackupFolder,
    base: LogCursor,
    until: Option<u64>,
    warn: &dyn Fn(&str),
) -> Result<LogCursor, Fault> {
    let mut walk = LogWalk::new(folder, base);
    let mut last = walk.position();
    while until != Some(last.slot) {
        let value = walk.advance().map_err(|problem| {
            let advice = format!("`--until {}` restores the state before that", last.slot);
            Fault::new(Exit::Disk, format!("{problem}; {advice}"))
        })?;
        if value.is_none() {
            if until.is_some() {
                folder.tail_warning().inspect(|text| warn(text));
                return Err(Fault::usage(format!("the backup ends with {last}: {SEE_RANGE}")));
            }
            warn_about_end(folder, &last.to_string(), warn);
            break;
        }
        last = walk.position();
    }
    Ok(walk.cursor)
}

fn warn_about_end(folder: &BackupFolder, last: &str, warn: &dyn Fn(&str)) {
    folder.tail_warning().inspect(|text| warn(text));
    warn(&format!("the backup ends with {last}, and has no later commands"));
}
