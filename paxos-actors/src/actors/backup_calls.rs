//! Answers the calls of a continuous backup.

use paxos_core::internal::HistoryMark;
use paxos_net::protocol::Refused;
use paxos_net::wire::{BackupProgress, LogPage, LogPageRequest};
use paxos_net::{Caller, ExtendedResponse, is_admin};

use crate::log::LogReaderId;
use crate::runtime::chosen_log::ChosenRead;
use crate::runtime::router::Router;

pub(super) fn read_log(
    router: &Router,
    caller: &Caller,
    request: LogPageRequest,
    answer: impl FnOnce(ExtendedResponse) + Send + 'static,
) {
    let of_witness = router.chosen_log.learner.is_none().then_some(Refused::Unsupported);
    if let Some(refused) = refusal(caller).or(of_witness) {
        return answer(ExtendedResponse::Refused(refused));
    }
    let reader = LogReaderId::Client(request.backup);
    router.chosen_log.read(reader, request.first, LogPage::VALUE_BYTES, move |read| {
        answer(match read {
            ChosenRead::Values { values, end } => {
                ExtendedResponse::Log(Some(LogPage::new(&request, &values, end)))
            }
            ChosenRead::Missing => ExtendedResponse::Log(None),
            ChosenRead::Busy => ExtendedResponse::Refused(Refused::Busy),
        });
    });
}

pub(super) fn report(
    router: &Router,
    caller: &Caller,
    progress: BackupProgress,
) -> ExtendedResponse {
    if let Some(refused) = refusal(caller) {
        return ExtendedResponse::Refused(refused);
    }
    router.chosen_log.hold(LogReaderId::Client(progress.backup), progress.needs);
    router.backups.on_report(router.clock.now(), router.clock.date(), progress);
    ExtendedResponse::Noted
}

pub(super) fn compare(router: &Router, caller: &Caller, log: &HistoryMark) -> ExtendedResponse {
    match refusal(caller) {
        Some(refused) => ExtendedResponse::Refused(refused),
        // The side of a fork that has stopped says nothing about the history of the cluster.
        None if router.forks.has_stopped() => ExtendedResponse::History(None),
        None => ExtendedResponse::History(router.forks.compare(log)),
    }
}

pub(super) fn forget(router: &Router, caller: &Caller) -> ExtendedResponse {
    match refusal(caller) {
        Some(refused) => ExtendedResponse::Refused(refused),
        None => ExtendedResponse::Forgotten(router.backups.forget_silent(router.clock.now())),
    }
}

fn refusal(Caller { identity, .. }: &Caller) -> Option<Refused> {
    (!is_admin(identity)).then(|| Refused::NotAllowed { identity: identity.to_string() })
}
