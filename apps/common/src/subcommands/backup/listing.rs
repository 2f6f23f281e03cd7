//! `backup --commands`: lists the commands of a period.

use paxos_actors::LoggedCommand;
use paxos_core::service::replica::{LogCursor, service_of_snapshot};
use paxos_core::{Slot, StateMachine};
use serde::Serialize;

use super::folder::BackupFolder;
use super::moment::{DatedSlot, LogMoment};
use super::walk::LogWalk;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;

#[derive(Serialize)]
struct CommandLine<'a> {
    #[serde(flatten)]
    at: DatedSlot,
    #[serde(flatten)]
    command: &'a LoggedCommand,
}

/// Both limits belong to the period. After a bad file, the list continues at the next base.
pub(super) fn list_commands<S: StateMachine>(
    folder: &BackupFolder,
    from: Option<LogMoment>,
    until: Option<LogMoment>,
    output: &Output,
) -> anyhow::Result<Exit> {
    let (mut next, mut problems) = (first_base(folder, from), Vec::new());
    while let Some(&end) = folder.bases.range(next..).next() {
        next = end.next();
        let Ok((cursor, base)) = folder.read_base(end).map_err(|it| problems.push(it.to_string()))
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
        let Some(problem) = print::<S>(&mut walk, from, until, output)? else { break };
        problems.push(problem);
        next = walk.cursor.next_slot().next();
    }
    folder.tail_warning().inspect(|text| output.message(format_args!("warning: {text}")));
    match problems.is_empty() {
        true => Ok(Exit::Done),
        false => Err(Fault::new(Exit::Disk, problems.join("\n")).into()),
    }
}

/// The end of the newest intact base before the period, or else a slot before all bases.
fn first_base(folder: &BackupFolder, from: Option<LogMoment>) -> Slot {
    let Some(from) = from else { return Slot::FIRST };
    let is_before = |(cursor, _): (LogCursor, _)| DatedSlot::of(&cursor).compare(from).is_lt();
    let mut ends = folder.bases.iter().copied().filter(|end| !from.precedes_base(*end));
    ends.rfind(|end| folder.read_base(*end).is_ok_and(is_before)).unwrap_or(Slot::FIRST)
}

/// Returns the problem that has ended the walk early, if any.
fn print<S: StateMachine>(
    walk: &mut LogWalk<'_>,
    from: Option<LogMoment>,
    until: Option<LogMoment>,
    output: &Output,
) -> anyhow::Result<Option<String>> {
    while until != Some(LogMoment::Slot(walk.position().slot)) {
        let (value, at) = match walk.advance() {
            Ok(Some(value)) => (value, walk.position()),
            ended => return Ok(ended.err()),
        };
        if until.is_some_and(|until| at.compare(until).is_gt()) {
            break;
        }
        if from.is_none_or(|from| at.compare(from).is_ge()) {
            for command in &LoggedCommand::all_in::<S>(&value) {
                output.result(format_args!("{at} {command}"), &CommandLine { at, command })?;
            }
        }
    }
    Ok(None)
}
