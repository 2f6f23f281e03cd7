//! Answers the calls of a continuous backup.

use paxos_core::internal::HistoryMark;
use paxos_net::internal::{BackupProgress, LogPage, LogPageRequest, Response};
use paxos_net::protocol::Refused;

use crate::log::LogReaderId;
use crate::runtime::chosen_log::ChosenRead;
use crate::runtime::router::Router;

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

pub(super) fn report(router: &Router, progress: BackupProgress) -> Response {
    router.chosen_log.hold(LogReaderId::Client(progress.backup), progress.needs);
    router.backups.on_report(router.clock.now(), router.clock.date(), progress);
    Response::Noted
}

pub(super) fn compare(router: &Router, log: &HistoryMark) -> Response {
    // The side of a fork that has stopped says nothing about the history of the cluster.
    let descent = if router.forks.has_stopped() { None } else { router.forks.compare(log) };
    Response::History(descent)
}
