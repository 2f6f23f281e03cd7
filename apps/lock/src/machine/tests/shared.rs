//! Shared locks, and locks that are taken from their holders.

use std::assert_matches;

use super::*;
use crate::machine::starts::{Period, StartRequest};

impl Scenario {
    fn share(&mut self, session: LockSession) -> Result<LockState, LockServiceError> {
        self.request(session, "x", LockMode::Shared, IfHeld::Wait)
    }

    fn holders(&self) -> Vec<LockSession> {
        match self.driver.replica.machine().query(Query::Show { name: "x".to_owned() }) {
            Answer::Lock(lock) => lock.holders.iter().map(|holder| holder.session).collect(),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn sessions_share_a_lock_and_its_token() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    assert_eq!(scenario.share(a), held(1));
    assert_eq!(scenario.share(b), held(1));
    assert_eq!(scenario.share(a), held(1));
    assert_eq!(scenario.acquire(c, "x"), Ok(LockState::Waiting(1)));
    scenario.release(a, "x", 1).unwrap();
    assert_eq!(scenario.holders(), [b]);
    scenario.release(b, "x", 1).unwrap();
    assert_eq!(scenario.holder("x"), Some((c, Token(2))));
    assert_eq!(scenario.share(a), Ok(LockState::Waiting(1)));
}

#[test]
fn a_shared_request_does_not_overtake_an_exclusive_one() {
    let mut scenario = Scenario::new();
    let [a, b, c, d, e] = [(); 5].map(|()| scenario.open());
    assert_eq!(scenario.share(a), held(1));
    assert_eq!(scenario.acquire(b, "x"), Ok(LockState::Waiting(1)));
    assert_eq!(scenario.share(c), Ok(LockState::Waiting(2)));
    assert_eq!(scenario.share(d), Ok(LockState::Waiting(3)));
    assert_eq!(scenario.acquire(e, "x"), Ok(LockState::Waiting(4)));
    scenario.release(a, "x", 1).unwrap();
    assert_eq!(scenario.holders(), [b]);
    scenario.release(b, "x", 2).unwrap();
    assert_eq!(scenario.holders(), [c, d], "both get it at once");
    assert_eq!(scenario.notified(), ["session/2", "session/3", "session/4"]);
    assert_eq!(scenario.queue("x"), [e]);
}

#[test]
fn shared_requests_join_when_the_exclusive_one_before_them_leaves() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    scenario.share(a).unwrap();
    scenario.acquire(b, "x").unwrap();
    scenario.share(c).unwrap();
    scenario.run(&LockCommand::Close { session: b }).unwrap();
    assert_eq!(scenario.holders(), [a, c]);
    assert_eq!(scenario.share(c), held(1));
}

#[test]
fn a_session_cannot_change_the_mode_of_its_lock() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    let other_mode = Err(LockServiceError::OtherMode { name: "x".to_owned() });
    scenario.share(a).unwrap();
    assert_eq!(scenario.acquire(a, "x"), other_mode);
    scenario.acquire(b, "x").unwrap();
    assert_eq!(scenario.share(b), other_mode);
    assert_eq!((scenario.holders(), scenario.queue("x")), (vec![a], vec![b]));
}

