//! Violates each rule of the lock checker once.

use super::*;
use lock::Token;

/// One slot: its replicated time in milliseconds, the round of the leader, the command with its
/// reply, and the events.
struct TestSlot(u64, u64, Option<(LockRequest, LockReply)>, Vec<(String, LockEvent)>);

/// A session that expires after 1 s, plus 50 ms for clock drift.
const OPEN: LockRequest = LockRequest::Open { times: 3 };

fn acquire(session: u64, waits: bool) -> LockRequest {
    let if_held = if waits { IfHeld::Wait } else { IfHeld::Return };
    LockRequest::acquire(session, 0, LockMode::Exclusive, if_held)
}

fn on_lock(event: LockEvent) -> (String, LockEvent) {
    ("lock/lock-0".into(), event)
}

fn granted(session: u64, token: u64) -> (String, LockEvent) {
    let session = LockSession(session);
    let token = Token(token);
    on_lock(LockEvent::Granted {
        session,
        token,
        mode: LockMode::Exclusive,
        identity: String::new(),
    })
}

fn notified(session: u64, token: u64) -> (String, LockEvent) {
    (format!("session/{session}"), granted(session, token).1)
}

fn queued(session: u64) -> (String, LockEvent) {
    on_lock(LockEvent::Queued { session: LockSession(session) })
}

fn left(session: u64) -> (String, LockEvent) {
    on_lock(LockEvent::Left { session: LockSession(session) })
}

fn gone(session: u64) -> (String, LockEvent) {
    (format!("session/{session}"), LockEvent::Gone { session: LockSession(session) })
}

fn expired(session: u64, token: u64) -> (String, LockEvent) {
    on_lock(LockEvent::Expired { session: LockSession(session), token: Token(token) })
}

fn released(session: u64, token: u64) -> (String, LockEvent) {
    on_lock(LockEvent::Released { session: LockSession(session), token: Token(token) })
}

/// Three sessions that start at time 0. The first one holds the lock, the others wait for it.
fn queue() -> Vec<TestSlot> {
    let open = |id| TestSlot(0, 1, Some((OPEN, LockReply::Opened(id))), Vec::new());
    let wait = |id| {
        TestSlot(0, 1, Some((acquire(id, true), LockReply::Waiting(id - 1))), vec![queued(id)])
    };
    let first = TestSlot(0, 1, Some((acquire(1, true), LockReply::Held(1))), vec![granted(1, 1)]);
    vec![open(1), open(2), open(3), first, wait(2), wait(3)]
}

fn apply_slots(slots: impl IntoIterator<Item = TestSlot>) -> Result<Locks, String> {
    apply_in_version(3, slots)
}

fn apply_in_version(
    version: u32,
    slots: impl IntoIterator<Item = TestSlot>,
) -> Result<Locks, String> {
    let mut locks = Locks::default();
    for (index, TestSlot(millis, round, command, events)) in slots.into_iter().enumerate() {
        let command = command.map(|(request, reply)| {
            let sequence = index as u64 + 1;
            let reply = Some(reply);
            LockCommand { sender: 1, client: SessionId(1), sequence, request, reply }
        });
        let leader = Ballot { round, node: NodeId(1), incarnation: 1 };
        let stamp = Some((Time(millis * 1000), leader));
        let result = SlotResult { version, date_number: 0, stamp, command, events };
        locks.applied(NodeId(1), Slot(index as u64 + 1), result)?;
    }
    Ok(locks)
}

/// Checks these slots after those of [`queue`].
fn after_queue(slots: impl IntoIterator<Item = TestSlot>) -> Result<Locks, String> {
    apply_slots(queue().into_iter().chain(slots))
}

#[track_caller]
fn assert_violation(slot: TestSlot, text: &str) {
    let violation = after_queue([slot]).map(|_| ()).unwrap_err();
    assert!(violation.starts_with("locks: ") && violation.contains(text), "{violation}");
}

const RELEASE: LockRequest = LockRequest::Release { session: 1, lock: 0, token: 1 };

