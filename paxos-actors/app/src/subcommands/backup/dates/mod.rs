//! Finds the slot of a date in a continuous backup, although clocks may have been wrong.

mod periods;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;
use paxos_core::internal::LogClocks;
use paxos_core::{Slot, Value};

use self::periods::ClockPeriods;
use super::folder::BackupFolder;
use super::slot_file::SlotReceipt;
use super::walk::LogWalk;
use crate::cli::exit::{Exit, Fault};

pub(super) const SEE_RANGE: &str = "`backup --verify` prints what can be restored";

/// Where a date lies among the slots of a backup.
pub(super) struct DatePlace {
    /// Earlier slots are not after the date, and later ones are. It is usually empty.
    pub(super) in_question: Range<u64>,
    /// A warning about a result that is not in question.
    pub(super) caveat: Option<String>,
    /// The slots from the first one with a date to the last one that is readable.
    dated: Range<u64>,
    /// The bad files, by the first slot that each hides.
    problems: BTreeMap<u64, String>,
}

impl DatePlace {
    /// Reads the whole log, because any part can show that a clock was wrong. `now` is the clock of
    /// this host.
    pub(super) fn find(folder: &BackupFolder, date: Timestamp, now: Duration) -> Self {
        let mut periods = ClockPeriods::new(date.as_microsecond().into(), now);
        let mut problems = BTreeMap::new();
        let mut first_dated = None;
        let mut end = 0;
        for &base in &folder.bases {
            if base <= Slot(end) {
                continue;
            }
            let mut walk = match folder.read_base(base) {
                Ok((cursor, _)) => LogWalk::new(folder, cursor),
                Err(problem) => {
                    problems.insert(base.0 - 1, problem.to_string());
                    continue;
                }
            };
            let mut has_commands = true;
            loop {
                let at = walk.position();
                end = at.slot + 1;
                if has_commands && let Some(date) = at.date {
                    first_dated.get_or_insert(at.slot);
                    let receipt = walk.receipt.unwrap_or(SlotReceipt { clock: now, age_max: None });
                    let clocks = LogClocks::at(&walk.cursor);
                    periods.add(at.slot, date.as_microsecond().into(), clocks, receipt);
                } else {
                    periods.add_empty(at.slot);
                }
                match walk.advance() {
                    Ok(Some(value)) => has_commands = matches!(value, Value::Commands(_)),
                    Ok(None) => break,
                    Err(problem) => {
                        problems.insert(end, problem);
                        break;
                    }
                }
            }
        }
        let dated = first_dated.unwrap_or(end)..end;
        let bounds = periods.judge();
        let low = bounds.last_before.map_or(dated.start, |slot| slot + 1);
        let high = bounds.first_after.unwrap_or(end);
        let caveat = periods.caveat(low.saturating_sub(1));
        DatePlace { in_question: low.min(high)..low.max(high), caveat, dated, problems }
    }

    /// Whether the backup has no slot that is known to be after the date.
    pub(super) fn is_at_end(&self) -> bool {
        self.in_question.end == self.dated.end
    }

    /// The last slot that is not after the date.
    pub(super) fn last_slot(&self) -> Result<u64, Fault> {
        let Range { start, end } = self.in_question;
        let from = if start == self.dated.start { 0 } else { start };
        let to = if self.is_at_end() { u64::MAX } else { end };
        if let Some((_, problem)) = self.problems.range(from..to).next() {
            return Err(Fault::new(Exit::Disk, format!("{problem}; {SEE_RANGE}")));
        }
        if let Some(doubt) = self.doubt() {
            let last = end - 1;
            return Err(Fault::usage(format!(
                "{doubt}. List them with `backup --commands --from {start} --until {last}`, and \
                 give --until a slot"
            )));
        }
        if start == self.dated.start {
            let text = format!("the backup has no base before that moment: {SEE_RANGE}");
            return Err(Fault::usage(text));
        }
        Ok(start - 1)
    }

    /// Names the slots that may lie on either side of the date.
    pub(super) fn doubt(&self) -> Option<String> {
        let first = self.in_question.start;
        let last = self.in_question.clone().next_back()?;
        Some(format!(
            "slots {first} to {last} may be before or after that date, because the clocks of the \
             nodes and of the backup have jumped or differed"
        ))
    }
}