#[test]
fn an_admin_takes_a_lock_from_its_holder_before_all_waiting_sessions() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    scenario.acquire(a, "x").unwrap();
    scenario.acquire(a, "y").unwrap();
    scenario.acquire(b, "x").unwrap();
    let steal = |session, mode| LockCommand::Acquire {
        session,
        name: "x".to_owned(),
        mode,
        if_held: IfHeld::Steal,
        start: None,
    };
    let open = LockCommand::Open { times: TERMS, client: ClientInfo::default() };
    let Ok(Done::Opened(foreign)) = scenario.run_as(1, &open) else { panic!("it opens") };
    let refused = scenario.run_as(1, &steal(foreign, LockMode::Exclusive));
    assert_eq!(refused, Err(LockServiceError::HeldByOther { name: "x".to_owned() }));
    assert_eq!((scenario.holder("x"), scenario.queue("x")), (Some((a, Token(1))), vec![b]));

    let Ok(Done::Opened(admin)) = scenario.run_as(ADMIN, &open) else { panic!("it opens") };
    let stolen = scenario.run_as(ADMIN, &steal(admin, LockMode::Shared));
    assert_eq!(stolen, Ok(Done::State(LockState::Held(Token(2)))));
    assert_eq!((scenario.holder("x"), scenario.queue("x")), (Some((admin, Token(2))), vec![b]));
    assert_eq!(scenario.holder("y"), None, "the session of the former holder is closed");
    assert_eq!(scenario.renew(a), Err(LockServiceError::SessionExpired { session: a }));
    // A request that can share the lock does not end the session of the holder.
    let Ok(Done::Opened(second)) = scenario.run_as(ADMIN, &open) else { panic!("it opens") };
    scenario.run_as(ADMIN, &steal(second, LockMode::Shared)).unwrap();
    assert_eq!(scenario.holders(), [admin, second]);
}

#[test]
fn a_client_revokes_only_its_own_locks_and_an_admin_every_lock() {
    let mut scenario = Scenario::new();
    let a = scenario.open();
    let b = scenario.open();
    let revoke = LockCommand::Revoke { name: "x".to_owned() };
    assert_eq!(scenario.run(&revoke), Err(LockServiceError::Free { name: "x".to_owned() }));
    scenario.share(a).unwrap();
    scenario.share(b).unwrap();
    let refused = scenario.run_as(1, &revoke);
    assert_eq!(refused, Err(LockServiceError::HeldByOther { name: "x".to_owned() }));
    assert_eq!(scenario.run(&revoke), Ok(Done::Released));
    assert_eq!(scenario.holders(), []);
    let c = scenario.open();
    scenario.acquire(c, "x").unwrap();
    assert_eq!(scenario.run_as(ADMIN, &revoke), Ok(Done::Released));
    assert_eq!(scenario.holders(), []);
}

#[test]
fn a_lock_is_granted_once_per_period_unless_its_command_was_killed() {
    let mut scenario = Scenario::new();
    let [a, b, c] = [(); 3].map(|()| scenario.open());
    let request = |session, repeats_killed| {
        let period = Period { length: Duration::from_secs(3600), repeats_killed };
        let start = Some(StartRequest { at_ms: 7, period });
        LockCommand::Acquire {
            session,
            name: "x".to_owned(),
            mode: LockMode::Exclusive,
            if_held: IfHeld::Wait,
            start,
        }
    };
    let state = |state| Ok(Done::State(state));
    assert_eq!(scenario.run(&request(a, false)), state(LockState::Held(Token(1))));
    assert_eq!(scenario.run(&request(a, false)), state(LockState::Held(Token(1))), "repeated");
    // Others do not wait for a command that has started, unless they may have to repeat it.
    let refused = scenario.run(&request(b, false));
    assert_matches!(refused, Err(LockServiceError::AlreadyStarted { .. }));
    assert_eq!(scenario.run(&request(b, true)), state(LockState::Waiting(1)));
    scenario.advance(SPAN / 2);
    scenario.renew(b).unwrap();
    scenario.renew(c).unwrap();
    scenario.advance(SPAN / 2);
    scenario.driver.restart();
    assert_eq!(scenario.run(&request(b, true)), state(LockState::Held(Token(2))));
    scenario.release(b, "x", 2).unwrap();
    let refused = scenario.run(&request(c, true));
    assert_matches!(refused, Err(LockServiceError::AlreadyStarted { .. }));
    assert_eq!(scenario.holder("x"), None);
}

#[test]
fn only_exclusive_locks_are_granted_once_per_period() {
    let mut scenario = Scenario::new();
    let session = scenario.open();
    let period = Period { length: Duration::from_secs(60), repeats_killed: true };
    let start = Some(StartRequest::now(period));
    let refused = scenario.run(&LockCommand::Acquire {
        session,
        name: "x".to_owned(),
        mode: LockMode::Shared,
        if_held: IfHeld::Wait,
        start,
    });
    assert_eq!(refused, Err(LockServiceError::BadPeriod));
}
