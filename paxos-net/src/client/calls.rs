//! Sends a call, and retries it after losses, refusals and leader changes.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::encoding::marks;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{NodeId, Operation, Outcome, SessionId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::error::{ClientError, NoResponse};
use super::wire::Wire;
use super::{Client, rejected, unexpected};
use crate::transport::dial::DialError;
use crate::wire::extension::{ExtendedCall, ExtendedResponse};
use crate::wire::protocol::{Call, Refused, Response, Unavailable};

/// Time limit for a call to all nodes.
pub(super) const ALL_NODES_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before the first retry. It doubles with each further retry.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);
/// The minimum delay after a node was busy, for each byte of the call. Without it, clients would
/// send the same large calls again and again.
const BUSY_DELAY_PER_BYTE: Duration = Duration::from_micros(1);
/// The maximum delay between two retries, except for large calls to a busy node.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(200);
/// The node gets a deadline that is this much earlier than that of the client, so that its error
/// arrives in time.
const ANSWER_MARGIN: Duration = Duration::from_millis(250);
/// Minimum time for one node before another one is tried, if the deadline allows it.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// The longest time that one node has for an attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(30);
/// No retry begins with less time left than this.
const RETRY_TIME_MIN: Duration = Duration::from_millis(250);

/// A boxed future is compiled in this crate, any other one in every program that awaits it. That
/// would take 10 s for each program.
pub(super) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A call that failed.
pub(super) struct FailedCall {
    /// The error.
    pub(super) error: ClientError,
    /// Why it may have had an effect nevertheless, if so.
    pub(super) doubt: Option<String>,
}

/// The result of one attempt.
enum Step {
    /// The call is complete.
    Answered(Response),
    /// It had no effect, and a retry cannot succeed.
    Failed(ClientError),
    /// It had no effect, and a retry may succeed.
    Refused(ClientError),
    /// It may have had an effect, for the given reason.
    OutcomeUnknown(ClientError, String),
    /// It was not sent.
    NotSent,
}

