//! Grants, tokens and sessions of a cluster that was restored, or whose disks have gone back.

use paxos_actors::Context;
use paxos_actors::service::Slot;

use super::*;

const FIRST: u64 = 1_800_000_000_000_000;
const SECOND: u64 = 1_000_000;

/// The wait after a restore of a service that has had only sessions with [`TERMS`].
const WAIT: u64 = 10_500_000;

fn restore_and_wait(scenario: &mut Scenario, first_number: u64) {
    scenario.restore(first_number);
    scenario.advance(0);
    scenario.advance(WAIT);
}

fn open_for(scenario: &mut Scenario, ttl: Duration) -> LockSession {
    let times = SessionTimes { ttl, grace: Duration::ZERO };
    match scenario.run(&LockCommand::Open { times, client: ClientInfo::default() }) {
        Ok(Done::Opened(session)) => session,
        other => panic!("{other:?}"),
    }
}

/// Restores the state. Returns the time in microseconds from the first batch to the first grant.
fn wait_after_restore(mut scenario: Scenario) -> u64 {
    scenario.restore(FIRST);
    // The old leader was idle for an hour before the backup, and the new one continues its stamps.
    scenario.advance(3600 * SECOND);
    let begun = scenario.driver.stamp;
    let session = open_for(&mut scenario, SessionTimes::TTL_MAX);
    scenario.acquire(session, "new").unwrap();
    while scenario.holder("new").is_none() {
        scenario.driver.stamp = scenario.driver.replica.machine().next_deadline().unwrap();
        scenario.advance(0);
    }
    scenario.driver.stamp.0 - begun.0
}

#[test]
fn every_new_grant_and_session_continues_at_the_first_number() {
    let mut scenario = Scenario::new();
    let [holder, waiter] = [(); 2].map(|()| scenario.open());
    scenario.acquire(holder, "free").unwrap();
    scenario.release(holder, "free", 1).unwrap();
    scenario.acquire(holder, "held").unwrap();
    scenario.acquire(waiter, "held").unwrap();
    restore_and_wait(&mut scenario, FIRST);

    let new = scenario.open();
    assert_eq!([new, scenario.open()], [LockSession(FIRST), LockSession(FIRST + 1)]);
    assert_eq!(scenario.acquire(new, "free"), held(FIRST));
    assert_eq!(scenario.acquire(new, "unknown"), held(FIRST));
    assert_eq!(scenario.acquire(holder, "held"), held(1), "a holder keeps its grant");
    scenario.release(holder, "held", 1).unwrap();
    assert_eq!(scenario.holder("held"), Some((waiter, Token(FIRST))));
    scenario.release(waiter, "held", FIRST).unwrap();
    assert_eq!(scenario.acquire(new, "held"), held(FIRST + 1));

    restore_and_wait(&mut scenario, 2 * FIRST);
    assert_eq!(scenario.open(), LockSession(2 * FIRST));
    let stolen = scenario.request(holder, "held", LockMode::Exclusive, IfHeld::Steal);
    assert_eq!(stolen, held(2 * FIRST));
}

#[test]
fn no_session_joins_a_shared_grant_of_the_backup() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    assert_eq!(scenario.request(a, "x", LockMode::Shared, IfHeld::Wait), held(1));
    restore_and_wait(&mut scenario, FIRST);
    assert_eq!(scenario.request(b, "x", LockMode::Shared, IfHeld::Return), Ok(LockState::Taken));
    assert_eq!(scenario.request(b, "x", LockMode::Shared, IfHeld::Wait), Ok(LockState::Waiting(1)));
    scenario.release(a, "x", 1).unwrap();
    assert_eq!(scenario.holder("x"), Some((b, Token(FIRST))));
    assert_eq!(scenario.request(c, "x", LockMode::Shared, IfHeld::Return), held(FIRST));

    restore_and_wait(&mut scenario, 2 * FIRST);
    assert_eq!(scenario.request(a, "x", LockMode::Shared, IfHeld::Steal), held(2 * FIRST));
}

#[test]
fn a_restored_service_waits_for_the_longest_ttl_that_it_has_seen_but_for_10_to_60_seconds() {
    for (ttl_s, wait_s) in [(1, 10), (20, 21), (3600, 60)] {
        let mut scenario = Scenario::new();
        let session = open_for(&mut scenario, Duration::from_secs(ttl_s));
        scenario.run(&LockCommand::Close { session }).unwrap();
        open_for(&mut scenario, SessionTimes::TTL_MIN);
        assert_eq!(wait_after_restore(scenario), wait_s * SECOND, "{ttl_s} s");
    }
    assert_eq!(wait_after_restore(Scenario::new()), 10 * SECOND, "it has had no session");
}

#[test]
fn a_backup_of_an_older_version_waits_for_its_open_sessions() {
    for version in 1..5 {
        assert_eq!(wait_after_restore(Scenario::in_version(version)), 10 * SECOND);
        let mut scenario = Scenario::in_version(version);
        open_for(&mut scenario, Duration::from_secs(20));
        assert_eq!(wait_after_restore(scenario), 21 * SECOND, "version {version}");
    }
}

