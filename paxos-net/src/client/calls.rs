//! Sends a call, and repeats it as [`Retries`] decides.
//!
//! Invariant: a connection has at most one copy of a call without a response. A live node answers
//! every call, at the latest when the timeout in its request expires.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Operation, Outcome, marks};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{NodeId, SessionId, Slot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::call_table::SentCall;
use super::delays::within_moving;
use super::error::{ClientError, NoResponse};
use super::losses::Losses;
use super::retries::{CallMoment, CallResult, FailedCall, Next, Observed, Retries, Step};
use super::window::{Share, Window, is_large};
use super::wire::{RequestPermit, Wire};
use super::{Client, rejected, unexpected};
use crate::transport::dial::DialError;
use crate::wire::protocol::{Call, ClientResponse, Refused, Response};

/// Time limit for a call to all nodes. See [`Client::answer_deadline`] for distant ones.
pub(crate) const ALL_NODES_TIMEOUT: Duration = Duration::from_secs(2);
/// The node gets a deadline that is this much earlier than that of the client, so that its error
/// arrives in time. At least two round trips.
const ANSWER_MARGIN: Duration = Duration::from_millis(250);
/// Minimum time for one node before another one is tried, if the deadline allows it. At least six
/// round trips.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// The leader may watch the members this long before it proposes a change, besides its round trips.
/// That wait restarts with each attempt.
const GUARD_TIME: Duration = Duration::from_secs(2);
/// The longest time that one node has for an attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(30);

/// A boxed future is compiled in this crate, any other one in every program that awaits it. That
/// would slow the build of each program.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Returns when a wait ends. With an adaptive timeout, that time can move during the wait.
pub(super) type MovingLimit<'a> = &'a (dyn Fn() -> Instant + Sync);

/// An attempt that waits for its response.
struct Attempt {
    sent: SentCall,
    permit: RequestPermit,
    began: Instant,
}

/// What the attempts of one call share.
#[derive(Default)]
struct Attempts {
    /// The copies at nodes that fell silent. If such a node recovers, its copy is awaited again.
    suspended: Vec<(Arc<Wire>, SentCall)>,
    observed: Observed,
    losses: Losses,
    /// The nodes with types that do not fit the client.
    misfits: BTreeSet<NodeId>,
}

impl Attempts {
    /// Takes the copy that is under way on this connection.
    fn resume(&mut self, wire: &Arc<Wire>) -> Option<SentCall> {
        self.suspended.retain(|(wire, _)| wire.is_open());
        let place = self.suspended.iter().position(|(other, _)| Arc::ptr_eq(wire, other))?;
        Some(self.suspended.swap_remove(place).1)
    }
}

impl Client {
    /// Retries a call until there is an answer or the deadline has passed.
    ///
    /// Most calls succeed at their first attempt. They never create the large future for retries.
    pub(crate) async fn ask(&self, call: &Call, deadline: Instant) -> CallResult {
        let mut first = self.send_at_once(call, deadline);
        if let Some(attempt) = &mut first {
            attempt.sent.ready_by(deadline).await;
            if let Some(response) = self.take_success(call, attempt) {
                return Ok((response, None));
            }
        }
        self.boxed_repeat(call, deadline, first).await
    }

    /// Begins an attempt, unless the call has to wait for a window, a connection or a permit.
    fn send_at_once(&self, call: &Call, deadline: Instant) -> Option<Attempt> {
        if self.inner.windows.of(call).is_some() || self.inner.is_closed() {
            return None;
        }
        let began = Some(Instant::now()).filter(|now| *now < deadline)?;
        let permit = self.inner.nodes.current_wire()?.try_reserve()?;
        if self.type_conflict(permit.wire(), call).is_some() {
            return None;
        }
        let sent = self.send(permit.wire(), call, self.extended(deadline) - began).ok()?;
        Some(Attempt { sent, permit, began })
    }

    /// The outcome of a command or the answer to a query, if it has arrived.
    fn take_success(&self, call: &Call, attempt: &mut Attempt) -> Option<Response> {
        let is_success =
            |response: &Response| matches!(response, Response::Done(_) | Response::Answer { .. });
        let answer = attempt.sent.take_if(is_success)?;
        self.inner.nodes.set_leader(answer.leader);
        if matches!(call, Call::Operate(_)) {
            self.record_commit(attempt.began.elapsed(), attempt.permit.wire().round_trip());
        }
        Some(answer.response)
    }

