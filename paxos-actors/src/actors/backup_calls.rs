//! Answers the calls of backups.

use std::ops::Range;

use paxos_core::Slot;
use paxos_core::internal::HistoryMark;
use paxos_net::internal::{BackupProgress, Call, Caller, LogPage, LogPageRequest, Response};
use paxos_net::protocol::Refused;

use crate::log::LogReaderId;
use crate::runtime::chosen_log::ChosenRead;
use crate::runtime::router::Router;

/// The refusal for a backup whose program cannot read the log and the snapshots of the cluster.
pub(super) fn refuse_outdated(router: &Router, caller: &Caller, call: &Call) -> Option<Refused> {
    let is_of_backup =
        matches!(call, Call::ReadLog(_) | Call::ReportBackup(_) | Call::SnapshotChunk { .. });
    if !is_of_backup || caller.framework >= router.upkeep.status().required {
        return None;
    }
    // Only this refusal both ends a continuous backup of 0.5.0 and carries a text. That program
    // appends "is not an admin, and this request needs an admin's certificate".
    let identity = format!(
        "the cluster has switched to the formats of release {}: run `backup` with the new \
         program, which continues in the same folder. For backups, the old program",
        env!("CARGO_PKG_VERSION")
    );
    Some(Refused::NotAllowed { identity })
}

pub(super) fn read_log(
    router: &Router,
    request: LogPageRequest,
    answer: impl FnOnce(Response) + Send + 'static,
) {
    if router.chosen_log.learner.is_none() {
        return answer(Response::Refused(Refused::Unsupported));
    }
    let reader = LogReaderId::Client(request.backup);
    router.chosen_log.read(reader, request.first, LogPage::VALUE_BYTES, move |read| {
        answer(match read {
            ChosenRead::Values { values, end } => {
                Response::Log(Some(LogPage::new(&request, &values, end)))
            }
            ChosenRead::Missing => Response::Log(None),
            ChosenRead::Busy => Response::Refused(Refused::Busy),
        });
    });
}

/// The results of a replica that differs would make a restore refuse the right program.
pub(super) fn read_results(router: &Router, slots: Range<Slot>) -> Response {
    let differs = router.upkeep.status().comparison.difference.is_some();
    Response::Results(if differs { Vec::new() } else { router.results.within(slots) })
}

pub(super) fn report(router: &Router, caller: &Caller, progress: BackupProgress) -> Response {
    router.chosen_log.hold(LogReaderId::Client(progress.backup), progress.needs);
    router.backups.on_report(router.clock.now(), router.clock.date(), caller.framework, progress);
    Response::Noted
}

pub(super) fn compare(router: &Router, log: &HistoryMark) -> Response {
    // The side of a fork that has stopped says nothing about the history of the cluster.
    let descent = if router.forks.has_stopped() { None } else { router.forks.compare(log) };
    Response::History(descent)
}
