//! Checks that a counter contains every acknowledged increment exactly once.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

/// The result of a run that incremented a new counter by 1 at a time, without other writers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CountCheck {
    /// Acknowledged increments.
    pub acknowledged: u64,
    /// The final value of the counter.
    pub counter: u64,
    /// Acknowledged increments that are missing from the counter.
    pub lost: u64,
    /// By how much the counter exceeds the acknowledged and unknown increments.
    pub doubled: u64,
    /// Increments with an unknown outcome.
    pub unknown: u64,
}

impl CountCheck {
    /// Compares the values in the replies to increments with the final reads.
    ///
    /// Each increment returns a different value. The same value in two replies therefore means a
    /// lost increment, even if another one was doubled and the total is right.
    pub fn new(answers: &[u64], reads: &[u64], unknown: u64) -> CountCheck {
        let acknowledged = answers.len() as u64;
        let lowest = reads.iter().copied().min().unwrap_or(0);
        let highest = reads.iter().copied().max().unwrap_or(0);
        let values: BTreeSet<u64> = answers.iter().copied().collect();
        let kept = values.range(..=lowest).count() as u64;
        let lost = acknowledged - kept;
        let doubled = highest.saturating_sub(values.len() as u64).saturating_sub(unknown);
        let counter = if lost > 0 { lowest } else { highest };
        CountCheck { acknowledged, counter, lost, doubled, unknown }
    }

    /// Whether the counter contains every acknowledged increment exactly once.
    pub fn is_passed(&self) -> bool {
        self.lost == 0 && self.doubled == 0
    }
}

impl fmt::Display for CountCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CountCheck { acknowledged, counter, lost, doubled, unknown } = self;
        write!(
            f,
            "acknowledged {acknowledged}, counter {counter}, lost {lost}, doubled {doubled}"
        )?;
        match unknown {
            0 => Ok(()),
            _ => write!(f, ", unknown {unknown}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(answers: &[u64], reads: &[u64], unknown: u64) -> (u64, u64) {
        let check = CountCheck::new(answers, reads, unknown);
        assert_eq!(check.is_passed(), check.lost == 0 && check.doubled == 0);
        (check.lost, check.doubled)
    }

    #[test]
    fn the_line_of_a_good_run_is_as_documented() {
        let good = CountCheck::new(&[2, 1, 3], &[3, 3, 3], 0);
        assert!(good.is_passed());
        assert_eq!(good.to_string(), "acknowledged 3, counter 3, lost 0, doubled 0");
        let unknown = CountCheck::new(&[2, 1, 3], &[3, 4], 2);
        assert!(unknown.is_passed());
        assert_eq!(unknown.to_string(), "acknowledged 3, counter 4, lost 0, doubled 0, unknown 2");
    }

    #[test]
    fn missing_increments_are_lost() {
        assert_eq!(check(&[1, 2, 3], &[2], 0), (1, 0));
        assert_eq!(check(&[1, 2, 2], &[2], 0), (1, 0));
        assert_eq!(check(&[1, 2, 3], &[3, 1], 0), (2, 0), "one node returns an older state");
        assert_eq!(check(&[1], &[], 0), (1, 0));
    }

    #[test]
    fn excess_increments_are_doubled_unless_they_may_be_unknown_ones() {
        assert_eq!(check(&[1, 3], &[3], 0), (0, 1));
        assert_eq!(check(&[1, 3], &[3], 1), (0, 0));
        assert_eq!(check(&[1, 2], &[5], 1), (0, 2));
    }

    #[test]
    fn a_lost_and_a_doubled_increment_do_not_cancel_out() {
        assert_eq!(check(&[1, 1, 3], &[3], 0), (1, 1));
    }
}
