//! The continuous backups that report to a node.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::{Message, Recipient};
use parking_lot::Mutex;
use paxos_core::{FrameworkVersion, Time};
use paxos_net::internal::{BackupCondition, BackupProgress};

/// A further backup replaces the one that has been silent longest.
const BACKUPS_MAX: usize = 16;

/// The metrics leave out a backup that has been silent for this long.
const MEASURED_FOR: Duration = Duration::from_secs(3600);

/// To the log: store the numbers of these backups in the data directory.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct StoreBackups(pub(crate) Vec<u64>);

/// The last report of each backup. Only an operator makes the node forget one, so that neither time
/// nor a restart hides a backup that has died.
pub(crate) struct KnownBackups {
    reports: Mutex<Reports>,
    log: Recipient<StoreBackups>,
}

/// By the number of the backup, with the start of its silence.
type Reports = BTreeMap<u64, (Time, BackupCondition)>;

impl KnownBackups {
    pub(crate) fn new(now: Time, stored: &[u64], log: Recipient<StoreBackups>) -> Self {
        let reports = stored.iter().map(|backup| (*backup, (now, BackupCondition::default())));
        KnownBackups { reports: Mutex::new(reports.collect()), log }
    }

    /// The clock of the node shows `date`, and the backup supports up to the version `framework`.
    pub(crate) fn on_report(
        &self,
        now: Time,
        date: Duration,
        framework: FrameworkVersion,
        mut progress: BackupProgress,
    ) {
        let mut reports = self.reports.lock();
        // The restart of a backup does not end its lag.
        if let Some((at, earlier)) = reports.get(&progress.backup) {
            let lag = earlier.progress.map(|earlier| lag_after(&earlier, now.since(*at)));
            progress.lag = progress.lag.or(lag);
        }
        let mut condition = BackupCondition::default();
        condition.progress = Some(progress);
        condition.is_outdated = framework < FrameworkVersion::LATEST;
        condition.clock_difference = progress.clock.unwrap_or(date).abs_diff(date);
        if reports.insert(progress.backup, (now, condition)).is_some() {
            return;
        }
        if let Some(former) = progress.replaces.filter(|former| *former != progress.backup) {
            reports.remove(&former);
        }
        if reports.len() > BACKUPS_MAX
            && let Some((&oldest, _)) = reports.iter().min_by_key(|(_, (at, _))| *at)
        {
            reports.remove(&oldest);
        }
        self.store(&reports);
    }

    /// Whether a switch of the framework could end a running backup. After its own start, the node
    /// does not know the release of a backup until that reports again.
    pub(crate) fn may_have_outdated(&self, now: Time) -> bool {
        let reports = self.reports.lock();
        let mut conditions = reports.values().map(|report| condition_at(now, *report));
        conditions
            .any(|backup| !backup.is_silent() && (backup.is_outdated || backup.progress.is_none()))
    }

    /// Returns the numbers of the forgotten backups.
    pub(crate) fn forget_silent(&self, now: Time) -> Vec<u64> {
        let mut reports = self.reports.lock();
        let silent = reports.extract_if(.., |_, report| condition_at(now, *report).is_silent());
        let forgotten = silent.map(|(backup, _)| backup).collect();
        self.store(&reports);
        forgotten
    }

    pub(crate) fn conditions(&self, now: Time) -> BTreeMap<u64, BackupCondition> {
        let reports = self.reports.lock();
        reports.iter().map(|(backup, report)| (*backup, condition_at(now, *report))).collect()
    }

    fn store(&self, reports: &Reports) {
        self.log.do_send(StoreBackups(reports.keys().copied().collect()));
    }
}

/// The present lag and the last report of each backup in the metrics.
pub(crate) fn measured(
    conditions: &BTreeMap<u64, BackupCondition>,
) -> Vec<(Duration, BackupProgress)> {
    let measure = |condition: &BackupCondition| {
        let progress = condition.progress?;
        let silence = if condition.is_silent() { condition.silence } else { Duration::ZERO };
        (silence < MEASURED_FOR).then(|| (lag_after(&progress, silence), progress))
    };
    conditions.values().filter_map(measure).collect()
}

fn condition_at(now: Time, (at, mut condition): (Time, BackupCondition)) -> BackupCondition {
    condition.silence = now.since(at);
    condition
}

fn lag_after(progress: &BackupProgress, time: Duration) -> Duration {
    progress.lag.unwrap_or_default().saturating_add(time)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::log::tests::router;

    fn at(seconds: u64) -> Time {
        Time(0).after(Duration::from_secs(seconds))
    }

    #[actix_rt::test]
    async fn the_lag_grows_during_silence_and_restarts_until_the_metrics_end() {
        let seconds = Duration::from_secs;
        let backups = &router().backups;
        let mut progress = BackupProgress::default();
        progress.lag = Some(seconds(1));
        progress.failed_bases = 3;
        backups.on_report(at(0), Duration::ZERO, FrameworkVersion::LATEST, progress);
        assert_eq!(measured(&backups.conditions(at(5))), [(seconds(1), progress)]);
        assert_eq!(measured(&backups.conditions(at(50))), [(seconds(51), progress)]);
        backups.on_report(
            at(60),
            Duration::ZERO,
            FrameworkVersion::LATEST,
            BackupProgress::default(),
        );
        progress.lag = Some(seconds(61));
        progress.failed_bases = 0;
        assert_eq!(measured(&backups.conditions(at(60))), [(seconds(61), progress)]);
        assert_eq!(measured(&backups.conditions(at(4000))), []);
        assert!(backups.conditions(at(4000))[&0].is_silent());
        for backup in 0..20 {
            progress.backup = backup;
            backups.on_report(at(4000), Duration::ZERO, FrameworkVersion::LATEST, progress);
        }
        assert_eq!(measured(&backups.conditions(at(4000))).len(), BACKUPS_MAX);
    }

    #[actix_rt::test]
    async fn only_a_running_backup_of_an_earlier_or_unknown_release_holds_the_switch() {
        let log = router().backups.log.clone();
        let backups = KnownBackups::new(at(0), &[0], log);
        assert!(backups.may_have_outdated(at(5)));
        assert!(!backups.may_have_outdated(at(10)));
        backups.on_report(at(20), Duration::ZERO, FrameworkVersion::V4, BackupProgress::default());
        assert!(backups.may_have_outdated(at(25)));
        assert!(!backups.may_have_outdated(at(30)));
        backups.on_report(at(40), Duration::ZERO, FrameworkVersion::V5, BackupProgress::default());
        assert!(!backups.may_have_outdated(at(41)));
    }

    #[actix_rt::test]
    async fn an_upgraded_backup_replaces_its_former_number() {
        let backups = &router().backups;
        let mut progress = BackupProgress::default();
        backups.on_report(at(0), Duration::ZERO, FrameworkVersion::LATEST, progress);
        progress.backup = 7;
        progress.replaces = Some(0);
        backups.on_report(at(1), Duration::ZERO, FrameworkVersion::LATEST, progress);
        assert!(backups.forget_silent(at(2)).is_empty());
        assert_eq!(backups.forget_silent(at(60)), [7]);
    }
}
