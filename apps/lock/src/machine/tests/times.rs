//! The times in answers, and periods while replicated time differs from the stamps of batches.

use paxos_testkit::Local;

use super::*;
use crate::LockCommand;
use crate::machine::starts::{Period, StartRequest};

const PERIOD: Duration = Duration::from_secs(20);
const PERIOD_MICROS: u64 = PERIOD.as_micros() as u64;

impl Scenario {
    fn query_after(&self, seconds: u64, query: Query) -> Answer {
        let now = self.driver.replica.time().after(Duration::from_secs(seconds));
        self.driver.replica.machine().query_at(now, query)
    }

    /// Whether a periodic command starts if the clock of its host shows `at`.
    fn starts_at(&mut self, at: Duration) -> bool {
        let session = self.open();
        let period = Period { length: PERIOD, repeats_killed: false };
        let reply = self.run(&LockCommand::Acquire {
            session,
            name: "job".to_owned(),
            mode: LockMode::Exclusive,
            if_held: IfHeld::Return,
            start: Some(StartRequest { at_ms: at.as_millis() as u64, period }),
        });
        self.run(&LockCommand::Close { session }).unwrap();
        matches!(reply, Ok(Done::State(LockState::Held(_))))
    }

    /// Applies a batch of the previous leader. Its stamps are a period ahead.
    fn apply_late_batch(&mut self) {
        self.change_leader();
        self.advance(1);
        self.driver.leader.round -= 1;
        self.advance(PERIOD_MICROS);
        self.driver.leader.round += 2;
    }
}

#[test]
fn only_the_holder_withdraws_a_start_and_only_its_own() {
    let mut scenario = Scenario::new();
    let withdraw = |scenario: &mut Scenario, session| {
        let command = LockCommand::WithdrawStart { session, name: "job".to_owned() };
        scenario.run(&command).ok();
    };
    let holder = scenario.open();
    let other = scenario.open();
    let period = Period { length: PERIOD, repeats_killed: false };
    let start = LockCommand::Acquire {
        session: holder,
        name: "job".to_owned(),
        mode: LockMode::Exclusive,
        if_held: IfHeld::Return,
        start: Some(StartRequest { at_ms: 0, period }),
    };
    let has_start = |scenario: &Scenario| {
        let shown = scenario.query_after(0, Query::Show { name: "job".to_owned() });
        matches!(shown, Answer::Lock(lock) if lock.last_start.is_some())
    };
    scenario.run(&start).unwrap();
    withdraw(&mut scenario, other);
    assert!(has_start(&scenario));
    withdraw(&mut scenario, holder);
    assert!(!has_start(&scenario));
    scenario.run(&LockCommand::Close { session: holder }).unwrap();
    assert!(scenario.starts_at(Duration::ZERO));

    scenario.acquire(other, "job").unwrap();
    withdraw(&mut scenario, other);
    assert!(has_start(&scenario), "a later holder has withdrawn the start of an earlier one");
}

#[test]
fn answers_show_the_current_time_and_end_no_session() {
    let mut scenario = Scenario::new();
    for session in [scenario.open(), scenario.open()] {
        scenario.acquire(session, "x").unwrap();
    }
    for (seconds, left_ms) in [(0, 12_500), (4, 8_500), (60, 0)] {
        let shown = scenario.query_after(seconds, Query::Show { name: "x".to_owned() });
        let Answer::Lock(lock) = shown else { panic!("{shown:?}") };
        assert_eq!(lock.holders[0].held_ms, seconds * 1000);
        assert_eq!(lock.holders[0].left_ms, left_ms);
        let list = Query::List { prefix: String::new(), after: String::new() };
        assert_eq!(scenario.query_after(seconds, list), Answer::Locks(vec![lock]));
        let shown = scenario.query_after(seconds, Query::Queue { name: "x".to_owned(), skip: 0 });
        let Answer::Queue(queue) = shown else { panic!("{shown:?}") };
        assert_eq!(queue[0].waited_ms, seconds * 1000);
    }
}

#[test]
fn neither_a_restore_nor_a_late_batch_changes_a_period() {
    let mut scenario = Scenario::new();
    assert!(scenario.starts_at(Duration::ZERO));
    scenario.restore(1_000);
    scenario.advance(1);
    // The restored service waits before it grants the lock.
    scenario.advance(SPAN);
    assert!(!scenario.starts_at(PERIOD / 2));
    assert!(scenario.starts_at(PERIOD), "the hosts count the time since the backup");

    scenario.apply_late_batch();
    assert!(!scenario.starts_at(PERIOD), "the late stamp must not end the period");
    assert!(scenario.starts_at(2 * PERIOD), "the hosts count the time that the log has lost");
    scenario.advance(PERIOD_MICROS - 1);
    assert!(!scenario.starts_at(9 * PERIOD), "under one leader, only the log counts");
    scenario.advance(1);
    assert!(scenario.starts_at(Duration::ZERO));
}

#[test]
fn a_new_ttl_applies_to_later_renewals_and_takes_no_time_back() {
    let seconds = Duration::from_secs;
    let mut service = Local::<LockServiceV2>::new();
    let times = SessionTimes { ttl: seconds(20), grace: Duration::ZERO };
    let opened = service.execute(LockCommand::Open { times, client: ClientInfo::default() });
    let Ok(Done::Opened(session)) = opened else { panic!("{opened:?}") };
    let amend = |ttl| LockCommand::Amend { session, ttl: Some(seconds(ttl)), command: None };
    let expires =
        |service: &Local<LockServiceV2>| service.state().sessions.get(session).unwrap().expires;
    let first = expires(&service);

    assert_eq!(service.execute(amend(0)), Err(LockServiceError::BadTimes));
    let foreign = service.execute_as("client/eve", amend(120));
    assert_eq!(foreign, Err(LockServiceError::NotYours { session }));
    assert_eq!(expires(&service), first);

    assert_eq!(service.execute(amend(120)), Ok(Done::Renewed));
    let extended = expires(&service);
    assert_eq!(extended.since(first).as_secs(), 105);
    assert_eq!(service.execute(amend(1)), Ok(Done::Renewed));
    assert_eq!(expires(&service), extended);
}
