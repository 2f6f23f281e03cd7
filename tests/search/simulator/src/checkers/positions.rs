//! Exact check that the history of a log is linearizable. An append returns the position of its
//! value, so the answers determine the order. Positions start at 1 and have no gaps.

use std::collections::{BTreeMap, BTreeSet};

use super::timing::{Window, in_order};

/// A completed or unknown operation on one log that starts empty.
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
    /// Appended a unique value.
    Append {
        /// The value.
        value: u64,
        /// The position of the value; `None` if the outcome is unknown.
        position: Option<u64>,
    },
    /// Read the value at a position.
    Read {
        /// The position.
        position: u64,
        /// The value; `None` if the log was shorter.
        value: Option<u64>,
    },
}

/// Checks a history.
///
/// Sound and complete. An append with an unknown outcome may have happened or not. It can explain a
/// read of its value, or a position with an unknown value.
///
/// # Errors
/// A description of the first contradiction.
pub fn check(calls: &[Call]) -> Result<(), String> {
    let mut values = BTreeMap::new();
    let mut unknown = BTreeMap::new();
    for call in calls {
        if let Action::Append { value, position } = call.action {
            match position {
                Some(position) => place(&mut values, position, value)?,
                None => drop(unknown.insert(value, call.invoked)),
            }
        }
    }
    for call in calls {
        if let Action::Read { position, value: Some(value) } = call.action {
            place(&mut values, position, value)?;
        }
    }
    let mut windows: BTreeMap<u64, Window> = BTreeMap::new();
    let appended = calls.iter().filter_map(|call| match call.action {
        Action::Append { value, .. } => Some((value, call)),
        Action::Read { .. } => None,
    });
    let appended: BTreeMap<u64, &Call> = appended.collect();
    let mut seen = BTreeSet::new();
    for (position, value) in &values {
        let Some(append) = appended.get(value) else {
            return Err(format!("history: {value} was read at {position}, but was never appended"));
        };
        if !seen.insert(value) {
            return Err(format!("history: {value} is in the log twice, again at {position}"));
        }
        unknown.remove(value);
        windows.insert(*position, Window::of(append.invoked, append.answered));
    }
    // The remaining positions can only belong to appends with an unknown outcome. Assign them in
    // order of their calls: none of them has a latest time.
    let mut unassigned: Vec<u64> = unknown.into_values().collect();
    unassigned.sort_unstable_by(|one, other| other.cmp(one));
    let last = values.keys().next_back().copied().unwrap_or_default();
    if last > calls.len() as u64 {
        return Err(format!("history: position {last} was reported, but there were fewer appends"));
    }
    for position in (1..=last).filter(|position| !values.contains_key(position)) {
        let Some(invoked) = unassigned.pop() else {
            return Err(format!("history: no append explains position {position}"));
        };
        windows.insert(position, Window::of(invoked, None));
    }
    for call in calls {
        if let Action::Read { position, value } = call.action
            && let Some(window) = windows.get_mut(&position)
        {
            match value {
                Some(_) => window.not_after(call.answered),
                None => window.not_before(call.invoked),
            }
        }
    }
    in_order(windows)
}

fn place(values: &mut BTreeMap<u64, u64>, position: u64, value: u64) -> Result<(), String> {
    match *values.entry(position).or_insert(value) {
        _ if position == 0 => Err(format!("history: {value} is at 0, before the first position")),
        known if known == value => Ok(()),
        known => Err(format!("history: both {known} and {value} are at {position}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(invoked: u64, answered: u64, value: u64, position: u64) -> Call {
        let action = Action::Append { value, position: Some(position) };
        Call { invoked, answered: Some(answered), action }
    }

    fn lost(invoked: u64, value: u64) -> Call {
        Call { invoked, answered: None, action: Action::Append { value, position: None } }
    }

    fn read(invoked: u64, answered: u64, position: u64, value: Option<u64>) -> Call {
        Call { invoked, answered: Some(answered), action: Action::Read { position, value } }
    }

    #[test]
    fn good_histories_pass() {
        assert_eq!(check(&[append(0, 9, 7, 2), append(1, 8, 5, 1), read(2, 3, 1, None)]), Ok(()));
        assert_eq!(check(&[lost(0, 7), append(1, 2, 5, 2), read(3, 4, 1, Some(7))]), Ok(()));
        assert_eq!(check(&[lost(0, 7), lost(0, 8), append(1, 2, 5, 3)]), Ok(()));
    }

    #[test]
    fn a_stale_read_is_detected() {
        assert!(check(&[append(0, 1, 7, 1), read(2, 3, 1, None)]).is_err());
        assert!(check(&[lost(0, 7), read(1, 2, 1, Some(7)), read(3, 4, 1, None)]).is_err());
    }

    #[test]
    fn a_lost_tail_is_detected() {
        assert!(check(&[append(0, 1, 7, 1), append(2, 3, 8, 1)]).is_err());
        assert!(check(&[append(0, 1, 7, 1), append(2, 3, 8, 3)]).is_err());
    }

    #[test]
    fn a_doubled_value_is_detected() {
        assert!(check(&[append(0, 1, 7, 1), read(0, 1, 2, Some(7))]).is_err());
    }

    #[test]
    fn answers_that_contradict_the_order_in_time_are_detected() {
        assert!(check(&[append(0, 1, 7, 2), append(2, 3, 8, 1)]).is_err());
        assert!(check(&[append(0, 1, 5, 2), lost(4, 7)]).is_err());
    }

    #[test]
    fn a_value_that_was_never_appended_is_detected() {
        assert!(check(&[append(0, 1, 7, 1), read(2, 3, 2, Some(9))]).is_err());
        assert!(check(&[append(0, 1, 7, 1), read(2, 3, 0, Some(7))]).is_err());
    }
}
