//! One attempt of a request with an idempotency key: its commands, and the check of its answer.
//!
//! Each attempt runs the route again. The log compares the commands of two attempts, but a route
//! may also end without the command that another attempt has run. So before an answer leaves, the
//! node asks whether the key of the next command is used. That read is linearizable and follows all
//! reads of the route, so it finds every effect that the route may have seen.
//!
//! Invariant: an answer stands only if its route has received the reply to each command that had
//! an effect under the key by then. An attempt that is still under way may have one later.
//!
//! That check stores nothing. A stored refusal would also stop attempts under way, but would cost a
//! slot and a key, and fail when the table is full.

use std::cell::Cell;
use std::rc::Rc;

use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::{HttpMessage, HttpRequest};
use paxos_core::internal::{CommandBasis, KeyUse};
use paxos_core::{IdempotencyKey, ReadLevel, Rejection, StateMachine};
use paxos_net::internal::{SharedBasis, execute_keyed};
use paxos_net::{Client, ClientError};
use tokio::sync::Mutex;

use super::HttpError;
use super::headers::{IDEMPOTENCY_KEY, is_repeatable};
use super::request_keys::RequestKeys;
use super::state::ServerState;

/// What a request has done under its key. All its callers share this: otherwise, the command of a
/// handler would get the reply to that of an extractor.
pub(super) struct KeyedAttempt {
    /// An invalid key fails only the commands.
    keys: Result<RequestKeys, HttpError>,
    /// Has the identity of the sender. Its queries do not count for the [basis](CommandBasis).
    client: Client,
    basis: SharedBasis,
    /// The number of the next command. The lock keeps the commands in order.
    next_command: Mutex<u32>,
    knowledge: Cell<Knowledge>,
}

/// What the route has learned from its commands.
#[derive(Clone, Copy, Default)]
struct Knowledge {
    /// The number of commands whose stored outcome it has received.
    outcomes: u32,
    /// Whether one of them has had an effect.
    has_effect: bool,
    /// Whether a further command was sent, and may yet run.
    is_in_doubt: bool,
    /// While the [basis](CommandBasis) is this one, no other attempt is ahead, and the answer needs
    /// no lookup.
    complete_at: Option<CommandBasis>,
}

/// An effect of another attempt, which the route has not learned of.
struct HiddenEffect {
    /// Whether the route has missed reads that a repeat would replay, and so decide as before.
    is_replayable: bool,
}

/// The check of the answer to a request with a key.
pub(super) struct AnswerCheck {
    /// Stands in if the request ends before a handler asks for its caller. A handler begins an
    /// attempt of its own, because middleware may change the key or the URL.
    unstarted: Rc<KeyedAttempt>,
}

impl KeyedAttempt {
    /// The attempt of a request; `None` if the request has no key.
    pub(super) fn of(request: &HttpRequest, server: &ServerState) -> Option<Rc<Self>> {
        if !request.headers().contains_key(IDEMPOTENCY_KEY) {
            return None;
        }
        let known = request.extensions().get::<Rc<Self>>().cloned();
        let attempt = known.unwrap_or_else(|| Self::new(request, server));
        request.extensions_mut().insert(attempt.clone());
        Some(attempt)
    }

    fn new(request: &HttpRequest, server: &ServerState) -> Rc<Self> {
        let attempt = KeyedAttempt {
            keys: RequestKeys::of(request),
            client: server.sender_of(request).1,
            basis: SharedBasis::default(),
            next_command: Mutex::new(0),
            knowledge: Cell::default(),
        };
        attempt.begin_memo(Some(0));
        Rc::new(attempt)
    }

    /// The inputs from which the route derives its commands.
    pub(super) fn basis(&self) -> &SharedBasis {
        &self.basis
    }

