//! Tokens and sessions of a cluster that was restored from a backup.

use super::*;

const FIRST: u64 = 1_800_000_000_000_000;

#[test]
fn every_new_grant_and_session_continues_at_the_first_number() {
    let mut scenario = Scenario::new();
    let [holder, waiter] = [(); 2].map(|()| scenario.open());
    scenario.acquire(holder, "free").unwrap();
    scenario.release(holder, "free", 1).unwrap();
    scenario.acquire(holder, "held").unwrap();
    scenario.acquire(waiter, "held").unwrap();
    scenario.restore(FIRST);

    let new = scenario.open();
    assert_eq!([new, scenario.open()], [LockSession(FIRST), LockSession(FIRST + 1)]);
    assert_eq!(scenario.acquire(new, "free"), held(FIRST));
    assert_eq!(scenario.acquire(new, "unknown"), held(FIRST));
    assert_eq!(scenario.acquire(holder, "held"), held(1), "a holder keeps its grant");
    scenario.release(holder, "held", 1).unwrap();
    assert_eq!(scenario.holder("held"), Some((waiter, Token(FIRST))));
    scenario.release(waiter, "held", FIRST).unwrap();
    assert_eq!(scenario.acquire(new, "held"), held(FIRST + 1));

    scenario.restore(2 * FIRST);
    assert_eq!(scenario.open(), LockSession(2 * FIRST));
    let stolen = scenario.request(holder, "held", LockMode::Exclusive, IfHeld::Steal);
    assert_eq!(stolen, held(2 * FIRST));
}

#[test]
fn no_session_joins_a_shared_grant_of_the_backup() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    assert_eq!(scenario.request(a, "x", LockMode::Shared, IfHeld::Wait), held(1));
    scenario.restore(FIRST);
    assert_eq!(scenario.request(b, "x", LockMode::Shared, IfHeld::Return), Ok(LockState::Taken));
    assert_eq!(scenario.request(b, "x", LockMode::Shared, IfHeld::Wait), Ok(LockState::Waiting(1)));
    scenario.release(a, "x", 1).unwrap();
    assert_eq!(scenario.holder("x"), Some((b, Token(FIRST))));
    assert_eq!(scenario.request(c, "x", LockMode::Shared, IfHeld::Return), held(FIRST));

    scenario.restore(2 * FIRST);
    assert_eq!(scenario.request(a, "x", LockMode::Shared, IfHeld::Steal), held(2 * FIRST));
}
