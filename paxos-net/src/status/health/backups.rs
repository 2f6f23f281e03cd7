//! The findings about continuous backups. They are warnings, so they delay no restart of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::wire::backup::BackupCondition;
use crate::wire::finding::{HealthFinding, Symptom};
use crate::wire::protocol::status::NodeStatus;

/// A longer lag of a backup is a finding.
pub const BACKUP_LAG_MAX: Duration = Duration::from_secs(10);

/// The clocks of a backup and of its cluster agree if they differ by at most this.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

pub(super) fn findings<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Vec<HealthFinding> {
    let mut backups = BTreeMap::<u64, Vec<BackupCondition>>::new();
    for (backup, condition) in nodes.flat_map(|node| &node.backups) {
        backups.entry(*backup).or_default().push(*condition);
    }
    let mut findings = Vec::new();
    for (backup, conditions) in backups {
        for (symptom, text) in problems(&conditions) {
            let text = format!("the continuous backup {backup} {text}");
            findings.push(HealthFinding::new(symptom, None, text));
        }
    }
    findings
}

/// The newest report counts, because a backup need not reach every node.
fn problems(conditions: &[BackupCondition]) -> Vec<(Symptom, String)> {
    let reported = || conditions.iter().filter(|condition| condition.progress.is_some());
    let newest = reported().min_by_key(|condition| condition.silence);
    let longest = conditions.iter().max_by_key(|condition| condition.silence);
    let Some(condition) = newest.or(longest) else { return Vec::new() };
    if condition.is_silent() {
        let text = format!(
            "has not reported for {} s or more: start it again. If it has ended or moved on \
             purpose, run `backup --forget-stopped`",
            condition.silence.as_secs()
        );
        return vec![(Symptom::BackupGone, text)];
    }
    let progress = condition.progress.unwrap_or_default();
    let mut problems = Vec::new();
    if condition.is_outdated {
        let text = "runs an earlier release, so the cluster does not switch to the new one: \
            restart it with the new program, and the same folder";
        problems.push((Symptom::BackupOutdated, text.to_owned()));
    }
    if let Some(lag) = progress.lag.filter(|lag| *lag > BACKUP_LAG_MAX) {
        let text = format!("is {} s behind, or reaches no quorum: read its log", lag.as_secs());
        problems.push((Symptom::BackupLags, text));
    }
    if progress.failed_bases > 0 {
        let text = "gets no new base, so its folder only grows: read its log";
        problems.push((Symptom::BackupFails, text.to_owned()));
    }
    if progress.gaps > 0 {
        let text = "cannot restore some moments: `backup --verify` names them";
        problems.push((Symptom::BackupFails, text.to_owned()));
    }
    let current = reported().filter(|condition| !condition.is_silent());
    let difference = current.map(|condition| condition.clock_difference).min();
    if let Some(difference) = difference.filter(|difference| *difference > CLOCK_TOLERANCE) {
        let text = format!(
            "has a clock that differs from those of the nodes by {} s, so `restore` may refuse \
             dates: synchronize the clocks",
            difference.as_secs()
        );
        problems.push((Symptom::BackupClock, text));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::backup::BackupProgress;
    use crate::wire::finding::Severity;

    const MINUTE: Duration = Duration::from_secs(60);

    fn symptoms(conditions: &[BackupCondition]) -> Vec<Symptom> {
        let found: Vec<_> = problems(conditions).into_iter().map(|(symptom, _)| symptom).collect();
        for symptom in &found {
            assert_eq!(HealthFinding::new(*symptom, None, "").severity, Severity::Warning);
        }
        found
    }

    fn reported(progress: BackupProgress) -> BackupCondition {
        BackupCondition { progress: Some(progress), ..BackupCondition::default() }
    }

    #[test]
    fn a_restarted_node_hides_no_silence_and_an_unreached_one_causes_none() {
        let current = reported(BackupProgress::default());
        let silent = BackupCondition { silence: MINUTE, ..current };
        let restarted = BackupCondition::default();
        assert_eq!(symptoms(&[silent, current]), []);
        assert_eq!(symptoms(&[restarted]), []);
        assert_eq!(symptoms(&[restarted, silent]), [Symptom::BackupGone]);
        let waiting = BackupCondition { silence: MINUTE, ..restarted };
        assert_eq!(symptoms(&[restarted, waiting]), [Symptom::BackupGone]);
    }

    #[test]
    fn lag_failures_and_a_wrong_clock_are_warnings() {
        let healthy = BackupProgress::default();
        for (progress, symptom) in [
            (BackupProgress { lag: Some(MINUTE), ..healthy }, Symptom::BackupLags),
            (BackupProgress { gaps: 1, ..healthy }, Symptom::BackupFails),
            (BackupProgress { failed_bases: 1, ..healthy }, Symptom::BackupFails),
        ] {
            assert_eq!(symptoms(&[reported(progress)]), [symptom]);
        }
        let differs = BackupCondition { clock_difference: MINUTE, ..reported(healthy) };
        assert_eq!(symptoms(&[differs]), [Symptom::BackupClock]);
        assert_eq!(symptoms(&[differs, reported(healthy)]), []);
    }
}
