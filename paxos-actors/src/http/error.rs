//! The errors of the HTTP interface: JSON, with the words of the command line.

use std::fmt::Display;

use actix_web::http::StatusCode;
use actix_web::http::header::RETRY_AFTER;
use actix_web::{HttpResponse, ResponseError};
use paxos_core::Rejection;
use paxos_core::internal::printable;
use paxos_net::ClientError;
use paxos_net::internal::is_timeout;
use serde::Serialize;
use thiserror::Error;

use super::Versioned;
use super::versioned::with_field;

/// A message that quotes input keeps this many bytes at each end.
const KEPT_BYTES: usize = 200;

const TOO_NEW: &str = "too_new";

/// Why a request failed, with the status of the answer.
///
/// The status follows from the exit code that the command line would have. If the outcome of a
/// command is unknown, it is 504. If a repeat differs from the first attempt, it is 422.
/// The server replaces an error that would deny an effect of a request with an idempotency key.
///
/// | exit code | status |
/// |---|---|
/// | 1, a condition or check failed | 409 |
/// | 64, usage error | 400; 413 if the body is too large |
/// | 69, no quorum | 503 |
/// | 70 and 78, internal or configuration error | 500 |
/// | 74, disk full | 507 |
/// | 75, busy or timed out | 429 with `Retry-After` |
/// | 77, not allowed | 403 |
#[derive(Clone, Debug, Eq, Error, Serialize)]
#[error("{message}")]
pub struct HttpError {
    #[serde(skip)]
    status: StatusCode,
    #[serde(rename = "error")]
    message: String,
    /// Distinguishes the error from others with its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
    /// The JSON of the error that a method has returned.
    #[serde(skip)]
    detail: Option<Box<str>>,
    /// See [`HttpError::denies_effect`].
    #[serde(skip)]
    denies_effect: bool,
    /// Whether a call has timed out while it waited for the cluster.
    #[serde(skip)]
    is_timeout: bool,
}

impl HttpError {
    /// An error with this status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        HttpError {
            status,
            message: message.into(),
            code: None,
            detail: None,
            denies_effect: false,
            is_timeout: false,
        }
    }

    /// The request is wrong: 400.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// The service rejected the command, which changed nothing: 409.
    pub fn rejected(error: &impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, error.to_string())
    }

    /// A method has returned an error with this JSON.
    pub(super) fn refused(status: u16, text: &impl Display, detail: &str) -> Self {
        let status = StatusCode::from_u16(status).expect("the macro has checked it");
        let error = Self::new(status, printable(text)).with_code("refused");
        HttpError { detail: Some(detail.into()), ..error }
    }

    pub(super) fn with_code(self, code: &'static str) -> Self {
        HttpError { code: Some(code), ..self }
    }

    /// The body of the answer, if a method has returned this error.
    #[doc(hidden)]
    pub fn json_of_refusal(&self) -> Option<String> {
        let object = Versioned::of(self).to_json().ok()?;
        Some(with_field(object, "detail", self.detail.as_ref()?))
    }

    /// Whether the cluster has answered that it lacks the version of the call.
    pub(super) fn is_too_new(&self) -> bool {
        self.code == Some(TOO_NEW)
    }

    /// Like [`Self::invalid`], for a message that quotes input of any length.
    pub(super) fn quoting(message: String) -> Self {
        Self::invalid(shortened(message))
    }

    pub(super) fn about_header(status: StatusCode, name: &str, why: &str) -> Self {
        Self::new(status, shortened(format!("the header `{name}` {why}")))
    }

    pub(super) fn not_found(message: String) -> Self {
        Self::new(StatusCode::NOT_FOUND, shortened(message))
    }

    pub(super) fn forbidden(message: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, shortened(message))
    }

    pub(super) fn unencodable(what: &str, why: &serde_json::Error) -> Self {
        let message = format!("{what} cannot be encoded as JSON: {why}");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, shortened(message))
    }

    pub(super) fn revoked() -> Self {
        Self::new(StatusCode::FORBIDDEN, "the certificate is no longer valid: use a new one")
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(super) fn not_started() -> Self {
        Self::unavailable("this node has not started yet: try another one")
    }

    pub(super) fn busy(message: &str) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, message)
    }

    pub(super) fn unknown_user() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "the request has no valid credentials of this service")
    }

    pub(super) fn unauthorized() -> Self {
        let message = "use a client certificate of this cluster, or send the header \
                       `Authorization: Bearer TOKEN` with the token of the node; in a browser, \
                       the token is the password, with any user name";
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    /// For a caller on a loopback address that a node without a token does not serve.
    pub(super) fn needs_token(why: &str) -> Self {
        let message = format!(
            "{why}. Without a token, a node serves only direct requests of its own user. For \
             others, run `(umask 077; openssl rand -hex 32 > http-token)` as that user in the \
             folder of the node, and send the header `Authorization: Bearer TOKEN`"
        );
        Self::new(StatusCode::UNAUTHORIZED, message)
    }

    /// Whether the same request may succeed later, after an answer with this status.
    pub(super) fn is_temporary(status: StatusCode) -> bool {
        matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::INSUFFICIENT_STORAGE
        )
    }

    /// Whether the framework says that a call had no effect. The sender would take that for a
    /// statement about its whole request.
    pub(super) fn denies_effect(&self) -> bool {
        self.denies_effect
    }

    pub(super) fn is_timeout(&self) -> bool {
        self.is_timeout
    }

    /// The same error with its cause. Status 429 would ask for a repeat at this node.
    pub(super) fn caused_by(mut self, cause: &impl Display) -> Self {
        if self.status == StatusCode::TOO_MANY_REQUESTS {
            self.status = StatusCode::SERVICE_UNAVAILABLE;
        }
        HttpError { message: format!("{cause}. This request has ended with: {self}"), ..self }
    }

    /// The same error for a request whose earlier attempts the node cannot look up.
    pub(super) fn with_unknown_outcome(self) -> Self {
        let message = format!(
            "{self}; an earlier attempt with this Idempotency-Key may have had an effect, so keep \
             the key for a repeat"
        );
        HttpError {
            code: Some("outcome_unknown"),
            is_timeout: self.is_timeout,
            ..Self::new(self.status, message)
        }
    }

    /// The error for a request that has failed in this way after one of its commands has run.
    pub(super) fn after_effect(self) -> Self {
        let (status, advice) = if Self::is_temporary(self.status) {
            (StatusCode::GATEWAY_TIMEOUT, "repeat it with the same Idempotency-Key")
        } else {
            (StatusCode::UNPROCESSABLE_ENTITY, "look up the result before you use a new key")
        };
        let message = format!(
            "a command of this request has run, and its effect stays: {advice}. A later step has \
             failed: {self}"
        );
        HttpError { code: Some("partly_applied"), ..Self::new(status, message) }
    }
}