    fn record_commit(&self, took: Duration, round_trip: Duration) {
        self.inner.nodes.dialer().delays.record_commit(took.saturating_sub(round_trip));
    }

    fn boxed_repeat<'a>(
        &'a self,
        call: &'a Call,
        deadline: Instant,
        first: Option<Attempt>,
    ) -> Boxed<'a, CallResult> {
        #[cfg(test)]
        BOXED_REPEATS.set(BOXED_REPEATS.get() + 1);
        Box::pin(self.repeat(call, deadline, first))
    }

    /// Invariant: the `first` attempt may have an effect, so no error precedes its result.
    async fn repeat(
        &self,
        call: &Call,
        deadline: Instant,
        mut first: Option<Attempt>,
    ) -> CallResult {
        let limit = || self.limit(call, deadline);
        let mut share = None;
        if let Some(window) = self.inner.windows.of(call) {
            let entered = Box::pin(window.enter(call.payload_size(), limit));
            share =
                Some(entered.await.ok_or(FailedCall { error: ClientError::Busy, doubt: None })?);
        }
        let moment = || CallMoment {
            now: Instant::now(),
            limit: limit(),
            is_closed: self.inner.is_closed(),
        };
        let mut attempts = Attempts::default();
        let mut retries = Retries::new(call, self.ends_when_busy(call));
        let mut next = if first.is_some() { Next::Send } else { retries.on_due(moment()) };
        loop {
            next = match next {
                Next::Send => {
                    let limit = || retries.attempt_limit(limit());
                    let step = match first.take() {
                        Some(first) => self.finish(call, &limit, first, &mut attempts).await,
                        None => self.ask_once(call, deadline, &limit, &mut attempts).await,
                    };
                    if matches!(step, Step::Answered(_)) {
                        self.record_answer(call, share.take(), attempts.observed);
                    } else {
                        attempts.observed.has_two_losses = attempts.losses.review();
                    }
                    retries.on_step(moment(), step, attempts.observed)
                }
                Next::SendAgainAt(due) => {
                    sleep_until(due).await;
                    retries.on_due(moment())
                }
                Next::AskLifetime => {
                    let lifetime = within_moving(limit, Box::pin(self.key_lifetime())).await;
                    retries.on_lifetime(moment(), lifetime.flatten())
                }
                Next::Inquire => {
                    let result = self.inquire(&mut attempts.losses, &limit).await;
                    retries.on_inquiry(moment(), result)
                }
                Next::Return(result) => return result,
            };
        }
    }

    fn record_answer(&self, call: &Call, share: Option<Share<'_>>, observed: Observed) {
        if let Some(share) = share {
            share.answered(observed.took, self.round_trip());
        } else if matches!(call, Call::Operate(_)) {
            self.record_commit(observed.took, observed.round_trip);
        }
    }

    /// Sends a call without an effect, and does not repeat it.
    pub(super) fn try_once<'a>(&'a self, call: &'a Call) -> Boxed<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let deadline = self.deadline();
            let limit = || self.limit(call, deadline);
            match self.ask_once(call, deadline, &limit, &mut Attempts::default()).await {
                Step::Answered(_) => Ok(()),
                Step::Failed(error) | Step::Refused(error) | Step::OutcomeUnknown(error, _) => {
                    Err(error)
                }
                Step::NotSent | Step::NotOpened => Err(ClientError::Busy),
            }
        })
    }

    async fn ask_once(
        &self,
        call: &Call,
        deadline: Instant,
        limit: MovingLimit<'_>,
        attempts: &mut Attempts,
    ) -> Step {
        let entered = Instant::now();
        let wire = match self.inner.nodes.current_wire() {
            Some(wire) => wire,
            // This future is large and rarely needed. Boxing it saves memory in every call.
            None => match Box::pin(self.find_wire(call, deadline, limit)).await {
                Ok(wire) => wire,
                Err(error) => return Step::Failed(error),
            },
        };
        if let Some(conflict) = self.type_conflict(&wire, call) {
            return self.on_misfit(wire.welcome().node, conflict, attempts);
        }
        let patience = attempt_time(call, time_until(limit()), self.round_trip());
        let Some(permit) = wire.reserve(patience).await else {
            return Step::Refused(ClientError::Busy);
        };
        let wire = permit.wire();
        // A node that has vanished already must not count as a second death.
        if !attempts.losses.is_empty()
            && wire.opened() <= entered
            && !Box::pin(self.answers_ping(wire, limit())).await
        {
            return Step::NotSent;
        }
        let began = Instant::now();
        let left = limit().saturating_duration_since(began);
        match attempts.resume(wire).map_or_else(|| self.send(wire, call, left), Ok) {
            Ok(sent) => {
                attempts.losses.ask_for_receipt(call, wire);
                self.finish(call, limit, Attempt { sent, permit, began }, attempts).await
            }
            Err(error) => without_response(wire.welcome().node, call, error),
        }
    }

    fn type_conflict(&self, wire: &Wire, call: &Call) -> Option<String> {
        wire.types.conflict(self.types?, call)
    }

    /// During an upgrade, another node may fit. So the call ends early only if it has tried all.
    fn on_misfit(&self, node: NodeId, conflict: String, attempts: &mut Attempts) -> Step {
        let error = ClientError::OtherTypes(conflict);
        attempts.misfits.insert(node);
        if self.inner.nodes.callable().iter().all(|node| attempts.misfits.contains(node)) {
            return Step::Failed(error);
        }
        self.inner.nodes.avoid(node);
        Step::Refused(error)
    }

    async fn answers_ping(&self, wire: &Wire, deadline: Instant) -> bool {
        let Ok(mut ping) = self.send(wire, &Call::Ping, time_until(deadline)) else { return false };
        matches!(timeout_at(deadline, ping.response_unless_silent()).await, Ok(Some(Ok(_))))
    }

    /// Waits for the result of an attempt.
    async fn finish(
        &self,
        call: &Call,
        limit: MovingLimit<'_>,
        attempt: Attempt,
        attempts: &mut Attempts,
    ) -> Step {
        let Attempt { mut sent, permit, began } = attempt;
        let wire = permit.wire();
        let node = wire.welcome().node;
        attempts.observed.began = Some(began);
        let answer = within_moving(limit, self.response_unless_silent(call, &mut sent)).await;
        attempts.observed.took = began.elapsed();
        attempts.observed.round_trip = wire.round_trip();
        match answer {
            Some(Some(Ok(ClientResponse {
                response: Response::Unknown { why },
                leader: Some(lost),
                ..
            }))) if matches!(call, Call::Query { .. }) => {
                attempts.losses.add_relayed(lost, wire, began);
                self.inner.nodes.avoid(lost);
                Step::Refused(ClientError::Unavailable(why))
            }
            Some(Some(Ok(answer))) => self.on_response(node, answer),
            Some(Some(Err(error))) => {
                attempts.losses.add_direct(call, wire, began);
                without_response(node, call, error)
            }
            Some(None) => {
                attempts.losses.add_direct(call, wire, began);
                attempts.suspended.push((wire.clone(), sent));
                no_answer(node, "the node sends no packets".to_owned())
            }
            None => {
                self.inner.nodes.avoid(node);
                no_answer(node, no_answer_in_time(node))
            }
        }
    }

    /// When a call ends.
    fn limit(&self, call: &Call, deadline: Instant) -> Instant {
        self.extended(self.postponed(self.inner.windows.of(call), deadline))
    }

    /// With an adaptive timeout, the time of a call restarts whenever the oldest call in its
    /// window gets an answer: until then, it has waited for the link.
    pub(super) fn postponed(&self, window: Option<&Window>, deadline: Instant) -> Instant {
        match window {
            Some(window) if self.timeout_round_trips > 0 => {
                deadline.max(window.advanced() + self.timeout)
            }
            _ => deadline,
        }
    }

    async fn find_wire(
        &self,
        call: &Call,
        deadline: Instant,
        limit: MovingLimit<'_>,
    ) -> Result<Arc<Wire>, ClientError> {
        let allowed = attempt_time(call, time_until(deadline), self.round_trip());
        let early_open = opens_session(call).then(|| node_timeout(allowed, Duration::ZERO));
        self.inner.nodes.find_wire(limit, early_open).await
    }

    fn send(&self, wire: &Wire, call: &Call, left: Duration) -> Result<SentCall, NoResponse> {
        if opens_session(call)
            && let Some(sent) = wire.take_early_open()
        {
            return Ok(sent);
        }
        // Sessions make it safe to repeat a command. The changes of an admin have no session.
        let can_move = !call.needs_admin() && self.inner.nodes.has_others();
        if can_move && wire.is_silent() {
            return Err(NoResponse::NotSent("the node sends no packets".to_owned()));
        }
        let allowed = attempt_time(call, left, self.round_trip());
        wire.send(call, node_timeout(allowed, wire.round_trip()), can_move)
    }

    /// A full link causes silences too. So a call in a window stays at a silent node for as long as
    /// another copy would take.
    async fn response_unless_silent(
        &self,
        call: &Call,
        sent: &mut SentCall,
    ) -> Option<Result<ClientResponse, NoResponse>> {
        if let Some(response) = sent.response_unless_silent().await {
            return Some(response);
        }
        let patience = self.inner.windows.of(call).map(Window::answer_time)?;
        Box::pin(timeout(patience, sent.response())).await.ok()
    }

    fn on_response(&self, node: NodeId, answer: ClientResponse) -> Step {
        let nodes = &self.inner.nodes;
        let cannot_serve = matches!(
            answer.response,
            Response::Unknown { .. }
                | Response::Refused(Refused::Unavailable(_) | Refused::NoState { .. })
        );
        if cannot_serve {
            nodes.avoid(node);
        }
        nodes.set_leader(answer.leader.filter(|leader| !cannot_serve || *leader != node));
        match answer.response {
            Response::Refused(Refused::Rejected(rejection)) => {
                Step::Answered(Response::Done(Outcome::Rejected(rejection)))
            }
            Response::Refused(refused) => match refused {
                Refused::Busy | Refused::Unavailable(_) => Step::Refused(refused.into()),
                // The caller sees this error only if there is no time for another attempt.
                Refused::NotLeader { leader } if !nodes.is_pinned() => {
                    Step::Refused(unreachable(leader, no_answer_in_time(leader)))
                }
                Refused::NoState { .. } if !nodes.is_pinned() => Step::Refused(refused.into()),
                _ => Step::Failed(refused.into()),
            },
            Response::Unknown { why } => {
                Step::OutcomeUnknown(ClientError::Unavailable(why), why.to_string())
            }
            Response::Pong => Step::NotOpened,
            response => Step::Answered(response),
        }
    }

    /// Runs a command with its request id.
    pub(super) async fn run(
        &self,
        session: SessionId,
        sequence: u64,
        command: &Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ClientError> {
        let operation = Operation::Run { session, sequence, command: command.clone() };
        let unknown = |why| ClientError::Unknown { session, sequence, why };
        self.operate(operation, deadline, unknown).await
    }

    /// Runs an operation with a command, and returns the reply. `unknown` makes the error for an
    /// unknown outcome.
    pub(super) async fn operate(
        &self,
        operation: Operation,
        deadline: Instant,
        unknown: impl Fn(String) -> ClientError,
    ) -> Result<Bytes, ClientError> {
        let call = Call::Operate(operation);
        check_size(&call)?;
        reply_of(self.ask(&call, deadline).await, unknown)
    }

    pub(super) fn open_until(
        &self,
        deadline: Instant,
    ) -> Boxed<'_, Result<SessionId, ClientError>> {
        Box::pin(async move {
            match self.ask(&Call::Operate(Operation::Open), deadline).await {
                Ok((Response::Done(Outcome::Opened(session)), _)) => Ok(session),
                Ok((Response::Done(outcome), _)) => Err(rejected(outcome)),
                Ok(_) => Err(unexpected()),
                Err(FailedCall { error, .. }) => Err(error),
            }
        })
    }

    /// The nodes that this client may call.
    pub(crate) fn callable_nodes(&self) -> Vec<NodeId> {
        self.inner.nodes.callable()
    }

    /// The leader that an answer has named last. It may have been replaced since.
    pub(crate) fn last_leader(&self) -> Option<NodeId> {
        self.inner.nodes.leader()
    }

    /// Sends a call to all nodes at once. Each has 2 s to answer, a distant one longer.
    pub(super) async fn ask_all_nodes<T>(
        &self,
        call: &Call,
        decode: impl Fn(Response) -> Result<T, ClientError>,
    ) -> BTreeMap<NodeId, Result<T, ClientError>> {
        let deadline = Instant::now() + self.timeout.min(ALL_NODES_TIMEOUT);
        let mut calls = JoinSet::new();
        for node in self.inner.nodes.addresses().into_keys() {
            let client = self.clone();
            let call = call.clone();
            calls.spawn(async move { (node, client.ask_node(node, call, deadline).await) });
        }
        let responses = calls.join_all().await.into_iter();
        responses.map(|(node, response)| (node, response.and_then(&decode))).collect()
    }

    /// Sends a call to one node, without retries.
    pub(crate) fn ask_node(
        &self,
        node: NodeId,
        call: Call,
        deadline: Instant,
    ) -> Boxed<'_, Result<Response, ClientError>> {
        Box::pin(self.dial_and_ask(node, call, deadline))
    }

    async fn dial_and_ask(
        &self,
        node: NodeId,
        call: Call,
        deadline: Instant,
    ) -> Result<Response, ClientError> {
        let wire = self.dial(node, deadline).await?;
        ask_over(&wire, call, self.answer_deadline(&wire, deadline)).await
    }

    /// The deadline for the first answer on a new connection: `deadline`, or later if the node is
    /// distant and the timeout of the client allows it.
    pub(crate) fn answer_deadline(&self, wire: &Wire, deadline: Instant) -> Instant {
        let needed = wire.opened() + 4 * wire.round_trip();
        deadline.max(needed.min(wire.dialed() + self.timeout()))
    }

    /// Asks a node for a chunk of a snapshot. The next chunk uses the same connection, because a
    /// new one needs many round trips to reach the rate of the link.
    pub(crate) async fn ask_chunk(
        &self,
        node: NodeId,
        end: Option<Slot>,
        offset: u64,
    ) -> Result<Response, ClientError> {
        let deadline = self.deadline();
        let continues = |wire: &Wire| offset > 0 && wire.welcome().node == node && wire.is_open();
        let kept = self.inner.download.lock().take().filter(continues);
        let wire = match kept {
            Some(wire) => wire,
            None => self.dial(node, deadline).await?,
        };
        let call = Call::SnapshotChunk { end, offset };
        let response = ask_over(&wire, call, self.extended(deadline)).await?;
        if let Response::SnapshotChunk { snapshot, bytes } = &response
            && offset.saturating_add(bytes.len() as u64) < snapshot.bytes
        {
            *self.inner.download.lock() = Some(wire);
        }
        Ok(response)
    }

    /// A connection to one node. Its hello may end after `deadline`, within the timeout of the
    /// client.
    pub(crate) async fn dial(&self, node: NodeId, deadline: Instant) -> Result<Wire, ClientError> {
        let nodes = &self.inner.nodes;
        let limit = deadline.max(self.extended(self.deadline()));
        let dialed = timeout_at(limit, nodes.dial(node, Some(deadline), None)).await;
        dialed.unwrap_or_else(|_| Err(nodes.silence_of(node))).map_err(|error| match error {
            DialError::Certificate(reason) => ClientError::Certificate(reason),
            DialError::Unknown(_) | DialError::OldNode(_) => {
                ClientError::Configuration(error.to_string())
            }
            DialError::OtherService { runs, wanted } => ClientError::OtherService { runs, wanted },
            error => unreachable(node, error.to_string()),
        })
    }
}