#[test]
fn waiting_sessions_get_the_lock_in_order_and_inactive_ones_expire() {
    let release = TestSlot(
        9,
        1,
        Some((RELEASE, LockReply::Released)),
        vec![released(1, 1), granted(2, 2), notified(2, 2)],
    );
    let renew =
        TestSlot(100, 1, Some((LockRequest::Renew { session: 2 }, LockReply::Renewed)), vec![]);
    let late = TestSlot(200, 1, Some((RELEASE, LockReply::NotHolder)), vec![]);
    // Sessions 3 and 1 were last active at 0 and 9 ms, session 2 at 100 ms.
    let waited = TestSlot(1050, 1, None, vec![left(3), gone(3)]);
    let free = TestSlot(1059, 1, None, vec![gone(1)]);
    let over = TestSlot(1150, 1, None, vec![gone(2), expired(2, 2)]);
    let gone = TestSlot(1200, 1, Some((acquire(2, true), LockReply::Expired)), vec![]);
    let mut locks = after_queue([release, renew, late, waited, free, over, gone]).unwrap();
    assert!(locks.check_end(true).is_ok());
    assert_eq!(locks.take_expired_grants(), [(0, 2)]);
    let counts = LockCounts { grants: 2, from_queue: 1, expired: 1, renewed: 1, ..locks.counts() };
    assert_eq!(locks.counts(), LockCounts { left: 1, late: 2, fenced: 0, ..counts });
    assert!(locks.check_final_state(0, &(vec![], 2, vec![])).is_ok());
    assert!(locks.check_final_state(0, &(vec![2], 2, vec![])).is_err());
}

#[test]
fn two_holders_are_detected() {
    assert_violation(
        TestSlot(9, 1, Some((acquire(2, true), LockReply::Held(2))), vec![granted(2, 2)]),
        "Held(2)",
    );
    assert_violation(TestSlot(9, 1, None, vec![granted(2, 2), notified(2, 2)]), "but 1 holds it");
    let over = vec![gone(1), expired(1, 1), granted(2, 2), notified(2, 2)];
    assert_violation(TestSlot(1049, 1, None, over), "but 1 holds it");
    assert_violation(TestSlot(1049, 1, None, vec![expired(1, 1)]), "too early");
}

#[test]
fn a_grant_that_outlives_its_session_is_detected() {
    assert_violation(TestSlot(1050, 1, None, vec![]), "1 still has grant 1");
    let forgotten = vec![left(2), gone(2), gone(3), gone(1), expired(1, 1)];
    assert_violation(TestSlot(1050, 1, None, forgotten), "3 still waits");
    // Under a new leader every session gets its full time again.
    assert!(
        after_queue([TestSlot(1049, 2, None, vec![]), TestSlot(2098, 2, None, vec![])]).is_ok()
    );
    let active = after_queue([TestSlot(1049, 1, None, vec![])]).unwrap();
    assert!(active.check_end(false).is_ok() && active.check_end(true).is_err());
}

#[test]
fn a_session_that_new_leaders_keep_too_long_or_too_briefly_is_detected() {
    // The leader changes at 600, 1,200 and 1,800 ms, and each time the stamps jump by 100 ms.
    let run = |version, last: TestSlot| {
        let leader = |n: u64| [(600 * n - 100, n), (600 * n, n + 1)];
        let slots = (1..=3).flat_map(leader).map(|(at, round)| TestSlot(at, round, None, vec![]));
        apply_in_version(version, queue().into_iter().chain(slots).chain([last])).map(drop)
    };
    let kept = |millis| TestSlot(millis, 4, None, vec![]);
    let ended = |millis| {
        TestSlot(millis, 4, None, vec![gone(1), expired(1, 1), gone(2), left(2), gone(3), left(3)])
    };
    assert!(run(3, ended(2049)).unwrap_err().contains("too early"));
    assert_eq!((run(3, ended(2050)), run(3, kept(2329))), (Ok(()), Ok(())));
    assert!(run(3, kept(2330)).unwrap_err().contains("1 still has grant 1"));
    assert!(run(2, ended(2849)).unwrap_err().contains("too early"));
    assert!(run(2, kept(2850)).unwrap_err().contains("1 still has grant 1"));
}