    /// Runs the next command. Also returns whether the reply is that of an earlier attempt.
    pub(super) async fn execute<S: StateMachine>(
        &self,
        command: &S::Command,
    ) -> Result<(S::Reply, bool), HttpError> {
        let keys = self.keys.as_ref().map_err(HttpError::clone)?;
        let mut number = self.next_command.lock().await;
        let basis = self.basis.current();
        let before = Knowledge { complete_at: None, ..self.knowledge.get() };
        // The doubt remains if the route drops this future.
        self.knowledge.set(Knowledge { is_in_doubt: true, ..before });
        let mut result = Err(ClientError::Rejected(Rejection::KeyReused));
        for key in keys.forms(*number, &self.basis) {
            let has_memo = key.size() > IdempotencyKey::BYTES_MAX;
            result = execute_keyed::<S>(&self.client, key, command).await;
            match &result {
                Err(ClientError::Rejected(Rejection::KeyReused)) => {}
                Err(ClientError::TooLarge { .. }) if has_memo => {}
                _ => break,
            }
        }
        let is_new = matches!(result, Ok((_, false)));
        let mut knowledge = before.after(*number, result.as_ref().err());
        // No attempt has passed a new command, and without inputs all attempts decide alike.
        if is_new || (result.is_ok() && basis.is_empty()) {
            knowledge.complete_at = Some(basis);
        }
        self.knowledge.set(knowledge);
        if result.as_ref().err().is_none_or(is_stored_refusal) {
            *number += 1;
            self.begin_memo((!is_new).then_some(*number));
        }
        Ok(result?)
    }

    /// Begins to record the reads for the next command. They get the answers of an earlier attempt,
    /// if that has run the command with the number `replay`.
    fn begin_memo(&self, replay: Option<u32>) {
        let key = |number| self.keys.as_ref().ok()?.memo_key(number);
        self.basis.begin_memo(replay.and_then(key));
    }

    /// The error that must replace an answer with this status, if any.
    async fn correction(&self, status: StatusCode, error: Option<HttpError>) -> Option<HttpError> {
        let keys = self.keys.as_ref().ok()?;
        let knowledge = self.knowledge.get();
        // These make no statement about an effect, and the sender repeats the request after both.
        if matches!(status, StatusCode::GATEWAY_TIMEOUT | StatusCode::UNAUTHORIZED) {
            return None;
        }
        if knowledge.is_in_doubt {
            let why = "the route has ended without the reply to its command";
            return Some(ClientError::KeyedOutcomeUnknown(why.to_owned()).into());
        }
        if let Some(error) = error.filter(HttpError::denies_effect) {
            if knowledge.has_effect {
                return Some(error.after_effect());
            }
            // A lookup would wait for the same quorum, or add to the load.
            if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
                && !error.is_too_new()
            {
                return Some(error.with_unknown_outcome());
            }
        }
        if knowledge.complete_at == Some(self.basis.current()) {
            return None;
        }
        match self.hidden_effect(keys, knowledge.outcomes).await {
            Ok(None) => None,
            Ok(Some(effect)) if !effect.is_replayable && !HttpError::is_temporary(status) => {
                Some(ClientError::Rejected(Rejection::RepeatDiffers).into())
            }
            Ok(Some(_)) => Some(HttpError::new(
                StatusCode::GATEWAY_TIMEOUT,
                "another attempt with this Idempotency-Key has run a command: repeat the request \
                 to get its answer",
            )),
            // This status denies no effect, and one that invites a repeat would hide a suspicion.
            Err(_) if status == StatusCode::INTERNAL_SERVER_ERROR => None,
            Err(error) if knowledge.has_effect => {
                Some(HttpError::unavailable(error.to_string()).after_effect())
            }
            // Status 503 would deny an effect that the route has had without its key.
            Err(error) if status.is_success() => {
                Some(ClientError::KeyedOutcomeUnknown(error.to_string()).into())
            }
            Err(error) => Some(HttpError::unavailable(error.to_string()).with_unknown_outcome()),
        }
    }

