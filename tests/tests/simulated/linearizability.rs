//! Tests of the history checkers against each other and against histories of a real atomic object.
//! They must accept all of these, detect damaged ones, and handle large histories.

use std::collections::BTreeMap;

use paxos_checkers::counter_history;
use paxos_core::Random;
use paxos_simulator::checkers::{compare_and_set, positions, registers, tokens};
use paxos_tests::searched_history::{SearchFailure, SearchLimits, search};

/// The invocation and answer times of one operation.
#[derive(Clone, Copy)]
struct Step {
    invoked: u64,
    answered: u64,
}

/// Generates operations in the order of their effect. Each client has one outstanding operation,
/// which takes effect at a random moment between invocation and answer.
fn steps(random: &mut Random, clients: usize, count: usize) -> Vec<Step> {
    let mut free = vec![0u64; clients];
    let mut steps: Vec<(u64, Step)> = Vec::with_capacity(count);
    for _ in 0..count {
        let client = random.below(clients as u64) as usize;
        let invoked = free[client] + 1 + random.below(5);
        let done = invoked + random.below(20);
        let answered = done + random.below(20);
        free[client] = answered;
        steps.push((done, Step { invoked, answered }));
    }
    steps.sort_by_key(|(done, _)| *done);
    steps.into_iter().map(|(_, step)| step).collect()
}

/// The outcome of one operation in ten is unknown.
fn answer(random: &mut Random, step: Step) -> Option<u64> {
    (random.below(10) > 0).then_some(step.answered)
}

fn counter(random: &mut Random, clients: usize, count: usize) -> Vec<counter_history::Call> {
    use counter_history::{Action, Call};
    let mut value = 0;
    let mut call = |step: Step, random: &mut Random| {
        let Step { invoked, answered } = step;
        if random.below(2) == 0 {
            return Call { invoked, answered: Some(answered), action: Action::Read(value) };
        }
        let by = 1 + random.below(9);
        value += by;
        let answered = answer(random, step);
        Call {
            invoked,
            answered,
            action: Action::Increment { by, became: answered.map(|_| value) },
        }
    };
    steps(random, clients, count).into_iter().map(|step| call(step, random)).collect()
}

fn log(random: &mut Random, clients: usize, count: usize) -> Vec<positions::Call> {
    use positions::{Action, Call};
    let mut values = BTreeMap::new();
    let mut call = |(number, step): (usize, Step), random: &mut Random| {
        let Step { invoked, answered } = step;
        let end = values.len() as u64 + 1;
        if random.below(2) == 0 {
            let position = 1 + random.below(end);
            let value = values.get(&position).copied();
            let action = Action::Read { position, value };
            return Call { invoked, answered: Some(answered), action };
        }
        let value = number as u64;
        values.insert(end, value);
        let answered = answer(random, step);
        Call {
            invoked,
            answered,
            action: Action::Append { value, position: answered.map(|_| end) },
        }
    };
    let steps = steps(random, clients, count).into_iter().enumerate();
    steps.map(|step| call(step, random)).collect()
}

fn grants(random: &mut Random, clients: usize, count: usize) -> Vec<tokens::Call> {
    use tokens::{Action, Call};
    let mut last = 0;
    let mut call = |Step { invoked, answered }: Step, random: &mut Random| {
        let action = match random.below(2) {
            0 => Action::Last(last),
            _ => {
                last += 1 + random.below(3);
                Action::Granted(last)
            }
        };
        Call { invoked, answered, action }
    };
    steps(random, clients, count).into_iter().map(|step| call(step, random)).collect()
}

fn register(random: &mut Random, clients: usize, count: usize) -> Vec<registers::Call> {
    use registers::{Action, Call};
    let mut held = None;
    let mut call = |(number, step): (usize, Step), random: &mut Random| {
        let Step { invoked, answered } = step;
        if random.below(2) == 0 {
            return Call { invoked, answered: Some(answered), action: Action::Read(held) };
        }
        held = Some(number as u64 + 1);
        Call { invoked, answered: answer(random, step), action: Action::Write(number as u64 + 1) }
    };
    let steps = steps(random, clients, count).into_iter().enumerate();
    steps.map(|step| call(step, random)).collect()
}