#[test]
fn the_upgrade_notes_the_ttl_of_the_open_sessions() {
    let mut scenario = Scenario::in_version(4);
    let session = open_for(&mut scenario, Duration::from_secs(20));
    scenario.driver.upgrade();
    scenario.run(&LockCommand::Close { session }).unwrap();
    assert_eq!(wait_after_restore(scenario), 21 * SECOND);
}

#[test]
fn the_empty_state_of_a_new_cluster_does_not_wait() {
    let mut driver = Driver::<LockServiceV2>::empty();
    driver.restore_backup(FIRST);
    assert_eq!(driver.replica.machine(), &LockServiceV2::default());
    driver.elect(Driver::<LockServiceV2>::DATE);
    assert_eq!(driver.replica.machine().next_deadline(), None);
    driver.restore_backup(2 * FIRST);
    assert!(driver.replica.machine().next_deadline().is_some(), "it has had a leader now");
}

#[test]
fn requests_during_the_wait_keep_their_order_and_no_one_steals_a_grant() {
    let mut scenario = Scenario::new();
    let [holder, a, b, c] = [(); 4].map(|()| scenario.open());
    scenario.acquire(holder, "held").unwrap();
    scenario.restore(FIRST);
    let exclusive = LockMode::Exclusive;
    assert_eq!(scenario.request(a, "x", exclusive, IfHeld::Return), Ok(LockState::Taken));
    assert_eq!(scenario.acquire(c, "left"), Ok(LockState::Waiting(1)));
    assert_eq!(scenario.acquire(c, "x"), Ok(LockState::Waiting(1)));
    assert_eq!(scenario.acquire(a, "x"), Ok(LockState::Waiting(2)));
    assert_eq!(scenario.request(b, "x", exclusive, IfHeld::Steal), Ok(LockState::Waiting(3)));
    assert_eq!(scenario.request(b, "held", exclusive, IfHeld::Steal), Ok(LockState::Waiting(1)));
    scenario.run(&LockCommand::Close { session: c }).unwrap();
    scenario.advance(WAIT - 1);
    scenario.driver.restart();
    assert_eq!(scenario.notified(), [""; 0]);
    scenario.advance(1);
    assert_eq!(scenario.holder("x"), Some((a, Token(FIRST))));
    assert_eq!(scenario.holder("held"), Some((b, Token(FIRST))));
}

#[test]
fn only_the_time_under_one_leader_counts_for_the_wait() {
    let mut scenario = Scenario::new();
    scenario.restore(FIRST);
    let session = open_for(&mut scenario, SessionTimes::TTL_MAX);
    scenario.acquire(session, "x").unwrap();
    for _ in 0..10 {
        scenario.change_leader();
        scenario.advance(30 * SECOND);
        assert_eq!(scenario.holder("x"), None);
        scenario.advance(SECOND);
    }
    assert_eq!(scenario.holder("x"), Some((session, Token(FIRST))));
}

/// The numbers of a new session and of its grant, under a new leader with this date.
fn numbers_at(scenario: &mut Scenario, date: Duration) -> (u64, u64) {
    scenario.driver.elect(date);
    let session = scenario.open();
    let Ok(LockState::Held(token)) = scenario.acquire(session, "x") else { panic!("x is free") };
    scenario.run(&LockCommand::Close { session }).unwrap();
    (session.0, token.0)
}

#[test]
fn numbers_rise_after_all_disks_have_gone_back() {
    let date = Duration::from_micros(FIRST);
    let mut scenario = Scenario::new();
    let disk = scenario.driver.restored().replica;
    assert_eq!(numbers_at(&mut scenario, date), (FIRST, FIRST));
    assert_eq!(numbers_at(&mut scenario, date), (FIRST + 1, FIRST + 1));

    scenario.driver.replica = disk;
    scenario.sequences = [0; 3];
    let later = date + Duration::from_secs(1);
    assert_eq!(numbers_at(&mut scenario, later), (FIRST + SECOND, FIRST + SECOND));
    let beyond_2112 = date * 3;
    assert_eq!(numbers_at(&mut scenario, beyond_2112), (FIRST + SECOND + 1, FIRST + SECOND + 1));
}

#[test]
fn before_version_5_numbers_ignore_the_date_and_the_state_has_no_note() {
    let mut scenario = Scenario::in_version(4);
    assert_eq!(numbers_at(&mut scenario, Duration::from_micros(FIRST)), (1, 1));
    let state = serde_json::to_string(scenario.driver.replica.machine()).unwrap();
    assert!(!state.contains("note"), "{state}");
    scenario.driver.upgrade();
    assert_eq!(numbers_at(&mut scenario, Duration::from_micros(FIRST)), (FIRST, FIRST));
}

#[test]
fn in_old_slots_of_a_service_that_contains_the_locks_numbers_ignore_the_date() {
    let mut events = Vec::new();
    let context = Context::new(Slot(1), Time(0), SessionId(1), "client/ada", &mut events);
    let context = context.with_framework_version(paxos_actors::service::FrameworkVersion::V4);
    let mut context = context.with_date(Duration::from_micros(FIRST));
    context.version = 5;
    let open = crate::LockCommand::Open { times: TERMS, client: ClientInfo::default() };
    assert_eq!(
        LockServiceV2::default().apply(&mut context, open),
        Ok(Done::Opened(LockSession(1)))
    );
}
