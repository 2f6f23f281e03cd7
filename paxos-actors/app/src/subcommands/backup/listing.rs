//! `backup --commands`: lists the commands of a period.

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::SignedDuration;
use paxos_actors::internal::LoggedCommand;
use paxos_core::internal::{
    CommandPlace, LoggedVerdicts, drops_in_snapshot, original_snapshot, original_value,
    service_of_snapshot,
};
use paxos_core::{Slot, StateMachine};
use serde::Serialize;

use super::dates::DatePlace;
use super::folder::BackupFolder;
use super::moment::{DatedSlot, LogMoment, host_clock};
use super::walk::LogWalk;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;

#[derive(Serialize)]
struct CommandLine<'a> {
    #[serde(flatten)]
    at: DatedSlot,
    #[serde(flatten)]
    command: &'a LoggedCommand,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dropped: bool,
}

/// Both limits belong to the period. After a bad file, the list continues at the next base.
pub(super) fn list_commands<S: StateMachine>(
    folder: &BackupFolder,
    from: Option<LogMoment>,
    until: Option<LogMoment>,
    output: &Output,
) -> anyhow::Result<Exit> {
    if folder.bases.is_empty() {
        output.message("warning: the backup has no base yet, and so no commands");
    }
    let slots = slots_of(folder, from, until, output);
    let drops = drops_below(folder, Slot(slots.end), output)?;
    let mut next = first_base(folder, slots.start);
    let mut problems = Vec::new();
    while let Some(&end) = folder.bases.range(next..).next() {
        next = end.next();
        let Ok((cursor, base)) =
            folder.read_base(end).map_err(|error| problems.push(error.to_string()))
        else {
            continue;
        };
        let (service, _) = service_of_snapshot(&base.content.state)?;
        drop(base);
        if service != S::NAME {
            let text = format!("the backup belongs to the service {service}: use its program");
            return Err(Fault::new(Exit::Configuration, text).into());
        }
        let mut walk = LogWalk::new(folder, cursor);
        let begins_earlier = if from.is_some() { slots.start < end.0 } else { slots.end <= end.0 };
        if begins_earlier && problems.is_empty() {
            let base = walk.position();
            output.message(format_args!(
                "warning: the backup begins after {base}: earlier commands are not listed"
            ));
        }
        let Some(problem) = print::<S>(&mut walk, &slots, &drops, output)? else { break };
        problems.push(problem);
        next = walk.cursor.next_slot().next();
    }
    folder.tail_warning().inspect(|text| output.message(format_args!("warning: {text}")));
    if problems.is_empty() {
        Ok(Exit::Done)
    } else {
        Err(Fault::new(Exit::Disk, problems.join("\n")).into())
    }
}

/// The slots that may belong to a period.
fn slots_of(
    folder: &BackupFolder,
    from: Option<LogMoment>,
    until: Option<LogMoment>,
    output: &Output,
) -> Range<u64> {
    let find = |date, option: &str| {
        let place = DatePlace::find(folder, date, host_clock());
        if let Some(doubt) = place.doubt() {
            output.message(format_args!("warning: {option}: {doubt}. They are listed too"));
        }
        place
    };
    let start = match from {
        None => 0,
        Some(LogMoment::Slot(slot)) => slot,
        Some(LogMoment::Date(date)) => {
            let before = date.checked_sub(SignedDuration::from_nanos(1)).unwrap_or(date);
            find(before, "--from").in_question.start
        }
    };
    let end = match until {
        None => u64::MAX,
        Some(LogMoment::Slot(slot)) => slot.saturating_add(1),
        Some(LogMoment::Date(date)) => {
            let place = find(date, "--until");
            // The walk then meets the end of the backup, and reports it.
            place.in_question.end + u64::from(place.is_at_end())
        }
    };
    start..end
}

/// The end of the newest intact base before a slot, or else a slot before all bases.
fn first_base(folder: &BackupFolder, slot: u64) -> Slot {
    let mut ends = folder.bases.range(..=Slot(slot)).copied();
    ends.rfind(|end| folder.read_base(*end).is_ok()).unwrap_or(Slot::FIRST)
}

/// At least the drops below `end`. A base lists all drops before it. Those of later slots need the
/// rest of the log, because a verdict follows its slot.
fn drops_below(
    folder: &BackupFolder,
    end: Slot,
    output: &Output,
) -> anyhow::Result<BTreeSet<CommandPlace>> {
    let mut bases = folder.bases.range(end..).chain(folder.bases.range(..end).rev());
    let Some((cursor, base)) = bases.find_map(|base| folder.read_base(*base).ok()) else {
        return Ok(BTreeSet::new());
    };
    let mut drops = BTreeSet::from_iter(drops_in_snapshot(&original_snapshot(base.content.state))?);
    let first = cursor.next_slot();
    if first >= end {
        return Ok(drops);
    }
    let mut verdicts = LoggedVerdicts::default();
    let mut walk = LogWalk::new(folder, cursor);
    while let Ok(Some(value)) = walk.advance() {
        verdicts.add(&original_value(&value));
    }
    let reached = walk.cursor.next_slot();
    // The list itself reports a problem within its period.
    if reached >= end
        && let Err(problem) = walk.advance()
    {
        output.message(format_args!("warning: {problem}. A dropped command may lack its mark"));
    }
    drops.extend((first.0..reached.0).flat_map(|slot| verdicts.drops_in(Slot(slot))));
    Ok(drops)
}

/// Returns the problem that has ended the walk early, if any.
fn print<S: StateMachine>(
    walk: &mut LogWalk<'_>,
    slots: &Range<u64>,
    drops: &BTreeSet<CommandPlace>,
    output: &Output,
) -> anyhow::Result<Option<String>> {
    while walk.cursor.next_slot().0 < slots.end {
        let passed = walk.advance();
        let at = walk.position();
        match passed {
            Ok(Some(value)) if slots.contains(&at.slot) => {
                for command in &LoggedCommand::all_in::<S>(&value) {
                    let place = CommandPlace { slot: Slot(at.slot), index: command.index };
                    let dropped = drops.contains(&place);
                    let mark = if dropped { "dropped " } else { "" };
                    let line = CommandLine { at, command, dropped };
                    output.result(format_args!("{at} {mark}{command}"), &line)?;
                }
            }
            Ok(Some(_)) => {}
            // Without --until, the period ends with the backup.
            Ok(None) if slots.end == u64::MAX && slots.start <= at.slot => break,
            Ok(None) => {
                output.message(format_args!(
                    "warning: the backup ends with {at}: later commands are not listed"
                ));
                break;
            }
            Err(problem) => return Ok(Some(problem)),
        }
    }
    Ok(None)
}
