//! Exact check that the history of a counter is linearizable. An increment returns the new value,
//! so the answers determine the order and no search is needed.

/// A completed or unknown operation on one counter that starts at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The time of the call on one monotonic clock.
    pub invoked: u64,
    /// The time of the answer; `None` if there was none.
    pub answered: Option<u64>,
    /// The operation and its result.
    pub action: Action,
}

/// An operation and its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Added an amount greater than 0 and returned the new value.
    Increment {
        /// The amount.
        by: u64,
        /// The new value; `None` if the outcome is unknown.
        became: Option<u64>,
    },
    /// Read this value.
    Read(u64),
}

/// Checks a history.
///
/// Sound and complete for reads and for increments with an answer. An increment with an unknown
/// outcome may have happened or not. Together, these increments can explain gaps up to the sum of
/// their amounts.
///
/// # Errors
/// A description of the first contradiction.
pub fn check(calls: &[Call]) -> Result<(), String> {
    let mut increments: Vec<(u64, u64)> = Vec::new();
    let mut unknown = 0u64;
    let mut top = 0;
    for call in calls {
        match call.action {
            Action::Increment { by, became: Some(value) } => {
                let from = value
                    .checked_sub(by)
                    .ok_or(format!("history: an increment by {by} returned {value}"))?;
                increments.push((from, value));
                top = top.max(value);
            }
            Action::Increment { by, became: None } => unknown += by,
            Action::Read(value) => top = top.max(value),
        }
    }
    increments.sort_unstable();
    for pair in increments.windows(2) {
        if pair[1].0 < pair[0].1 {
            return Err(format!(
                "history: the increments that returned {} and {} overlap: doubled",
                pair[0].1, pair[1].1
            ));
        }
    }
    let known: u64 = increments.iter().map(|(from, value)| value - from).sum();
    // Excluded: whether single unknown increments fit the gaps. Only their sum is compared, because
    // an exact answer needs a search.
    if top > known + unknown {
        return Err(format!(
            "history: {top} was seen, but only {known} + {unknown} was ever added"
        ));
    }
    for call in calls {
        if let Action::Read(value) = call.action {
            let inside = increments.partition_point(|(_, became)| *became <= value);
            if increments.get(inside).is_some_and(|(from, _)| *from < value) {
                return Err(format!(
                    "history: {value} was read, a value that the counter never had"
                ));
            }
        }
    }
    in_real_time(calls)
}

/// Checks that the order of the values does not contradict the order in time.
fn in_real_time(calls: &[Call]) -> Result<(), String> {
    let place = |call: &Call| match call.action {
        Action::Increment { became, .. } => became.map(|value| (value, 0)),
        Action::Read(value) => Some((value, 1)),
    };
    let mut order: Vec<_> = calls.iter().filter_map(|call| Some((place(call)?, call))).collect();
    order.sort_by_key(|(place, _)| *place);
    // Go backwards: no call with a later value may have been answered before this call was invoked.
    let mut earliest: Option<(u64, u64)> = None;
    for group in order.chunk_by(|(one, _), (other, _)| one == other).rev() {
        for ((value, _), call) in group {
            if let Some((answered, seen)) = earliest
                && answered < call.invoked
            {
                return Err(format!(
                    "history: {seen} was answered at {answered}, then {value} was seen by a call \
                     invoked at {}: stale or reordered",
                    call.invoked
                ));
            }
        }
        let answered = group.iter().filter_map(|((value, _), call)| Some((call.answered?, *value)));
        earliest = answered.chain(earliest).min();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn increment(invoked: u64, answered: u64, became: u64) -> Call {
        let action = Action::Increment { by: 1, became: Some(became) };
        Call { invoked, answered: Some(answered), action }
    }

    fn read(invoked: u64, answered: u64, value: u64) -> Call {
        Call { invoked, answered: Some(answered), action: Action::Read(value) }
    }

    fn unknown(invoked: u64, by: u64) -> Call {
        let action = Action::Increment { by, became: None };
        Call { invoked, answered: None, action }
    }

    #[test]
    fn good_histories_pass() {
        assert_eq!(check(&[increment(0, 1, 1), increment(2, 9, 3), increment(3, 8, 2)]), Ok(()));
        assert_eq!(check(&[increment(0, 5, 1), read(1, 2, 0), read(3, 4, 1)]), Ok(()));
        assert_eq!(check(&[unknown(0, 2), increment(1, 2, 3), read(4, 5, 3)]), Ok(()));
    }

    #[test]
    fn a_stale_read_is_detected() {
        assert!(check(&[increment(0, 1, 1), read(2, 3, 0)]).is_err());
        assert!(check(&[increment(0, 1, 1), read(2, 3, 1), read(4, 5, 0)]).is_err());
    }

    #[test]
    fn a_doubled_increment_is_detected() {
        assert!(check(&[increment(0, 1, 1), increment(0, 1, 1)]).is_err());
        assert!(check(&[increment(0, 1, 1), read(2, 3, 2)]).is_err());
    }

    #[test]
    fn a_lost_increment_is_detected() {
        assert!(check(&[increment(0, 1, 1), increment(2, 3, 1)]).is_err());
    }

    #[test]
    fn answers_that_contradict_the_order_in_time_are_detected() {
        assert!(check(&[increment(0, 1, 2), increment(2, 3, 1)]).is_err());
    }

    #[test]
    fn a_value_between_two_states_is_detected() {
        let action = Action::Increment { by: 5, became: Some(5) };
        let call = Call { invoked: 0, answered: Some(9), action };
        assert!(check(&[call, read(0, 9, 3)]).is_err());
    }
}