/// Refuses a command that no node would accept.
pub(super) fn check_size(call: &Call) -> Result<(), ClientError> {
    let size = call.payload_size() as u64;
    let limit = COMMAND_MAX as u64;
    if size > limit { Err(ClientError::TooLarge { size, limit }) } else { Ok(()) }
}

/// The reply to a command. `unknown` makes the error for an unknown outcome.
pub(super) fn reply_of(
    result: CallResult,
    unknown: impl Fn(String) -> ClientError,
) -> Result<Bytes, ClientError> {
    match result {
        Ok((Response::Done(Outcome::Replied(reply)), _)) => {
            match (marks::refusal_in(&reply), marks::failure_in(&reply)) {
                (Some(_), _) if marks::is_dropped(&reply) => Err(ClientError::Dropped),
                (Some(reason), _) => Err(ClientError::RefusedByService(reason.to_owned())),
                (None, Some(_)) if marks::is_denial(&reply) => Err(ClientError::Denied),
                (None, Some(reason)) => Err(ClientError::ReplyLost(reason.to_owned())),
                (None, None) => Ok(reply),
            }
        }
        // The command may have run, and the session may have expired before the answer arrived.
        Ok((Response::Done(Outcome::Rejected(why)), Some(_))) if why.may_have_run() => {
            Err(unknown(why.to_string()))
        }
        Ok((Response::Done(outcome), _)) => Err(rejected(outcome)),
        Ok(_) => Err(unexpected()),
        Err(FailedCall { doubt: Some(why), .. }) => Err(unknown(why)),
        Err(FailedCall { error, doubt: None }) => Err(error),
    }
}

