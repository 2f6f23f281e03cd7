//! Reads that may be stale still have guarantees: the state existed, it is not older than
//! requested, and its reported age is not too low.

use std::collections::BTreeMap;

use paxos_core::Slot;

use crate::counter_history::{Action, Call};

/// A read of a counter, and its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleRead {
    /// The time of the call in microseconds.
    pub invoked: u64,
    /// The lowest slot of a state that may answer the read, given the request and what the client
    /// has read before.
    pub slot_min: Slot,
    /// The last slot in the state that answered.
    pub slot: Slot,
    /// The value that was read.
    pub value: u64,
    /// The reported age in microseconds: the state contains every change that was answered earlier
    /// than this before the read.
    pub age: Option<u64>,
}

/// Checks stale reads of a counter that only grows. `states` has the value after each slot. `calls`
/// is the history of the changes, on the same clock. The clocks of nodes run at `slowest`
/// thousandths of its rate or faster.
///
/// # Errors
/// A description of the first contradiction.
pub fn check(
    reads: &[StaleRead],
    calls: &[Call],
    states: &BTreeMap<Slot, u64>,
    slowest: u64,
) -> Result<(), String> {
    let acknowledged = |call: &Call| match call.action {
        Action::Increment { became: Some(became), .. } => Some((call.answered?, became)),
        _ => None,
    };
    let mut answers: Vec<_> = calls.iter().filter_map(acknowledged).collect();
    answers.sort_unstable();
    // The highest value answered so far.
    let mut highest = 0;
    for (_, became) in &mut answers {
        highest = highest.max(*became);
        *became = highest;
    }
    for read in reads {
        let StaleRead { invoked, slot_min, slot, value, age } = *read;
        if slot < slot_min {
            return Err(format!("stale reads: {slot} was read, which is before {slot_min}"));
        }
        let Some(state) = states.get(&slot).copied().or((slot == Slot(0)).then_some(0)) else {
            return Err(format!("stale reads: {slot} was read, which is not chosen"));
        };
        if state != value {
            return Err(format!("stale reads: {value} was read after {slot}, which left {state}"));
        }
        let Some(age) = age else { continue };
        // The clock of the answering node can be slow, and the state can be from the time of the
        // call.
        let since = invoked.saturating_sub(age.saturating_mul(1000) / slowest);
        let before = answers.partition_point(|(answered, _)| *answered < since);
        if let Some((answered, became)) = before.checked_sub(1).and_then(|last| answers.get(last))
            && *became > value
        {
            return Err(format!(
                "stale reads: {value} was read at {invoked} with a reported age of {age} us, \
                 but {became} was answered by {answered}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(change: impl FnOnce(&mut StaleRead)) -> Result<(), String> {
        let added = |answered, became| {
            let action = Action::Increment { by: 5, became: Some(became) };
            Call { invoked: answered - 50, answered: Some(answered), action }
        };
        let states = BTreeMap::from([(Slot(1), 5), (Slot(2), 10), (Slot(3), 10)]);
        let age = Some(200);
        let mut read = StaleRead { invoked: 500, slot_min: Slot(1), slot: Slot(1), value: 5, age };
        change(&mut read);
        check(&[read], &[added(400, 10), added(200, 5)], &states, 1000)
    }

    #[test]
    fn reads_with_a_correct_age_pass() {
        assert_eq!(checked(|_| {}), Ok(()));
        assert_eq!(checked(|read| read.age = None), Ok(()));
        let newest = |read: &mut StaleRead| {
            read.slot = Slot(3);
            read.value = 10;
            read.age = Some(0);
        };
        assert_eq!(checked(newest), Ok(()));
    }

    #[test]
    fn c11_a_read_that_goes_back_is_detected() {
        assert!(checked(|read| read.slot_min = Slot(2)).is_err());
    }

    #[test]
    fn c11_a_state_that_never_existed_is_detected() {
        assert!(checked(|read| read.value = 6).is_err());
    }

    #[test]
    fn c11_a_read_with_an_age_that_is_too_low_is_detected() {
        assert!(checked(|read| read.age = Some(99)).is_err());
        assert_eq!(checked(|read| read.age = Some(100)), Ok(()));
    }
}
