//! Clients that crash, sleep, return late, or return with another session.

use std::assert_matches;

use super::*;

#[test]
fn cli2_the_lock_of_a_crashed_client_is_free_at_its_deadline_in_replicated_time() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    assert_eq!(scenario.acquire(a, "x"), held(1));
    assert_eq!(scenario.acquire(b, "x"), Ok(LockState::Waiting(1)));
    scenario.advance(SPAN - 1);
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
    scenario.renew(b).unwrap();
    scenario.advance(1);
    assert_eq!(scenario.holder("x"), Some((b, Token(2))));
}

#[test]
fn cli3_a_client_that_slept_too_long_gets_session_expired() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    assert_eq!(scenario.acquire(a, "x"), held(1));
    scenario.advance(SPAN);
    let expired = Err(LockServiceError::SessionExpired { session: a });
    assert_eq!(scenario.renew(a), expired);
    assert_eq!(scenario.run(&LockCommand::Close { session: a }), expired);
    assert_eq!(scenario.acquire(a, "x"), Err(LockServiceError::SessionExpired { session: a }));
    let b = scenario.open();
    assert!(b > a, "session numbers are not reused");
    assert_eq!(scenario.acquire(b, "x"), held(2));
}

#[test]
fn cli4_the_log_orders_renewal_and_expiry() {
    // If the batch that reaches the deadline also contains a renewal, the session expires first.
    let mut scenario = Scenario::new();
    let a = scenario.open();
    scenario.acquire(a, "x").unwrap();
    scenario.driver.stamp.0 += SPAN;
    assert_eq!(scenario.renew(a), Err(LockServiceError::SessionExpired { session: a }));
    assert_eq!(scenario.holder("x"), None);

    // A renewal in an earlier batch extends the session.
    let mut scenario = Scenario::new();
    let a = scenario.open();
    scenario.acquire(a, "x").unwrap();
    scenario.driver.stamp.0 += SPAN - 1;
    assert_eq!(scenario.renew(a), Ok(Done::Renewed));
    scenario.advance(SPAN - 1);
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
}

#[test]
fn cli5_a_client_with_an_evicted_session_gets_session_expired_and_runs_nothing() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let command = acquire(a, "x");
    scenario.run(&command).unwrap();
    let sequence = scenario.sequences[0];
    scenario.release(a, "x", 1).unwrap();
    // Opening the maximum number of new sessions evicts the sessions that were idle longest.
    let max = scenario.driver.replica.configurations().newest().1.sessions.max;
    for _ in 0..max {
        scenario.driver.open_session(IDENTITIES[0]);
    }
    let rejection = scenario.send(0, sequence, &command).unwrap_err();
    assert_matches!(rejection, Rejection::SessionExpired { .. });
    // The command was not executed again.
    assert_eq!(scenario.holder("x"), None);
}

#[test]
fn d11_a_late_copy_of_a_command_of_a_closed_session_has_no_effect() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let acquire = acquire(a, "x");
    scenario.run(&acquire).unwrap();
    let sequence = scenario.sequences[0];
    scenario.run(&LockCommand::Close { session: a }).unwrap();
    let b = scenario.open();
    assert_ne!(a, b);
    // The late copy has an old sequence number. A new command with the same content names a closed
    // session.
    assert_matches!(scenario.send(0, sequence, &acquire), Err(Rejection::BadSequence { .. }));
    assert_eq!(scenario.run(&acquire), Err(LockServiceError::SessionExpired { session: a }));
    assert_eq!(scenario.holder("x"), None);
}
