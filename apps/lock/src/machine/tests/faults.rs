//! Known faults of other lock services, see `tests/search/docs/faults.md`.

use std::cell::Cell;
use std::rc::Rc;

use super::repetitions::short_or_full;
use super::*;

#[test]
fn f2_a_lock_is_never_granted_to_an_expired_session() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    assert_eq!(scenario.acquire(a, "x"), held(1));
    assert_eq!(scenario.acquire(b, "x"), Ok(LockState::Waiting(1)));
    assert_eq!(scenario.acquire(c, "x"), Ok(LockState::Waiting(2)));
    // The sessions of the holder and of the next in line expire in the same step.
    scenario.advance(SPAN / 2);
    scenario.renew(c).unwrap();
    scenario.advance(SPAN / 2);
    assert_eq!(scenario.holder("x"), Some((c, Token(2))));
    assert_eq!(scenario.notified(), ["session/3"]);
    assert_eq!(scenario.acquire(b, "x"), Err(LockServiceError::SessionExpired { session: b }));
}

#[test]
fn f2_an_expired_session_leaves_the_queue_in_the_same_step() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    for session in [a, b, c] {
        scenario.acquire(session, "x").unwrap();
    }
    scenario.advance(SPAN / 2);
    scenario.renew(a).unwrap();
    scenario.renew(c).unwrap();
    scenario.advance(SPAN / 2);
    assert_eq!((scenario.holder("x"), scenario.queue("x")), (Some((a, Token(1))), vec![c]));
    scenario.release(a, "x", 1).unwrap();
    assert_eq!(scenario.holder("x"), Some((c, Token(2))));
}

#[test]
fn f3_a_change_of_leader_renews_every_session_in_version_2() {
    let mut scenario = Scenario::in_version(2);
    let a = scenario.open();
    assert_eq!(scenario.acquire(a, "x"), held(1));
    scenario.advance(SPAN - 1);
    assert!(scenario.holder("x").is_some());
    // The session has 1 µs left when the leader changes. The first batch of the new leader advances
    // the time by more than that.
    scenario.change_leader();
    scenario.advance(SPAN / 2);
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
    scenario.advance(SPAN - 1);
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
    scenario.advance(1);
    assert_eq!(scenario.holder("x"), None);
}

#[test]
fn f3_a_late_batch_of_an_older_leader_expires_no_session() {
    [Scenario::before_switch(2), Scenario::new()].into_iter().for_each(outlasts_a_late_batch);
}

fn outlasts_a_late_batch(mut scenario: Scenario) {
    let a = scenario.open();
    assert_eq!(scenario.acquire(a, "x"), held(1));
    scenario.change_leader();
    scenario.renew(a).unwrap();
    // The clock of the first leader ran on during the leaderless period. A batch with that time
    // follows the first batch of its successor.
    scenario.driver.leader.round -= 1;
    scenario.advance(2 * SPAN);
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
    scenario.driver.leader.round += 1;
    scenario.advance(SPAN);
    scenario.advance(SPAN - 1);
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
    scenario.advance(1);
    assert_eq!(scenario.holder("x"), None);
}

#[test]
fn f4_a_former_holder_cannot_release_the_lock() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    scenario.acquire(a, "x").unwrap();
    scenario.advance(SPAN / 2);
    scenario.acquire(b, "x").unwrap();
    scenario.advance(SPAN / 2);
    assert_eq!(scenario.holder("x"), Some((b, Token(2))));
    let not_holder =
        |token| Err(LockServiceError::NotHolder { name: "x".into(), token: Token(token) });
    assert_eq!(scenario.release(a, "x", 1), not_holder(1));
    assert_eq!(scenario.release(a, "x", 2), not_holder(2));
    // The token of an earlier grant is rejected even from the current holder.
    scenario.release(b, "x", 2).unwrap();
    assert_eq!(scenario.acquire(b, "x"), held(3));
    assert_eq!(scenario.release(b, "x", 2), not_holder(2));
    assert_eq!(scenario.holder("x"), Some((b, Token(3))));
    assert!(scenario.release(b, "nothing", 1).is_err());
}

#[test]
fn f5_a_repeated_acquire_returns_the_same_token_or_place() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    let command = acquire(a, "x");
    let first = scenario.run(&command);
    // The same request again, then a new request with the same content.
    assert_eq!(scenario.repeat(0, scenario.sequences[0], &command), first);
    assert_eq!(scenario.run(&command), first);
    assert_eq!(first, Ok(Done::State(LockState::Held(Token(1)))));
    assert_eq!(scenario.acquire(b, "x"), Ok(LockState::Waiting(1)));
    assert_eq!(scenario.acquire(b, "x"), Ok(LockState::Waiting(1)));
    assert_eq!(scenario.queue("x"), [b]);
}

#[test]
fn f6_tokens_rise_across_snapshots_leaders_and_memberships() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let mut last = 0;
    for round in 0..20 {
        match round % 4 {
            0 => scenario.driver.restart(),
            1 => scenario.change_leader(),
            2 => scenario.driver.change_membership(|_| {}),
            _ => {}
        }
        let Ok(LockState::Held(token)) = scenario.acquire(a, "x") else { panic!("it is free") };
        assert!(token.0 > last, "{token} after {last}");
        last = token.0;
        scenario.release(a, "x", last).unwrap();
        scenario.renew(a).unwrap();
    }
}

