//! A second judge of the history of a counter: the search of Wing, Gong and Lowe, from the crate
//! `todc-utils`. It knows only what a counter does, and shares no rule with
//! [`counter_history::check`](paxos_simulator::checkers::counter_history::check).
//!
//! The memory of that search grows with the square of the history, so it gets the history in parts.
//! A cut is a moment and the highest value that was answered before it. The part before the cut
//! must end with that value, and the next part begins with it. An operation that is in progress at
//! the cut goes into one of the two parts, and its interval is shortened to fit.
//!
//! Invariant: a cut only removes possible orders. So if every part has a valid order, these orders
//! together are one of the whole history. A badly chosen cut can only cause a false alarm.
//!
//! An increment with an unknown outcome stays in progress for ever. It goes into a part that needs
//! it to reach its value, the oldest one first. The rest has had no effect. This choice causes no
//! false alarm if all such increments have the same amount, as in `counter torture`.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use paxos_checkers::counter_history::{Action, Call};
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action as Event, History};
use todc_utils::specifications::Specification;

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub struct SearchLimits {
    /// A cut follows after this many invocations. At least 1.
    pub part: usize,
    /// The search of one part gives up after it has tried this many operations.
    pub steps: u64,
}

impl Default for SearchLimits {
    fn default() -> Self {
        SearchLimits { part: 32, steps: 1_000_000 }
    }
}

/// Why the search has not accepted a history. Each variant has the time at which its part begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchFailure {
    /// No order of the operations fits their times and answers.
    NoOrder(u64),
    /// The search has reached its limit of steps.
    Unfinished(u64),
}

impl fmt::Display for SearchFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoOrder(time) => write!(f, "the search finds no valid order after time {time}"),
            Self::Unfinished(time) => write!(f, "the search is unfinished after time {time}"),
        }
    }
}

/// Searches for a linearization of the calls to a counter that starts at 0.
///
/// # Errors
/// See [`SearchFailure`].
pub fn search(calls: &[Call], limits: SearchLimits) -> Result<(), SearchFailure> {
    let mut calls = calls.to_vec();
    calls.sort_by_key(|call| call.invoked);
    let mut from = Cut { time: 0, value: 0 };
    let mut open = Vec::new();
    let mut groups = calls.chunks(limits.part).peekable();
    while let Some(group) = groups.next() {
        open.extend_from_slice(group);
        let time = groups.peek().map_or(u64::MAX, |next| next[0].invoked);
        let (part, to) = take_part(&mut open, from, time);
        search_part(&part, from, to, limits.steps)?;
        from = to;
    }
    Ok(())
}

/// A moment between two parts, and the value of the counter.
#[derive(Clone, Copy)]
struct Cut {
    time: u64,
    value: u64,
}

/// Removes the calls that take effect before `time` from `open`. Returns them with their cut.
fn take_part(open: &mut Vec<Call>, from: Cut, time: u64) -> (Vec<Call>, Cut) {
    let answer = |call: &Call| match call.action {
        Action::Increment { became, .. } => became,
        Action::Read(value) => Some(value),
    };
    let amount = |call: &Call| match call.action {
        Action::Increment { by, .. } => by,
        Action::Read(_) => 0,
    };
    // The last part takes every call with an answer.
    let has_ended = |call: &&Call| time == u64::MAX || call.answered.is_some_and(|at| at < time);
    let value = open.iter().filter(has_ended).filter_map(answer).fold(from.value, u64::max);
    let is_before = |call: &mut Call| answer(call).is_some_and(|answer| answer <= value);
    let mut part: Vec<_> = open.extract_if(.., is_before).collect();
    let mut missing = part.iter().map(amount).fold(value - from.value, u64::saturating_sub);
    part.extend(open.extract_if(.., |call| {
        let is_needed = answer(call).is_none() && amount(call) <= missing;
        missing -= if is_needed { amount(call) } else { 0 };
        is_needed
    }));
    (part, Cut { time, value })
}

fn search_part(part: &[Call], from: Cut, to: Cut, steps: u64) -> Result<(), SearchFailure> {
    // At equal times invocations come first, so that the operations overlap.
    let mut events = Vec::new();
    for (number, call) in part.iter().enumerate() {
        events.push((call.invoked, false, number, call.action));
        events.push((call.answered.unwrap_or(u64::MAX), true, number, call.action));
    }
    events.sort_by_key(|(time, is_answer, ..)| (*time, *is_answer));
    // The counter of the search starts at 0. One operation before and one after all others stand
    // for the cuts.
    let whole = |action| [false, true].map(|is_answer| (0, is_answer, part.len(), action));
    let first = whole(Action::Increment { by: from.value, became: None });
    let events = first.into_iter().chain(events).chain(whole(Action::Read(to.value)));
    let steps_left = Cell::new(steps);
    // Each operation is a process of its own, because a client continues after an unknown outcome.
    let events = events.map(|(_, is_answer, process, action)| {
        let operation = (action, &steps_left);
        (process, if is_answer { Event::Response(operation) } else { Event::Call(operation) })
    });
    if WGLChecker::<Counter<'_>>::is_linearizable(History::from_actions(events.collect())) {
        Ok(())
    } else if steps_left.get() == 0 {
        Err(SearchFailure::Unfinished(from.time))
    } else {
        Err(SearchFailure::NoOrder(from.time))
    }
}

/// What a counter does. The crate has no limit of its own, so each operation also has the number
/// of steps that are left. Without any, no operation is valid, and the search ends.
struct Counter<'a>(PhantomData<&'a ()>);

impl<'a> Specification for Counter<'a> {
    type State = u64;
    type Operation = (Action, &'a Cell<u64>);

    fn init() -> u64 {
        0
    }

    fn apply((action, steps_left): &Self::Operation, value: &u64) -> (bool, u64) {
        let next = match *action {
            Action::Read(read) => Some(read).filter(|read| read == value),
            Action::Increment { by, became } => {
                value.checked_add(by).filter(|sum| became.is_none_or(|became| became == *sum))
            }
        };
        let has_steps = steps_left.replace(steps_left.get().saturating_sub(1)) > 0;
        (has_steps && next.is_some(), next.unwrap_or(*value))
    }
}