/// Sends a call over this connection, without retries.
pub(crate) async fn ask_over(
    wire: &Wire,
    call: Call,
    deadline: Instant,
) -> Result<Response, ClientError> {
    let node = wire.welcome().node;
    let timeout = node_timeout(time_until(deadline), wire.round_trip());
    match timeout_at(deadline, wire.call(call, timeout)).await {
        Ok(Ok(answer)) => match answer.response {
            Response::Refused(refused) => Err(refused.into()),
            response => Ok(response),
        },
        Ok(Err(error)) => Err(unreachable(node, error.to_string())),
        Err(_) => Err(unreachable(node, "no answer in time".to_owned())),
    }
}

fn opens_session(call: &Call) -> bool {
    matches!(call, Call::Operate(Operation::Open))
}

fn without_response(node: NodeId, call: &Call, error: NoResponse) -> Step {
    match error {
        NoResponse::NotSent(_) => Step::NotSent,
        NoResponse::TooLarge => {
            let size = call.payload_size() as u64;
            let limit = COMMAND_MAX as u64;
            Step::Failed(ClientError::TooLarge { size, limit })
        }
        NoResponse::Lost(reason) => no_answer(node, reason),
    }
}

pub(crate) fn no_answer_in_time(node: NodeId) -> String {
    format!("no answer from node {} in time; if it is far or busy, allow more time", node.0)
}