#[test]
fn f7_only_the_next_of_a_thousand_waiting_sessions_is_notified() {
    let mut scenario = Scenario::new();
    let sessions: Vec<_> = (0..short_or_full(100, 1_000)).map(|_| scenario.open()).collect();
    for session in &sessions {
        scenario.acquire(*session, "x").unwrap();
    }
    for (index, session) in sessions.iter().enumerate().take(20) {
        // The order survives a change of leader and a restore from a snapshot.
        if index % 5 == 4 {
            scenario.change_leader();
            scenario.driver.restart();
        }
        assert_eq!(scenario.holder("x"), Some((*session, Token(index as u64 + 1))));
        scenario.events.clear();
        scenario.release(*session, "x", index as u64 + 1).unwrap();
        assert_eq!(scenario.notified(), [format!("session/{}", sessions[index + 1])]);
    }
}

#[test]
fn d12_sessions_expire_by_replicated_time() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    scenario.acquire(a, "x").unwrap();
    scenario.advance(SPAN - 1);
    assert_eq!(scenario.driver.replica.next_deadline(), Some(Time(1 + SPAN)));
    // A batch from a leader with a slow clock does not turn the time back.
    scenario.driver.stamp.0 -= SPAN - 1;
    scenario.advance(0);
    assert_eq!(scenario.driver.replica.time(), Time(SPAN));
    scenario.driver.stamp.0 += SPAN - 1;
    assert!(scenario.holder("x").is_some());
    let mut other = scenario.driver.restored().replica;
    scenario.advance(1);
    assert_eq!(scenario.holder("x"), None);
    other.apply_missing(&scenario.driver.log).unwrap();
    assert_eq!(other.snapshot(), scenario.driver.replica.snapshot());
}

#[test]
fn commands_for_another_clients_session_are_rejected() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    scenario.acquire(a, "x").unwrap();
    let not_yours = Err(LockServiceError::NotYours { session: a });
    let acquire = acquire(a, "y");
    let release = LockCommand::Release { session: a, name: "x".into(), token: Token(1) };
    for command in
        [LockCommand::Renew { session: a }, LockCommand::Close { session: a }, acquire, release]
    {
        assert_eq!(scenario.run_as(1, &command), not_yours, "{command:?}");
    }
    assert_eq!(scenario.holder("x"), Some((a, Token(1))));
}

#[test]
fn acquire_without_waiting_returns_taken() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    scenario.acquire(a, "x").unwrap();
    let refused = scenario.request(b, "x", LockMode::Exclusive, IfHeld::Return);
    assert_eq!(refused, Ok(LockState::Taken));
    assert!(scenario.queue("x").is_empty());
    scenario.run(&LockCommand::Close { session: a }).unwrap();
    assert_eq!(scenario.request(b, "x", LockMode::Exclusive, IfHeld::Return), held(2));
}

#[test]
fn names_times_and_lock_counts_have_limits() {
    let mut scenario = Scenario::new();
    let times = SessionTimes { ttl: Duration::from_secs(1), grace: Duration::from_secs(1) };
    assert_eq!(
        scenario.run(&LockCommand::Open { times, client: ClientInfo::default() }),
        Err(LockServiceError::BadTimes)
    );
    let a = scenario.open();
    assert_eq!(scenario.acquire(a, "two words"), Err(LockServiceError::BadName));
    for number in 0..crate::machine::sessions::NAMES_MAX {
        scenario.acquire(a, &format!("{number}")).unwrap();
    }
    assert_eq!(scenario.acquire(a, "more"), Err(LockServiceError::TooManyNames));
    assert_eq!(scenario.acquire(a, "7"), held(1));
}

#[test]
fn list_returns_held_locks_in_order_of_names() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    for name in ["b", "a/1", "a/2", "a", "a/3"] {
        scenario.acquire(a, name).unwrap();
    }
    scenario.release(a, "a/2", 1).unwrap();
    let list = |prefix: &str, after: &str| {
        let query = Query::List { prefix: prefix.to_owned(), after: after.to_owned() };
        let Answer::Locks(locks) = scenario.driver.replica.machine().query(query) else { panic!() };
        locks.into_iter().map(|lock| lock.name).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(list("", ""), "a a/1 a/3 b");
    assert_eq!(list("a/", ""), "a/1 a/3");
    assert_eq!(list("a/", "a/1"), "a/3");
    assert_eq!(list("", "a/3"), "b");
    assert_eq!(list("c", ""), "");
}

#[test]
fn tokens_rise_in_a_cluster_despite_faults() {
    let last = Rc::new(Cell::new(Token(0)));
    let seen = Rc::clone(&last);
    paxos_testkit::cluster::<LockServiceV2>()
        .caller(async move |client, _| {
            let open = LockCommand::Open { times: TERMS, client: ClientInfo::default() };
            let Ok(Ok(Done::Opened(session))) = client.execute(&open).await else { return };
            let earlier = last.get();
            let reply = client.execute(&acquire(session, "x")).await;
            if let Ok(Ok(Done::State(LockState::Held(token)))) = reply {
                assert!(token > earlier, "{token:?} after {earlier:?}");
                last.set(token.max(last.get()));
            }
            client.execute(&LockCommand::Close { session }).await.ok();
        })
        .eventually(move |_| seen.get() > Token(1))
        .seeds([0])
        .run();
}
