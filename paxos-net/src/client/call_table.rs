//! The calls that wait for their responses on one connection.
//!
//! With many calls in flight, cache misses determine the cost of each. So the calls of a connection
//! lie side by side in one table, and a call allocates nothing. Most calls need no timer either:
//! the task of the connection wakes a call before its deadline, see [`DeadlineWatch`].

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_core::internal::{Operation, Outcome};
use paxos_core::{NodeId, SessionId, Slot};
use rustc_hash::FxHashMap;
use slab::Slab;
use tokio::runtime::{Handle, Id as RuntimeId};
use tokio::time::{Instant, sleep, timeout_at};

use super::error::NoResponse;
use crate::wire::protocol::{Call, ClientResponse, Response};

/// After this many requests for sessions in a row, a node may let further ones wait for a turn.
const PROMPT_OPENS: u64 = 16;

/// The latest addresses of the nodes, and the slot from which their membership governs; `None` once
/// they have been applied. Shared by all connections of a client.
pub(crate) type LatestAddresses = Arc<Mutex<(Slot, Option<BTreeMap<NodeId, String>>)>>;

/// The calls of a connection.
pub(super) struct CallTable {
    next_id: AtomicU64,
    opens_in_a_row: AtomicU64,
    waiting: Mutex<Waiting>,
    latest_addresses: LatestAddresses,
}

/// A call that waits for its response. It is given up when it is dropped.
pub(crate) struct SentCall {
    table: Arc<CallTable>,
    key: usize,
}

/// Lets calls wait without a timer. The task of their connection must use [`Self::sleep`] for each
/// wait. When the watch is dropped, with that task or earlier, all calls start their own timers.
pub(super) struct DeadlineWatch<'a>(pub(super) &'a CallTable);

/// What a connection expects from its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Nothing,
    /// The node may delay all waiting calls, so no answer is due soon.
    Events,
    /// An answer, or the end of a silence.
    Answer,
}

#[derive(Default)]
struct Waiting {
    /// Invariant: each [`SentCall`] has one entry, until it is dropped.
    calls: Slab<WaitingCall>,
    /// The keys of the calls without a response, by id. Keys are reused, ids are not.
    unanswered: FxHashMap<u64, usize>,
    /// The sessions that were opened for calls that had been dropped.
    unclaimed: Vec<SessionId>,
    /// The node has sent no packets for some time.
    silent: bool,
    closed: Option<String>,
    /// The connection has ended although neither side has closed it.
    is_broken: bool,
    /// When the task of the connection wakes up next, and on which runtime.
    next_check: Option<(Instant, RuntimeId)>,
}

#[derive(Default)]
struct WaitingCall {
    id: u64,
    response: Option<ClientResponse>,
    waker: Option<Waker>,
    /// Whether the call moves to another node if this one falls silent.
    can_move: bool,
    /// The node has fallen silent, and the call has not reacted yet.
    should_move: bool,
    may_be_held: bool,
    /// The deadline of a call that waits without a timer.
    untimed_until: Option<Instant>,
}

impl CallTable {
    pub(super) fn new(latest_addresses: LatestAddresses) -> Arc<Self> {
        let next_id = AtomicU64::new(1);
        Arc::new(CallTable {
            next_id,
            opens_in_a_row: AtomicU64::new(0),
            waiting: Mutex::default(),
            latest_addresses,
        })
    }

    pub(super) fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Observes a new call. Returns whether the node may delay it on purpose. Frequent pings would
    /// then cost the node more than the call does.
    pub(super) fn may_be_held(&self, call: &Call) -> bool {
        if matches!(call, Call::Operate(Operation::Open)) {
            return self.opens_in_a_row.fetch_add(1, Ordering::Relaxed) >= PROMPT_OPENS;
        }
        self.opens_in_a_row.store(0, Ordering::Relaxed);
        matches!(call, Call::Watch { .. })
    }

    /// Registers a call for its response.
    pub(super) fn register(
        self: &Arc<Self>,
        id: u64,
        can_move: bool,
        may_be_held: bool,
    ) -> Result<SentCall, NoResponse> {
        let mut waiting = self.open()?;
        let call = WaitingCall { id, can_move, may_be_held, ..WaitingCall::default() };
        let key = waiting.calls.insert(call);
        waiting.unanswered.insert(id, key);
        Ok(SentCall { table: self.clone(), key })
    }