impl Client {
    /// Retries a call until there is an answer or the deadline has passed. The second value says
    /// why an earlier attempt may have had an effect.
    pub(super) fn ask<'a>(
        &'a self,
        call: &'a Call,
        deadline: Instant,
    ) -> Boxed<'a, Result<(Response, Option<String>), FailedCall>> {
        Box::pin(self.repeat(call, deadline))
    }

    async fn repeat(
        &self,
        call: &Call,
        deadline: Instant,
    ) -> Result<(Response, Option<String>), FailedCall> {
        let mut error = ClientError::Unavailable(Unavailable::default());
        let mut doubt = None;
        let mut pause = RETRY_DELAY_MIN;
        while Instant::now() < deadline {
            if self.inner.closed.load(Ordering::Relaxed) {
                return Err(FailedCall { error: ClientError::Closed, doubt });
            }
            match self.ask_once(call, deadline).await {
                Step::Answered(response) => return Ok((response, doubt)),
                Step::Failed(error) => return Err(FailedCall { error, doubt }),
                Step::Refused(why) => {
                    if matches!(why, ClientError::Busy) {
                        pause = pause.max(BUSY_DELAY_PER_BYTE * call.payload_size() as u32);
                    }
                    error = why;
                }
                Step::OutcomeUnknown(why, reason) => {
                    // An error that describes the quorum is more useful than a timeout of another
                    // node.
                    if !matches!(&error, ClientError::Unavailable(why) if why.total > 0) {
                        error = why;
                    }
                    doubt = Some(reason);
                }
                Step::NotSent => {}
            }
            // There is no time for another answer, and a further attempt could only make the
            // outcome more uncertain.
            if deadline.saturating_duration_since(Instant::now()) < RETRY_TIME_MIN {
                break;
            }
            sleep_until(deadline.min(Instant::now() + pause)).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
        Err(FailedCall { error, doubt })
    }

    async fn ask_once(&self, call: &Call, deadline: Instant) -> Step {
        let nodes = &self.inner.nodes;
        let wire = match nodes.wire(deadline).await {
            Ok(wire) => wire,
            Err(error) => return Step::Failed(error),
        };
        let node = wire.welcome().node;
        let (reserve_by, _) = call_deadlines(call, Instant::now(), deadline);
        let Ok(_permits) = timeout_at(reserve_by, wire.reserve(call)).await else {
            return Step::Refused(ClientError::Busy);
        };
        let now = Instant::now();
        let (start_by, answer_by) = call_deadlines(call, now, deadline);
        let timeout_ms = node_timeout_ms(now, start_by);
        // Sessions make it safe to repeat a command. The changes of an admin have no session.
        let can_move = !call.needs_admin() && nodes.has_others();
        let answer = wire.call(call.clone(), timeout_ms, can_move);
        let answer = match timeout_at(answer_by, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(NoResponse::NotSent(_))) => return Step::NotSent,
            Ok(Err(NoResponse::TooLarge)) => {
                let (size, limit) = (call.payload_size() as u64, COMMAND_MAX as u64);
                return Step::Failed(ClientError::TooLarge { size, limit });
            }
            Ok(Err(NoResponse::Lost(reason))) => return no_answer(node, reason),
            Err(_) => {
                nodes.avoid(node);
                return no_answer(node, format!("no answer from node {} in time", node.0));
            }
        };
        nodes.set_leader(answer.leader);
        match answer.response {
            Response::Refused(Refused::Rejected(rejection)) => {
                Step::Answered(Response::Done(Outcome::Rejected(rejection)))
            }
            Response::Refused(Refused::Busy) => Step::Refused(ClientError::Busy),
            Response::Refused(Refused::Unavailable(why)) => {
                nodes.avoid(node);
                Step::Refused(ClientError::Unavailable(why))
            }
            Response::Refused(refused @ Refused::NotLeader { .. }) if !nodes.is_pinned() => {
                // The next attempt connects to the leader, however long that takes.
                nodes.leave(node);
                Step::Refused(refused.into())
            }
            Response::Refused(refused @ Refused::NoState { .. }) if !nodes.is_pinned() => {
                nodes.avoid(node);
                Step::Refused(refused.into())
            }
            Response::Refused(refused) => Step::Failed(refused.into()),
            Response::Unknown { why } => {
                nodes.avoid(node);
                Step::OutcomeUnknown(ClientError::Unavailable(why), why.to_string())
            }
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
        if call.payload_size() > COMMAND_MAX {
            let (size, limit) = (call.payload_size() as u64, COMMAND_MAX as u64);
            return Err(ClientError::TooLarge { size, limit });
        }
        match self.ask(&call, deadline).await {
            Ok((Response::Done(Outcome::Replied(reply)), _)) => match marks::failure_in(&reply) {
                Some(reason) => Err(ClientError::ReplyLost(reason.to_owned())),
                None => Ok(reply),
            },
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

    pub(super) async fn open_until(&self, deadline: Instant) -> Result<SessionId, ClientError> {
        match self.ask(&Call::Operate(Operation::Open), deadline).await {
            Ok((Response::Done(Outcome::Opened(session)), _)) => Ok(session),
            Ok((Response::Done(outcome), _)) => Err(rejected(outcome)),
            Ok(_) => Err(unexpected()),
            Err(FailedCall { error, .. }) => Err(error),
        }
    }

    /// Sends a call to all nodes at once. Each has at most 2 s to answer.
    pub(super) async fn ask_all_nodes<T>(
        &self,
        call: &Call,
        decode: impl Fn(Response) -> Result<T, ClientError>,
    ) -> BTreeMap<NodeId, Result<T, ClientError>> {
        let deadline = Instant::now() + self.inner.timeout.min(ALL_NODES_TIMEOUT);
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
    pub(super) fn ask_node(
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
        ask_over(&wire, call, deadline).await
    }

    /// A connection to one node.
    pub(super) async fn dial(&self, node: NodeId, deadline: Instant) -> Result<Wire, ClientError> {
        self.inner.nodes.dial(node, deadline).await.map_err(|error| match error {
            DialError::Certificate(reason) => ClientError::Certificate(reason),
            DialError::Unknown(_) | DialError::OldNode(_) => {
                ClientError::Configuration(error.to_string())
            }
            DialError::OtherService { runs, wanted } => ClientError::OtherService { runs, wanted },
            error => unreachable(node, error.to_string()),
        })
    }
}

/// Sends a call over this connection, without retries.
pub(super) async fn ask_over(
    wire: &Wire,
    call: Call,
    deadline: Instant,
) -> Result<Response, ClientError> {
    let node = wire.welcome().node;
    let timeout_ms = node_timeout_ms(Instant::now(), deadline);
    match timeout_at(deadline, wire.call(call, timeout_ms, false)).await {
        Ok(Ok(answer)) => match answer.response {
            Response::Refused(refused) => Err(refused.into()),
            response => Ok(response),
        },
        Ok(Err(error)) => Err(unreachable(node, error.to_string())),
        Err(_) => Err(unreachable(node, "no answer in time".to_owned())),
    }
}

/// Sends an extended call over this connection, without retries.
pub(super) async fn ask_extended_over(
    wire: &Wire,
    call: ExtendedCall,
    deadline: Instant,
) -> Result<ExtendedResponse, ClientError> {
    let node = wire.welcome().node;
    match timeout_at(deadline, wire.call_extended(call)).await {
        Ok(answer) => answer.map_err(|error| unreachable(node, error.to_string())),
        Err(_) => Err(unreachable(node, "no answer in time".to_owned())),
    }
}

fn no_answer(node: NodeId, reason: String) -> Step {
    Step::OutcomeUnknown(unreachable(node, reason.clone()), reason)
}

fn unreachable(node: NodeId, reason: String) -> ClientError {
    ClientError::Unreachable { total: 1, reasons: [(node, reason)].into() }
}

/// The deadline for one node: half of the remaining time, but at most [`ATTEMPT_MAX`], so that
/// another node can be tried.
fn attempt_deadline(now: Instant, deadline: Instant) -> Instant {
    let left = deadline.saturating_duration_since(now);
    deadline.min(now + (left / 2).clamp(ATTEMPT_MIN, ATTEMPT_MAX))
}

/// Returns two deadlines: by when the node must start to process a call, and by when it must
/// answer.
///
/// A watch waits on its node on purpose. A node reports in time if it cannot start a query. If it
/// reports nothing, the query is running, and would take as long on another node. All other calls
/// are retried on another node if the answer is late.
pub(super) fn call_deadlines(call: &Call, now: Instant, deadline: Instant) -> (Instant, Instant) {
    let attempt = attempt_deadline(now, deadline);
    match call {
        Call::Watch { .. } => (deadline, deadline),
        Call::Query { .. } => (attempt, deadline),
        _ => (attempt, attempt),
    }
}

/// The timeout that is sent to the node, in milliseconds.
fn node_timeout_ms(now: Instant, deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(now);
    (left - ANSWER_MARGIN.min(left / 4)).as_millis() as u64
}

/// The sessions of a client. Each session has at most one command outstanding, so the number of
/// sessions limits the number of commands in flight.
pub(crate) struct SessionPool {
    idle: Mutex<Vec<Session>>,
    permits: Arc<Semaphore>,
}

/// A session and the sequence number of its next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) next: u64,
}

/// Permission to have one command in flight.
pub(crate) struct SessionPermit {
    sessions: Arc<SessionPool>,
    _permit: OwnedSemaphorePermit,
}

impl SessionPool {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(max.clamp(1, Semaphore::MAX_PERMITS)));
        Arc::new(SessionPool { idle: Mutex::default(), permits })
    }

    /// Waits for a permit. Returns `None` if there is none before the deadline.
    pub(crate) async fn reserve(self: &Arc<Self>, deadline: Instant) -> Option<SessionPermit> {
        let permit = timeout_at(deadline, self.permits.clone().acquire_owned()).await.ok()?.ok()?;
        Some(SessionPermit { sessions: self.clone(), _permit: permit })
    }

    /// Takes all idle sessions out of the pool, to close them.
    pub(crate) fn drain(&self) -> Vec<Session> {
        std::mem::take(&mut *self.idle.lock())
    }
}

impl SessionPermit {
    /// Takes an idle session out of the pool. If the future of a command is dropped, its session
    /// does not return, because the next sequence number is unknown.
    pub(crate) fn take(&self) -> Option<Session> {
        self.sessions.idle.lock().pop()
    }

    /// Returns a session to the pool after its last command has a known outcome.
    pub(crate) fn put_back(&self, session: Session) {
        self.sessions.idle.lock().push(session);
    }
}
