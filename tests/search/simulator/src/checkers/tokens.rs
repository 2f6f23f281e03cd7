//! Exact check that a history of fencing tokens is linearizable. Each grant returns a token that is
//! greater than all earlier ones. Numbers may be skipped.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::timing::{Window, in_order};

/// An operation with an answer. Grants with an unknown outcome carry no information and are left
/// out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The time of the call on one monotonic clock.
    pub invoked: u64,
    /// The time of the answer.
    pub answered: u64,
    /// The answer.
    pub action: Action,
}

/// The answer of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// This token was granted.
    Granted(u64),
    /// The last granted token; 0 if there was none.
    Last(u64),
}

/// Checks a history. Sound and complete.
///
/// # Errors
/// A description of the first contradiction.
pub fn check(calls: &[Call]) -> Result<(), String> {
    let mut windows: BTreeMap<u64, Window> = BTreeMap::new();
    for call in calls {
        if let Action::Granted(token) = call.action {
            match windows.entry(token) {
                Entry::Vacant(free) if token > 0 => {
                    free.insert(Window::of(call.invoked, Some(call.answered)));
                }
                _ => return Err(format!("history: the token {token} was granted twice")),
            }
        }
    }
    // A token that appears only in reads was granted by a call without an answer.
    for call in calls {
        if let Action::Last(token @ 1..) = call.action {
            windows.entry(token).or_insert(Window::of(0, None)).not_after(Some(call.answered));
        }
    }
    for call in calls {
        if let Action::Last(token) = call.action
            && let Some((_, next)) = windows.range_mut(token + 1..).next()
        {
            next.not_before(call.invoked);
        }
    }
    in_order(windows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(invoked: u64, answered: u64, token: u64) -> Call {
        Call { invoked, answered, action: Action::Granted(token) }
    }

    fn last(invoked: u64, answered: u64, token: u64) -> Call {
        Call { invoked, answered, action: Action::Last(token) }
    }

    #[test]
    fn good_histories_pass() {
        assert_eq!(check(&[granted(0, 9, 33), granted(1, 8, 5), last(2, 3, 0)]), Ok(()));
        assert_eq!(check(&[last(0, 1, 7), granted(2, 3, 8), last(4, 5, 8)]), Ok(()));
    }

    #[test]
    fn a_stale_answer_is_detected() {
        assert!(check(&[granted(0, 1, 7), last(2, 3, 0)]).is_err());
        assert!(check(&[last(0, 1, 7), last(2, 3, 6)]).is_err());
    }

    #[test]
    fn a_lost_tail_is_detected() {
        assert!(check(&[granted(0, 1, 7), granted(2, 3, 8), last(4, 5, 7)]).is_err());
    }

    #[test]
    fn a_doubled_token_is_detected() {
        assert!(check(&[granted(0, 1, 7), granted(2, 3, 7)]).is_err());
    }

    #[test]
    fn answers_that_contradict_the_order_in_time_are_detected() {
        assert!(check(&[granted(0, 1, 8), granted(2, 3, 7)]).is_err());
    }
}
