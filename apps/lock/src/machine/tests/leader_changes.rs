//! Sessions expire although the leader keeps changing, and never too early.

use paxos_actors::Context;
use paxos_actors::service::{FrameworkVersion, Slot};
use paxos_testkit::Random;

use super::repetitions::short_or_full;
use super::*;

const SECOND: u64 = 1_000_000;
const TTL: u64 = TERMS.ttl.as_micros() as u64;
/// No change of leader extends a session beyond this age.
const AGE_MAX: u64 = TTL * 7 / 4;

impl Scenario {
    /// Applies the first batch of a new leader, whose clock is ahead by `jump`.
    fn elect(&mut self, jump: u64) {
        self.change_leader();
        self.advance(jump);
    }

    fn hold(&mut self, name: &str, times: SessionTimes) -> LockSession {
        let opened = self.run(&LockCommand::Open { times, client: ClientInfo::default() });
        let Ok(Done::Opened(session)) = opened else { panic!("{opened:?}") };
        self.acquire(session, name).unwrap();
        session
    }

    /// Checks that lock `x` becomes free after exactly this time.
    #[track_caller]
    fn assert_expires_in(&mut self, micros: u64) {
        let shown = self
            .driver
            .replica
            .machine()
            .query_at(self.driver.replica.time(), Query::Show { name: "x".to_owned() });
        let Answer::Lock(lock) = shown else { panic!("{shown:?}") };
        assert_eq!(lock.holders[0].left_ms, micros / 1000);
        self.advance(micros - 1);
        assert!(self.holder("x").is_some(), "too early");
        self.advance(1);
        assert_eq!(self.holder("x"), None);
    }

    /// The time until an idle leader proposes an empty batch.
    fn next_batch_in(&self) -> u64 {
        let now = self.driver.replica.time().0;
        let due = self.driver.replica.next_deadline().map_or(u64::MAX, |due| due.0);
        due.min(now - now % SECOND + SECOND) - now
    }
}

#[test]
fn changes_of_leader_extend_a_session_only_up_to_a_limit() {
    let mut scenario = Scenario::new();
    scenario.hold("x", TERMS);
    for _ in 0..8 {
        scenario.advance(2 * SECOND);
        scenario.elect(0);
        scenario.driver.restart();
    }
    scenario.assert_expires_in(AGE_MAX - 16 * SECOND);
}

#[test]
fn dead_waiters_and_shared_holders_expire_too() {
    let mut scenario = Scenario::new();
    let [a, b, dead, live] = [(); 4].map(|()| scenario.open());
    for session in [a, b] {
        assert_eq!(scenario.request(session, "x", LockMode::Shared, IfHeld::Wait), held(1));
    }
    for session in [dead, live] {
        scenario.acquire(session, "x").unwrap();
    }
    for _ in 0..10 {
        scenario.elect(0);
        scenario.advance(TTL / 5);
        scenario.renew(live).unwrap();
    }
    assert_eq!((scenario.holder("x"), scenario.queue("x")), (Some((live, Token(2))), vec![]));
}

#[test]
fn f3_a_holder_that_renews_regularly_gets_its_whole_time_from_a_new_leader() {
    let mut scenario = Scenario::new();
    let session = scenario.hold("x", TERMS);
    // The renewal also restores the time that earlier leaders have added.
    for _ in 0..2 {
        scenario.advance(AGE_MAX / 2 - 1);
        scenario.elect(0);
    }
    scenario.renew(session).unwrap();
    scenario.advance(TTL / 3);
    scenario.elect(SECOND);
    scenario.assert_expires_in(SPAN);
}

#[test]
fn f3_a_holder_at_the_end_of_its_ttl_has_time_to_find_the_new_leader() {
    let mut scenario = Scenario::new();
    scenario.hold("x", TERMS);
    scenario.advance(TTL);
    // However far the clocks of the leaders differ, that uses none of the time.
    for _ in 0..5 {
        scenario.elect(3 * SPAN);
    }
    scenario.assert_expires_in(TTL * 3 / 4);
}

#[test]
fn a_long_grace_period_does_not_exceed_the_limit() {
    let times = SessionTimes { grace: TERMS.ttl - Duration::from_millis(1), ..TERMS };
    for (version, lifetime) in [(2, times.span().as_micros() as u64), (3, AGE_MAX)] {
        let mut scenario = Scenario::in_version(version);
        scenario.hold("x", times);
        scenario.assert_expires_in(lifetime);
    }
}

#[test]
fn a_restore_renews_every_session() {
    let mut scenario = Scenario::new();
    scenario.hold("x", TERMS);
    scenario.advance(SPAN - 1);
    scenario.restore(1_000);
    scenario.advance(1);
    scenario.assert_expires_in(SPAN);
}

