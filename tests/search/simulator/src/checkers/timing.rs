//! Checks whether the steps of an object, given in order, are possible in time.

use std::fmt::Display;

/// The period in which a step takes place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    low: u64,
    high: u64,
}

impl Window {
    /// The period of an operation: from its invocation to its answer, if there was one.
    pub fn of(invoked: u64, answered: Option<u64>) -> Self {
        Window { low: invoked, high: answered.unwrap_or(u64::MAX) }
    }

    /// A call with this answer time has observed the step.
    pub fn not_after(&mut self, answered: Option<u64>) {
        self.high = self.high.min(answered.unwrap_or(u64::MAX));
    }

    /// A call with this invocation time has not observed the step yet.
    pub fn not_before(&mut self, invoked: u64) {
        self.low = self.low.max(invoked);
    }
}

/// Checks whether the steps can take place in this order, each within its window. The check is
/// exact, because taking each step as early as possible is always best.
///
/// # Errors
/// The name of the first step that would be too late.
pub fn in_order<N: Display>(steps: impl IntoIterator<Item = (N, Window)>) -> Result<(), String> {
    let mut now = 0;
    for (name, window) in steps {
        now = window.low.max(now);
        if now > window.high {
            let high = window.high;
            return Err(format!(
                "history: {name} took effect by {high}, but an earlier step not before {now}: \
                 stale or reordered"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_must_fit_into_their_windows() {
        let window = |low, high| Window { low, high };
        assert_eq!(in_order([(1, window(0, 9)), (2, window(0, 5))]), Ok(()));
        assert_eq!(in_order([(1, window(5, 9)), (2, window(0, 5))]), Ok(()));
        assert!(in_order([(1, window(6, 9)), (2, window(0, 5))]).is_err());
    }
}