    /// Passes a response to its call.
    pub(super) fn complete(&self, response: ClientResponse) {
        if let Response::AddressesChanged { from, addresses } = response.response {
            let mut latest = self.latest_addresses.lock();
            if latest.0 <= from {
                *latest = (from, Some(addresses));
            }
            return;
        }
        let mut waiting = self.waiting.lock();
        // The call may have been dropped.
        let Some(key) = waiting.unanswered.remove(&response.id) else {
            return waiting.discard(&response);
        };
        waiting.calls[key].response = Some(response);
        let waker = waiting.calls[key].waker.take();
        wake(waiting, waker);
    }

    /// Takes the open sessions that no call has received.
    pub(super) fn take_unclaimed_sessions(&self) -> Vec<SessionId> {
        std::mem::take(&mut self.waiting.lock().unclaimed)
    }

    pub(super) fn expected(&self) -> Expected {
        let waiting = self.waiting.lock();
        if waiting.silent || waiting.unanswered.values().any(|key| !waiting.calls[*key].may_be_held)
        {
            Expected::Answer
        } else if waiting.unanswered.is_empty() {
            Expected::Nothing
        } else {
            Expected::Events
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.waiting.lock().silent
    }

    /// Informs the calls that can move to another node, once for each silence.
    pub(super) fn begin_silence(&self) {
        let mut waiting = self.waiting.lock();
        let mut wakers = Vec::new();
        if !std::mem::replace(&mut waiting.silent, true) {
            for (_, call) in waiting.calls.iter_mut().filter(|(_, call)| call.can_move) {
                call.should_move = true;
                wakers.extend(call.waker.take());
            }
        }
        wake(waiting, wakers);
    }

    /// Returns whether the node was silent.
    pub(super) fn end_silence(&self) -> bool {
        std::mem::take(&mut self.waiting.lock().silent)
    }

    pub(super) fn is_open(&self) -> bool {
        self.waiting.lock().closed.is_none()
    }

    /// Whether the node is silent, or the connection has ended without an announcement.
    pub(super) fn has_vanished(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.is_broken || (waiting.silent && waiting.closed.is_none())
    }

    /// Like [`Self::close`], for an end that the node has not announced.
    pub(super) fn break_off(&self, reason: String) {
        self.waiting.lock().is_broken = true;
        self.close(reason);
    }

    /// The connection has ended, and no waiting call gets a response.
    pub(super) fn close(&self, reason: String) {
        let mut waiting = self.waiting.lock();
        waiting.closed = Some(reason);
        waiting.unanswered.clear();
        let wakers: Vec<_> =
            waiting.calls.iter_mut().filter_map(|(_, call)| call.waker.take()).collect();
        wake(waiting, wakers);
    }

    /// The waiting calls, unless the connection is closed.
    fn open(&self) -> Result<MutexGuard<'_, Waiting>, NoResponse> {
        let waiting = self.waiting.lock();
        match &waiting.closed {
            Some(reason) => Err(NoResponse::NotSent(reason.clone())),
            None => Ok(waiting),
        }
    }
}

/// Releases the lock first, because a call on another thread needs it at once.
fn wake(waiting: MutexGuard<'_, Waiting>, wakers: impl IntoIterator<Item = Waker>) {
    drop(waiting);
    for waker in wakers {
        waker.wake();
    }
}

impl DeadlineWatch<'_> {
    /// Sleeps. A call with a deadline within that time starts its own timer first.
    pub(super) async fn sleep(&self, duration: Duration) {
        let sleep = sleep(duration);
        self.set_next_check(Some(sleep.deadline()));
        sleep.await;
    }

    fn set_next_check(&self, check: Option<Instant>) {
        let mut waiting = self.0.waiting.lock();
        waiting.next_check = check.map(|check| (check, Handle::current().id()));
        let needs_timer = |deadline: &mut Instant| check.is_none_or(|check| *deadline <= check);
        let mut wakers = Vec::new();
        for (_, call) in &mut waiting.calls {
            if call.untimed_until.take_if(needs_timer).is_some() {
                wakers.extend(call.waker.take());
            }
        }
        wake(waiting, wakers);
    }
}