fn swaps(random: &mut Random, clients: usize, count: usize) -> Vec<compare_and_set::Call> {
    use compare_and_set::{Action, Call};
    let mut held = 0;
    let mut call = |step: Step, random: &mut Random| {
        let Step { invoked, answered } = step;
        let (expected, new) = (random.below(5), random.below(5));
        let (action, answered) = match random.below(3) {
            0 => (Action::Read(held), Some(answered)),
            1 => {
                held = new;
                (Action::Write(new), Some(answered))
            }
            _ => {
                let done = expected == held;
                held = if done { new } else { held };
                let rare = random.below(20) == 0;
                (
                    Action::CompareAndSet { expected, new, done },
                    answer(random, step).filter(|_| !rare),
                )
            }
        };
        Call { invoked, answered, action }
    };
    steps(random, clients, count).into_iter().map(|step| call(step, random)).collect()
}

#[test]
fn the_checkers_accept_100_000_operations_of_an_atomic_object() {
    let random = &mut Random::new(1);
    assert_eq!(counter_history::check(&counter(random, 50, 100_000)), Ok(()));
    assert_eq!(positions::check(&log(random, 50, 100_000)), Ok(()));
    assert_eq!(tokens::check(&grants(random, 50, 100_000)), Ok(()));
    assert_eq!(registers::check(&register(random, 50, 100_000)), Ok(()));
}

#[test]
fn the_search_decides_2000_compare_and_sets_of_ten_clients() {
    for seed in 0..5 {
        let calls = swaps(&mut Random::new(seed), 10, 2000);
        assert_eq!(compare_and_set::check(0, &calls, 1_000_000), Ok(()), "seed {seed}");
    }
}

/// Checks a register history with the search for compare-and-set, with initial value 0.
fn check_by_search(calls: &[registers::Call]) -> Result<(), String> {
    use compare_and_set::{Action, Call};
    let call = |call: &registers::Call| Call {
        invoked: call.invoked,
        answered: call.answered,
        action: match call.action {
            registers::Action::Write(value) => Action::Write(value),
            registers::Action::Read(value) => Action::Read(value.unwrap_or(0)),
        },
    };
    compare_and_set::check(0, &calls.iter().map(call).collect::<Vec<_>>(), 1_000_000)
}

/// Tries every order of the operations, which is the definition of linearizability.
fn is_linearizable(calls: &[registers::Call], held: Option<u64>, left: u32) -> bool {
    let is_left = |number: &usize| left & (1 << number) != 0;
    let numbers = || (0..calls.len()).filter(is_left);
    if numbers().all(|number| calls[number].answered.is_none()) {
        return true;
    }
    // An operation cannot precede one that was answered before its invocation.
    let first_answer =
        numbers().filter_map(|number| calls[number].answered).min().unwrap_or(u64::MAX);
    numbers().filter(|number| calls[*number].invoked <= first_answer).any(|number| {
        let left = left & !(1 << number);
        match calls[number].action {
            registers::Action::Write(value) => is_linearizable(calls, Some(value), left),
            registers::Action::Read(value) => value == held && is_linearizable(calls, held, left),
        }
    })
}

#[test]
fn three_register_checkers_agree_on_damaged_histories() {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..20_000 {
        let random = &mut Random::new(seed);
        let mut calls = register(random, 3, 8);
        // One read returns a random value, which may be the correct one.
        let place = random.below(8) as usize;
        if let registers::Action::Read(value) = &mut calls[place].action {
            *value = Some(random.below(9)).filter(|value| *value > 0);
        }
        let expected = is_linearizable(&calls, None, (1 << calls.len()) - 1);
        let (exact, search) = (registers::check(&calls), check_by_search(&calls));
        assert_eq!(exact.is_ok(), expected, "seed {seed}: {exact:?} {calls:#?}");
        assert_eq!(search.is_ok(), expected, "seed {seed}: {search:?} {calls:#?}");
        *(if expected { &mut good } else { &mut bad }) += 1;
    }
    assert!(good > 2000 && bad > 2000, "{good} good and {bad} bad");
}

/// Tries every order of the calls to a counter. An unknown increment may also have had no effect.
fn has_order(calls: &[counter_history::Call], value: u64) -> bool {
    use counter_history::Action;
    let Some(first_answer) = calls.iter().filter_map(|call| call.answered).min() else {
        return true;
    };
    (0..calls.len()).filter(|number| calls[*number].invoked <= first_answer).any(|number| {
        let mut rest = calls.to_vec();
        match rest.remove(number).action {
            Action::Read(read) => read == value && has_order(&rest, value),
            Action::Increment { by, became } => {
                became.is_none_or(|became| became == value + by) && has_order(&rest, value + by)
            }
        }
    })
}