fn no_answer(node: NodeId, reason: String) -> Step {
    Step::OutcomeUnknown(unreachable(node, reason.clone()), reason)
}

pub(crate) fn unreachable(node: NodeId, reason: String) -> ClientError {
    ClientError::Unreachable { total: 1, reasons: [(node, reason)].into() }
}

/// How long one node has for a call: half of the time that is `left`, so that another node can be
/// tried. A large call gets more, and a watch waits at its node on purpose. A change of the
/// membership or a transfer lasts as long as several commands, so it has no upper limit.
pub(super) fn attempt_time(call: &Call, left: Duration, round_trip: Duration) -> Duration {
    let share = match call {
        Call::Watch { .. } => return left,
        Call::Reconfigure { .. } | Call::Transfer { .. } if left / 2 > ATTEMPT_MAX => {
            return left / 2;
        }
        Call::Reconfigure { .. } => (left / 2).max(GUARD_TIME + 8 * round_trip),
        _ if is_large(call) => left - left / 8,
        _ => left / 2,
    };
    left.min(share.max(6 * round_trip).clamp(ATTEMPT_MIN, ATTEMPT_MAX))
}

/// The timeout that is sent to a node, so that its answer arrives within `allowed`.
fn node_timeout(allowed: Duration, round_trip: Duration) -> Duration {
    allowed - ANSWER_MARGIN.max(2 * round_trip).min(allowed / 4)
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

#[cfg(test)]
thread_local! {
    /// The number of calls on this thread that have needed the future for retries.
    pub(super) static BOXED_REPEATS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}