impl Drop for DeadlineWatch<'_> {
    fn drop(&mut self) {
        self.set_next_check(None);
    }
}

impl Waiting {
    /// No call receives this response.
    fn discard(&mut self, response: &ClientResponse) {
        if let Response::Done(Outcome::Opened(session)) = response.response {
            self.unclaimed.push(session);
        }
    }

    /// Whether the task of the connection runs again before a deadline. A task on another runtime
    /// does not count, because a program may block or end that runtime.
    fn is_checked_before(&self, deadline: Instant) -> bool {
        self.next_check.is_some_and(|(check, runtime)| {
            check < deadline && Handle::try_current().is_ok_and(|own| own.id() == runtime)
        })
    }

    fn is_ready(&self, key: usize) -> bool {
        let call = &self.calls[key];
        call.response.is_some() || call.should_move || self.closed.is_some()
    }

    /// The error for a call that was sent on a connection that has ended.
    fn lost(&self) -> NoResponse {
        NoResponse::Lost(self.closed.clone().unwrap_or_default())
    }
}

impl SentCall {
    /// Waits for the response. Cancel safe.
    pub(crate) async fn response(&mut self) -> Result<ClientResponse, NoResponse> {
        loop {
            if let Some(response) = self.response_unless_silent().await {
                return response;
            }
        }
    }

    /// Like [`Self::response`], but returns `None` each time that the node falls silent.
    pub(crate) async fn response_unless_silent(
        &mut self,
    ) -> Option<Result<ClientResponse, NoResponse>> {
        self.ready().await;
        let mut waiting = self.table.waiting.lock();
        let call = &mut waiting.calls[self.key];
        match call.response.take() {
            Some(response) => Some(Ok(response)),
            None if std::mem::take(&mut call.should_move) => None,
            None => Some(Err(waiting.lost())),
        }
    }

    /// Waits until [`Self::response_unless_silent`] would return at once.
    fn ready(&mut self) -> impl Future<Output = ()> {
        poll_fn(move |context| self.poll_ready(context))
    }

    /// Waits until [`Self::response_unless_silent`] would return at once, or until the deadline.
    pub(crate) async fn ready_by(&mut self, deadline: Instant) {
        if !poll_fn(|context| self.poll_without_timer(context, deadline)).await {
            // Without the box, the timer would enlarge the future of every call.
            Box::pin(timeout_at(deadline, self.ready())).await.ok();
        }
    }

    /// Takes the response if it has arrived and matches.
    pub(crate) fn take_if(&mut self, matches: fn(&Response) -> bool) -> Option<ClientResponse> {
        self.table.waiting.lock().calls[self.key]
            .response
            .take_if(|received| matches(&received.response))
    }

    fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        let waiting = &mut *self.table.waiting.lock();
        if waiting.is_ready(self.key) {
            return Poll::Ready(());
        }
        waiting.calls[self.key].waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Like [`Self::poll_ready`], but ends with `false` as soon as the call needs a timer.
    fn poll_without_timer(&self, context: &Context<'_>, deadline: Instant) -> Poll<bool> {
        let waiting = &mut *self.table.waiting.lock();
        if waiting.is_ready(self.key) {
            return Poll::Ready(true);
        }
        if !waiting.is_checked_before(deadline) {
            return Poll::Ready(false);
        }
        let call = &mut waiting.calls[self.key];
        call.untimed_until = Some(deadline);
        call.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for SentCall {
    fn drop(&mut self) {
        let mut waiting = self.table.waiting.lock();
        let call = waiting.calls.remove(self.key);
        waiting.unanswered.remove(&call.id);
        if let Some(response) = &call.response {
            waiting.discard(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::task::JoinHandle;
    use tokio::time::timeout;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_hours(1);

    fn pong(id: u64) -> ClientResponse {
        ClientResponse { id, leader: None, response: Response::Pong }
    }

    #[test]
    fn only_a_long_series_of_new_sessions_expects_no_prompt_answer() {
        let table = CallTable::new(Arc::default());
        let open = Call::Operate(Operation::Open);
        for _ in 0..2 {
            assert_eq!((0..20).position(|_| table.may_be_held(&open)), Some(16));
            assert!(!table.may_be_held(&Call::Status));
        }
    }

    #[test]
    fn a_late_response_does_not_reach_the_call_that_reuses_the_entry() {
        let table = CallTable::new(Arc::default());
        let dropped_key = table.register(1, true, false).unwrap().key;
        assert_eq!(table.expected(), Expected::Nothing);
        let mut next = table.register(2, true, false).unwrap();
        assert_eq!(next.key, dropped_key);
        table.complete(pong(1));
        assert!(next.ready().now_or_never().is_none());
        table.complete(pong(2));
        assert_eq!(next.take_if(|_| false), None);
        assert_eq!(next.take_if(|_| true), Some(pong(2)));
    }

    #[test]
    fn a_call_that_can_move_learns_of_each_silence_once() {
        let table = CallTable::new(Arc::default());
        let [mut moves, mut stays] = [1, 2].map(|id| table.register(id, id == 1, false).unwrap());
        for _ in 0..2 {
            table.begin_silence();
            assert!(matches!(moves.response_unless_silent().now_or_never(), Some(None)));
            table.begin_silence();
            assert_eq!([moves.ready().now_or_never(), stays.ready().now_or_never()], [None; 2]);
            assert!(table.end_silence());
        }
    }

    /// A call without a response, in a task of its own. The task returns when the call has ended.
    fn wait_until(table: &Arc<CallTable>, deadline: Instant) -> JoinHandle<Instant> {
        let mut call = table.register(table.next_id(), true, false).unwrap();
        tokio::spawn(async move {
            call.ready_by(deadline).await;
            Instant::now()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_starts_its_timer_in_the_last_sleep_before_its_deadline() {
        let table = CallTable::new(Arc::default());
        let watch = DeadlineWatch(&table);
        let deadline = Instant::now() + 5 * SECOND / 2;
        let call = wait_until(&table, deadline);
        for _ in 0..2 {
            watch.sleep(SECOND).await;
            assert_eq!(table.waiting.lock().calls[0].untimed_until, Some(deadline));
        }
        watch.sleep(HOUR).await;
        assert_eq!(timeout(HOUR, call).await.unwrap().unwrap(), deadline);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_keep_their_deadlines_after_the_watch_has_ended() {
        let table = CallTable::new(Arc::default());
        let watch = DeadlineWatch(&table);
        let deadline = Instant::now() + 5 * SECOND;
        let earlier = wait_until(&table, deadline);
        watch.sleep(SECOND).await;
        drop(watch);
        for call in [earlier, wait_until(&table, deadline)] {
            assert_eq!(timeout(HOUR, call).await.unwrap().unwrap(), deadline);
        }
    }

    #[test]
    fn a_call_keeps_its_deadline_while_the_runtime_of_its_connection_does_not_run() {
        let [of_connection, of_call] = [(); 2].map(|()| {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_time().start_paused(true).build().unwrap()
        });
        let table = CallTable::new(Arc::default());
        let watch = DeadlineWatch(&table);
        of_connection.block_on(watch.sleep(SECOND));
        of_call.block_on(async {
            let deadline = Instant::now() + HOUR;
            let mut call = table.register(1, true, false).unwrap();
            timeout(2 * HOUR, call.ready_by(deadline)).await.unwrap();
            assert_eq!(Instant::now(), deadline);
        });
    }

    #[test]
    fn a_closed_connection_keeps_the_responses_that_have_arrived() {
        let table = CallTable::new(Arc::default());
        let [mut answered, mut lost] = [1, 2].map(|id| table.register(id, true, false).unwrap());
        table.complete(pong(1));
        table.close("ended".to_owned());
        assert_eq!(answered.response().now_or_never().unwrap().unwrap(), pong(1));
        assert!(matches!(lost.response().now_or_never(), Some(Err(NoResponse::Lost(_)))));
        assert!(matches!(table.register(3, true, false), Err(NoResponse::NotSent(_))));
    }
}