/// Calls to a counter with increments from 1 to `by_max`. One increment in `unknown` has an unknown
/// outcome, and half of these have no effect.
fn uncertain_counter(
    random: &mut Random,
    steps: Vec<Step>,
    by_max: u64,
    unknown: u64,
) -> Vec<counter_history::Call> {
    use counter_history::{Action, Call};
    let mut value = 0;
    let call = |Step { invoked, answered }| {
        if random.below(3) == 0 {
            return Call { invoked, answered: Some(answered), action: Action::Read(value) };
        }
        let by = 1 + random.below(by_max);
        let answered = (random.below(unknown) > 0).then_some(answered);
        value += if answered.is_some() || random.below(2) == 0 { by } else { 0 };
        let action = Action::Increment { by, became: answered.map(|_| value) };
        Call { invoked, answered, action }
    };
    steps.into_iter().map(call).collect()
}

#[test]
fn the_search_in_parts_agrees_with_the_definition_wherever_it_cuts() {
    use counter_history::Action;
    let (mut good, mut bad) = (0, 0);
    for seed in 0..4000 {
        let (random, by_max) = (&mut Random::new(seed), 1 + seed % 2);
        let steps = steps(random, 3, 8);
        let mut calls = uncertain_counter(random, steps, by_max, 4);
        if let Action::Read(value) | Action::Increment { became: Some(value), .. } =
            &mut calls[random.below(8) as usize].action
        {
            *value = (*value + random.below(3)).saturating_sub(1);
        }
        let expected = has_order(&calls, 0);
        let limits = SearchLimits { part: 1 + random.below(8) as usize, ..SearchLimits::default() };
        let found = search(&calls, limits);
        // Unknown increments with different amounts can cause a false alarm.
        let may_fail = !expected || by_max > 1;
        assert!(if found.is_ok() { expected } else { may_fail }, "seed {seed}: {calls:#?}");
        *(if found.is_ok() { &mut good } else { &mut bad }) += 1;
    }
    assert!(good > 1000 && bad > 1000, "{good} good and {bad} bad");
}

#[test]
fn the_search_in_parts_decides_a_long_history_or_says_that_it_is_unfinished() {
    let random = &mut Random::new(1);
    let steps = steps(random, 8, 5000);
    let calls = uncertain_counter(random, steps, 1, 50);
    assert_eq!(search(&calls, SearchLimits::default()), Ok(()));
    let few = SearchLimits { steps: 10, ..SearchLimits::default() };
    assert_eq!(search(&calls, few), Err(SearchFailure::Unfinished(0)));
}

/// Asserts that `check` rejects histories with one damaged answer.
fn assert_rejects<C: Copy>(
    make: impl Fn(&mut Random) -> Vec<C>,
    damage: impl Fn(&mut C) -> bool,
    check: impl Fn(&[C]) -> Result<(), String>,
) {
    let mut damaged = 0;
    for seed in 0..200 {
        let mut calls = make(&mut Random::new(seed));
        // Damage the second half, where enough operations contradict the wrong answer.
        let middle = calls.len() / 2;
        if calls[middle..].iter_mut().any(&damage) {
            damaged += 1;
            assert!(check(&calls).is_err(), "seed {seed} passes");
        }
    }
    assert!(damaged > 150, "only {damaged} histories could be damaged");
}

#[test]
fn a_stale_answer_in_a_long_history_is_detected() {
    let stale = |call: &mut counter_history::Call| match &mut call.action {
        counter_history::Action::Read(value) => {
            *value = 0;
            true
        }
        counter_history::Action::Increment { .. } => false,
    };
    assert_rejects(|random| counter(random, 4, 200), stale, counter_history::check);
    let empty = |call: &mut positions::Call| match &mut call.action {
        positions::Action::Read { position, value } if value.is_some() => {
            (*position, *value) = (1, None);
            true
        }
        _ => false,
    };
    assert_rejects(|random| log(random, 4, 200), empty, positions::check);
    let none = |call: &mut tokens::Call| match &mut call.action {
        tokens::Action::Last(token) => {
            *token = 0;
            true
        }
        tokens::Action::Granted(_) => false,
    };
    assert_rejects(|random| grants(random, 4, 200), none, tokens::check);
    let first = |call: &mut registers::Call| match &mut call.action {
        registers::Action::Read(value) => {
            *value = None;
            true
        }
        registers::Action::Write(_) => false,
    };
    assert_rejects(|random| register(random, 4, 200), first, registers::check);
}