    /// Searches the commands from the number `first` on. A route can continue after a refusal.
    async fn hidden_effect(
        &self,
        keys: &RequestKeys,
        first: u32,
    ) -> Result<Option<HiddenEffect>, ClientError> {
        let mut number = first;
        let mut is_replayable = false;
        while let KeyUse::Used { has_effect, has_memo } = self.use_of(keys, number).await? {
            is_replayable |= number == first && has_memo && self.basis.has_missed_memo();
            if has_effect {
                return Ok(Some(HiddenEffect { is_replayable }));
            }
            number += 1;
        }
        Ok(None)
    }

    async fn use_of(&self, keys: &RequestKeys, number: u32) -> Result<KeyUse, ClientError> {
        let [short, whole] = keys.plain_forms(number);
        match self.look_up(&short).await? {
            KeyUse::OtherRequest if whole != short => self.look_up(&whole).await,
            found => Ok(found),
        }
    }

    async fn look_up(&self, key: &IdempotencyKey) -> Result<KeyUse, ClientError> {
        let read = self.client.query(KeyUse::lookup(key), ReadLevel::Linearizable).await?;
        let invalid = || ClientError::Undecodable("the use of an idempotency key".to_owned());
        KeyUse::from_answer(&read.answer).ok_or_else(invalid)
    }
}

impl Knowledge {
    /// Adds the command with this number, and its error if it has failed.
    fn after(self, number: u32, error: Option<&ClientError>) -> Self {
        let stored = Knowledge { outcomes: number + 1, is_in_doubt: false, ..self };
        match error {
            None | Some(ClientError::ReplyLost(_) | ClientError::Undecodable(_)) => {
                Knowledge { has_effect: true, ..stored }
            }
            Some(error) if is_stored_refusal(error) => stored,
            // The command of this attempt has not run, whatever the earlier one has done.
            Some(ClientError::Rejected(Rejection::KeyReused | Rejection::RepeatDiffers)) => self,
            Some(error) if error.certainly_not_applied() => self,
            Some(_) => Knowledge { is_in_doubt: true, ..self },
        }
    }
}

impl AnswerCheck {
    /// `None` if the request has no key, or only reads.
    pub(super) fn of(request: &HttpRequest, server: &ServerState) -> Option<Self> {
        is_repeatable(request)
            .then(|| AnswerCheck { unstarted: KeyedAttempt::new(request, server) })
    }

    /// Replaces an answer that could deny an effect of its request.
    pub(super) async fn apply(
        self,
        answer: actix_web::Result<ServiceResponse>,
    ) -> actix_web::Result<ServiceResponse> {
        match answer {
            Ok(response) => Ok(self.apply_to_response(response).await),
            // Middleware has failed, and has dropped the request together with its attempt.
            Err(error) => {
                let status = error.as_response_error().status_code();
                Err(self.unstarted.correction(status, None).await.map_or(error, Into::into))
            }
        }
    }

    async fn apply_to_response(self, response: ServiceResponse) -> ServiceResponse {
        let started = response.request().extensions_mut().remove::<Rc<KeyedAttempt>>();
        // A route without a caller does not use the key, and must not depend on a quorum.
        if started.is_none() && response.status().is_success() {
            return response;
        }
        let attempt = started.unwrap_or(self.unstarted);
        // A task or a stream still has a caller, so the route has not ended.
        if Rc::strong_count(&attempt) > 1 && response.status().is_success() {
            response.request().extensions_mut().insert(attempt);
            return response;
        }
        let error = response.response().error().and_then(|error| error.as_error::<HttpError>());
        match attempt.correction(response.status(), error.cloned()).await {
            Some(correction) => response.error_response(correction),
            None => response,
        }
    }
}

/// Whether the command has used up its key without an effect. A command with a lost reply has had
/// its effect, so it keeps its key: a handler may send it again.
fn is_stored_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::RefusedByService(_) | ClientError::Denied | ClientError::Dropped)
}
