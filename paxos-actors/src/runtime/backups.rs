//! The continuous backups that report to a node.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::Time;
use paxos_net::wire::BackupProgress;

/// A further backup replaces the one that has been silent longest.
const BACKUPS_MAX: usize = 16;

/// From this age of its last report on, the silence of a backup counts as lag.
const SILENT_AFTER: Duration = Duration::from_secs(10);

const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// The last report of each backup, and when it arrived.
#[derive(Debug, Default)]
pub(crate) struct KnownBackups(BTreeMap<u64, (Time, BackupProgress)>);

impl KnownBackups {
    pub(crate) fn on_report(&mut self, now: Time, mut progress: BackupProgress) {
        // The restart of a backup does not end its lag.
        let earlier = self.0.get(&progress.backup);
        progress.lag = progress.lag.or(earlier.map(|(at, it)| lag_after(it, now.since(*at))));
        self.0.insert(progress.backup, (now, progress));
        if self.0.len() > BACKUPS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, (at, _))| *at)
        {
            self.0.remove(&oldest);
        }
    }

    /// The present lag and the last report of each backup.
    pub(crate) fn at(&self, now: Time) -> Vec<(Duration, BackupProgress)> {
        let condition = |(at, progress): &(Time, BackupProgress)| {
            let silence = Some(now.since(*at)).filter(|it| *it >= SILENT_AFTER).unwrap_or_default();
            (silence < FORGOTTEN_AFTER).then(|| (lag_after(progress, silence), *progress))
        };
        self.0.values().filter_map(condition).collect()
    }
}

fn lag_after(progress: &BackupProgress, time: Duration) -> Duration {
    progress.lag.unwrap_or_default().saturating_add(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_grows_during_silence_and_restarts_until_the_backup_is_forgotten() {
        let (seconds, mut backups) = (Duration::from_secs, KnownBackups::default());
        let at = |time| Time(0).after(seconds(time));
        let mut progress = BackupProgress::default();
        progress.lag = Some(seconds(1));
        progress.failed_bases = 3;
        backups.on_report(at(0), progress);
        assert_eq!(backups.at(at(5)), [(seconds(1), progress)]);
        assert_eq!(backups.at(at(50)), [(seconds(51), progress)]);
        backups.on_report(at(60), BackupProgress::default());
        progress.lag = Some(seconds(61));
        progress.failed_bases = 0;
        assert_eq!(backups.at(at(60)), [(seconds(61), progress)]);
        assert_eq!(backups.at(at(4000)), []);
        for backup in 0..20 {
            progress.backup = backup;
            backups.on_report(at(4000), progress);
        }
        assert_eq!(backups.at(at(4000)).len(), BACKUPS_MAX);
    }
}