/// Two errors are equal if their answers are.
impl PartialEq for HttpError {
    fn eq(&self, other: &Self) -> bool {
        self.status == other.status && self.message == other.message && self.code == other.code
    }
}

/// Both ends of a long message. They name the field, and what was expected.
fn shortened(message: String) -> String {
    if message.len() <= 2 * KEPT_BYTES {
        return message;
    }
    let start = &message[..message.floor_char_boundary(KEPT_BYTES)];
    format!("{start}...{}", &message[message.ceil_char_boundary(message.len() - KEPT_BYTES)..])
}

impl From<ClientError> for HttpError {
    fn from(error: ClientError) -> Self {
        let status = StatusCode::from_u16(error.http_status()).expect("each status is valid");
        let message = match &error {
            // The caller cannot repeat the command in the session, which belongs to the node.
            ClientError::Unknown { why, .. } => format!(
                "outcome unknown ({why}): the command may have run or may yet run; with an \
                 Idempotency-Key header, you could repeat it safely"
            ),
            ClientError::Rejected(Rejection::KeyReused) => {
                "this Idempotency-Key was used for a request with another method, URL or body, and \
                 the effect of that request stays: repeat it byte for byte to get its answer"
                    .to_owned()
            }
            error => error.to_string(),
        };
        let code = match error {
            ClientError::Dropped => Some("dropped"),
            ClientError::Suspected { .. } => Some("suspected"),
            ClientError::Rejected(Rejection::RepeatDiffers) => Some("repeat_differs"),
            ClientError::Rejected(Rejection::KeyReused) => Some("key_reused"),
            ClientError::Rejected(Rejection::TooNew { .. }) => Some(TOO_NEW),
            _ => None,
        };
        // A fault of the node makes no promise, and must stay visible as one.
        let makes_promise = status != StatusCode::INTERNAL_SERVER_ERROR;
        let denies_effect = makes_promise && error.certainly_not_applied();
        let is_timeout = is_timeout(&error);
        HttpError { status, message, code, detail: None, denies_effect, is_timeout }
    }
}

impl ResponseError for HttpError {
    fn status_code(&self) -> StatusCode {
        self.status
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status);
        if self.status == StatusCode::TOO_MANY_REQUESTS {
            response.insert_header((RETRY_AFTER, "1"));
        }
        match self.json_of_refusal() {
            Some(body) => response.content_type("application/json").body(body),
            None => response.json(Versioned::of(self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::SessionId;

    use super::*;

    #[test]
    fn a_busy_cluster_asks_for_a_later_retry() {
        for error in [ClientError::Busy, ClientError::Rejected(Rejection::TooManyKeys)] {
            let response = HttpError::from(error).error_response();
            assert_eq!(response.status(), 429);
            assert!(response.headers().contains_key(RETRY_AFTER));
        }
    }

    #[test]
    fn an_unknown_outcome_says_how_to_repeat_the_request() {
        let unkeyed = ClientError::Unknown { session: SessionId(1), sequence: 1, why: "".into() };
        for error in [unkeyed, ClientError::KeyedOutcomeUnknown(String::new())] {
            let HttpError { status, message, .. } = error.into();
            assert!(status == 504 && message.to_lowercase().contains("idempotency"), "{message}");
        }
    }
}
