//! Keeps each command at which this replica has failed, so that an administrator can reproduce the
//! bug. The files decide nothing, so their errors are only logged.

use std::io;

use paxos_core::Slot;
use paxos_core::internal::CommandPlace;
use paxos_net::internal::FailedCommand;

use crate::log::drop_files::{HOOK_RECORD, REPORT_PREFIX};
use crate::log::{Disk, replace_file};
use crate::runtime::service::LoggedCommand;

/// The name of this module in the log and in `RUST_LOG`.
pub(crate) const LOG_TARGET: &str = "paxos_actors::drops";

/// The number of reports that a node keeps.
const REPORTS_MAX: usize = 64;

/// The reports in a data directory.
pub(crate) struct FailureReports(Option<Box<dyn Disk + Send>>);

impl FailureReports {
    pub(crate) fn new(disk: Option<Box<dyn Disk + Send>>) -> Self {
        FailureReports(disk)
    }

    pub(crate) fn read(&mut self, place: CommandPlace) -> Option<FailedCommand> {
        serde_json::from_slice(&self.0.as_mut()?.read(&name_of(place)).ok()?).ok()
    }

    /// `cause` is `None` if the process has ended without a message.
    pub(crate) fn store(&mut self, slot: Slot, command: LoggedCommand, cause: Option<&str>) {
        let Some(disk) = &mut self.0 else { return };
        let mut report = FailedCommand::new(slot, command.index, command.client);
        report.command = command.command.map(|json| json.to_string());
        report.cause = cause.map(str::to_owned);
        if let Err(error) = write(&mut **disk, &report) {
            tracing::warn!(target: LOG_TARGET, %error, "cannot store the failed command");
        }
    }
}

impl Clone for FailureReports {
    fn clone(&self) -> Self {
        FailureReports(self.0.as_ref().and_then(|disk| disk.for_replica()))
    }
}

/// The names sort by place.
fn name_of(CommandPlace { slot, index }: CommandPlace) -> String {
    format!("{REPORT_PREFIX}{:020}-{index:06}.json", slot.0)
}

fn write(disk: &mut dyn Disk, report: &FailedCommand) -> io::Result<()> {
    let name = name_of(CommandPlace { slot: report.slot, index: report.index });
    let temporary = format!("{REPORT_PREFIX}next.tmp");
    replace_file(disk, &temporary, &name, &serde_json::to_vec(report)?)
        .map_err(io::Error::other)?;
    let names = disk.list().map_err(io::Error::other)?;
    let is_report = |name: &&String| name.starts_with(REPORT_PREFIX) && *name != HOOK_RECORD;
    for old in names.iter().rev().filter(is_report).skip(REPORTS_MAX) {
        disk.remove(old).map_err(io::Error::other)?;
    }
    Ok(())
}