#[test]
fn tokens_that_do_not_rise_are_detected() {
    let events = vec![released(1, 1), granted(2, 1), notified(2, 1)];
    assert_violation(
        TestSlot(9, 1, Some((RELEASE, LockReply::Released)), events),
        "granted with 1 after 1",
    );
}

#[test]
fn a_skipped_or_unnotified_session_is_detected() {
    let release = |events| TestSlot(9, 1, Some((RELEASE, LockReply::Released)), events);
    assert_violation(release(vec![released(1, 1), granted(3, 2), notified(3, 2)]), "but 2 is next");
    assert_violation(release(vec![released(1, 1)]), "not granted to 2");
    assert_violation(release(vec![released(1, 1), granted(2, 2)]), "not notified");
    assert_violation(release(vec![granted(2, 2), notified(2, 2)]), "without an event");
    let behind = Some((acquire(3, true), LockReply::Waiting(1)));
    assert_violation(TestSlot(9, 1, behind, vec![]), "Waiting(2)");
}

#[test]
fn wrong_replies_are_detected() {
    assert_violation(TestSlot(9, 1, Some((OPEN, LockReply::Opened(3))), vec![]), "after 3");
    let renew = Some((LockRequest::Renew { session: 1 }, LockReply::Expired));
    assert_violation(TestSlot(9, 1, renew, vec![]), "expected Renewed");
    assert_violation(
        TestSlot(9, 1, Some((RELEASE, LockReply::NotHolder)), vec![]),
        "released without an event",
    );
    assert_violation(TestSlot(9, 1, None, vec![queued(1)]), "without a cause");
    // The last command is repeated. It must get the same reply.
    let mut locks = after_queue([]).unwrap();
    let result = |reply| {
        let request = acquire(3, true);
        let reply = Some(reply);
        let command = LockCommand { sender: 1, client: SessionId(1), sequence: 6, request, reply };
        SlotResult { command: Some(command), ..SlotResult::default() }
    };
    assert!(locks.applied(NodeId(1), Slot(7), result(LockReply::Waiting(2))).is_ok());
    assert!(locks.applied(NodeId(2), Slot(7), result(LockReply::Waiting(2))).is_ok());
    assert!(
        locks.applied(NodeId(2), Slot(7), result(LockReply::Waiting(1))).is_err(),
        "the nodes must agree"
    );
    assert!(locks.applied(NodeId(1), Slot(8), result(LockReply::Waiting(1))).is_err());
    assert!(locks.applied(NodeId(1), Slot(10), SlotResult::default()).is_ok());
    assert!(locks.check_end(false).is_err(), "slot 9 was not applied");
}

#[test]
fn shared_locks_have_one_token_and_no_exclusive_holder() {
    let share = |session, reply, token| {
        let request = LockRequest::acquire(session, 0, LockMode::Shared, IfHeld::Wait);
        let id = LockSession(session);
        let token = Token(token);
        let granted = LockEvent::Granted {
            session: id,
            token,
            mode: LockMode::Shared,
            identity: String::new(),
        };
        TestSlot(0, 1, Some((request, LockReply::Held(reply))), vec![on_lock(granted)])
    };
    let opened = || (1..=2).map(|id| TestSlot(0, 1, Some((OPEN, LockReply::Opened(id))), vec![]));
    let locks = apply_slots(opened().chain([share(1, 1, 1), share(2, 1, 1)])).unwrap();
    assert_eq!(locks.counts(), LockCounts { grants: 2, joined: 1, ..LockCounts::default() });
    assert!(locks.is_held(0, 1, 1) && locks.is_held(0, 2, 1) && !locks.is_held(0, 2, 2));
    let other_token = apply_slots(opened().chain([share(1, 1, 1), share(2, 2, 2)])).unwrap_err();
    assert!(other_token.contains("granted with 2 after 1"), "{other_token}");
    let exclusive =
        TestSlot(0, 1, Some((acquire(1, true), LockReply::Held(1))), vec![granted(1, 1)]);
    let joined = apply_slots(opened().chain([exclusive, share(2, 1, 1)])).unwrap_err();
    assert!(joined.contains("2 is not queued"), "{joined}");
}