#[test]
fn old_versions_keep_their_rule_until_the_upgrade() {
    for version in [1, 2] {
        let mut scenario = Scenario::in_version(version);
        scenario.hold("x", TERMS);
        for _ in 0..10 {
            scenario.advance(SPAN - 1);
            scenario.elect(0);
            let deadline = Time(scenario.driver.stamp.0 + SPAN);
            assert_eq!(scenario.driver.replica.next_deadline(), Some(deadline), "no ticks");
        }
        scenario.driver.upgrade();
        let due = scenario.driver.replica.next_deadline().unwrap();
        assert!(due.0 <= scenario.driver.stamp.0 + TTL / 10, "ticks begin");
        scenario.advance(TTL);
        scenario.elect(0);
        scenario.assert_expires_in(AGE_MAX - TTL);
    }
}

/// The changelog gives this step to a service that has contained `LockService`.
#[test]
fn a_service_that_limits_the_version_to_2_keeps_the_old_rule() {
    let mut locks = LockServiceV2::default();
    let mut events = Vec::new();
    let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/0", &mut events)
        .with_framework_version(FrameworkVersion::LATEST);
    context.version = 2;
    let open = LockCommand::Open { times: TERMS, client: ClientInfo::default() };
    locks.apply(&mut context, open).unwrap();
    context.time = Time(TTL);
    locks.on_leader_change(&mut context);
    assert_eq!(locks.next_deadline(), Some(Time(TTL + SPAN)));
}

/// Release 0.2.0 has written such slots for a service that contains the locks.
#[test]
fn a_high_version_keeps_the_old_rule_until_the_framework_switches() {
    let [old, mut high] = [2, 3].map(|version| {
        let mut scenario = Scenario::before_switch(version);
        scenario.driver.elect(Duration::ZERO);
        assert_eq!(scenario.driver.replica.framework_version(), FrameworkVersion::V2);
        scenario.hold("x", TERMS);
        for _ in 0..10 {
            scenario.advance(SPAN - 1);
            scenario.elect(0);
        }
        scenario.driver.upgrade();
        scenario
    });
    assert_eq!(high.driver.replica.machine(), old.driver.replica.machine());

    high.driver.switch_framework();
    high.renew(LockSession(1)).unwrap();
    high.advance(TTL);
    high.elect(0);
    high.assert_expires_in(AGE_MAX - TTL);
}

#[test]
fn ticks_follow_the_shortest_ttl_and_end_with_the_last_session() {
    let mut service = paxos_testkit::Local::<LockServiceV2>::new();
    assert_eq!(service.driver().log.len(), 2, "tests of users rely on the numbers of slots");
    let tick_in = |service: &paxos_testkit::Local<LockServiceV2>| {
        service.state().next_deadline().map(|due| due.since(service.time()))
    };
    service.advance(Duration::from_secs(60));
    let opened = service.execute(LockCommand::Open { times: TERMS, client: ClientInfo::default() });
    let Ok(Done::Opened(session)) = opened else { panic!("{opened:?}") };
    service.advance(Duration::from_secs(2));
    let tick = service.state().next_deadline().unwrap();
    assert!(tick.0.is_multiple_of(SECOND), "the default ttl needs no batches of its own");

    let ttl = Duration::from_secs(3);
    service.execute(LockCommand::Amend { session, ttl: Some(ttl), command: None }).unwrap();
    assert!(tick_in(&service).unwrap() <= ttl / 10);
    service.execute(LockCommand::Close { session }).unwrap();
    assert_eq!(tick_in(&service), None);
}

/// Idle leaders stamp the log only when a timer asks for it, and end without a last stamp.
#[test]
fn a_dead_holder_expires_within_twice_its_ttl_of_time_with_a_leader() {
    for seed in 0..short_or_full(20, 300) {
        let shortest = if seed % 10 == 0 { 32_000 } else { SECOND };
        let mut random = Random::new(seed);
        let ttl = SECOND / 2 + random.below(20 * SECOND);
        let grace = Duration::from_micros(random.below(ttl));
        let times = SessionTimes { ttl: Duration::from_micros(ttl), grace };
        let longest_leadership = shortest + random.pick([SECOND / 5, 2 * SECOND, 2 * ttl]).unwrap();
        let mut scenario = Scenario::new();
        scenario.advance(random.below(60 * SECOND));
        scenario.hold("x", times);

        let mut with_leader = 0;
        let mut left = random.below(longest_leadership);
        while scenario.holder("x").is_some() {
            let wait = scenario.next_batch_in();
            if wait <= left {
                with_leader += wait;
                left -= wait;
                scenario.advance(wait);
            } else {
                with_leader += left;
                left = shortest + random.below(longest_leadership - shortest);
                match random.below(4) {
                    0 => scenario.driver.restart(),
                    // A late batch of an earlier leader.
                    1 => scenario.elect(random.below(3 * ttl)),
                    _ => {}
                }
                scenario.elect(random.below(ttl));
            }
            assert!(with_leader <= 2 * ttl, "seed {seed}: still held with {times:?}");
        }
        assert!(with_leader >= ttl + ttl / 20, "seed {seed}: expired early with {times:?}");
    }
}
