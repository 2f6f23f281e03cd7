//! The sender of an HTTP request, for handlers.

use std::future::{Ready, ready};
use std::rc::Rc;
use std::str::FromStr;

use actix_web::dev::{Payload, ServiceResponse};
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{FromRequest, HttpMessage, HttpRequest, web};
use paxos_core::{NodeId, ReadLevel, StateMachine};
use paxos_net::{Client, Read};
use serde::Deserialize;

use super::attempt::KeyedAttempt;
use super::headers::single_value;
use super::login::ANONYMOUS;
use super::{HttpError, ServerState};

/// The header with which a client continues a stream of events.
pub(super) const LAST_EVENT_ID: &str = "Last-Event-ID";

/// The sender of a request. Handlers use the cluster in its name.
///
/// ```
/// use actix_web::web::Json;
/// use paxos_actors::http::{HttpCaller, HttpError, JsonBody};
/// # use paxos_actors::{Context, Encoding, StateMachine};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Default, Serialize, Deserialize)]
/// # struct Sum(u64);
/// # impl StateMachine for Sum {
/// #     const NAME: &'static str = "sum";
/// #     const ENCODING: Encoding = Encoding::SelfDescribing;
/// #     type Command = u64;
/// #     type Reply = u64;
/// #     type Query = ();
/// #     type Answer = u64;
/// #     fn apply(&mut self, _: &mut Context<'_>, by: u64) -> u64 {
/// #         self.0 += by;
/// #         self.0
/// #     }
/// #     fn query(&self, _: ()) -> u64 {
/// #         self.0
/// #     }
/// # }
///
/// async fn add(caller: HttpCaller, by: JsonBody<u64>) -> Result<Json<u64>, HttpError> {
///     Ok(Json(caller.execute::<Sum>(&by.0).await?))
/// }
/// ```
pub struct HttpCaller {
    pub(super) server: web::Data<ServerState>,
    client: Client,
    /// `None` for a caller without a name.
    identity: Option<String>,
    pub(super) request: HttpRequest,
    /// `None` for a request without a key.
    attempt: Option<Rc<KeyedAttempt>>,
}

/// Marks a request that has received a stored reply.
struct Replayed;

/// Adds the header that marks a replayed answer.
pub(super) fn mark_if_replayed(response: &mut ServiceResponse) {
    if response.request().extensions().contains::<Replayed>() {
        let name = HeaderName::from_static("idempotent-replayed");
        response.headers_mut().insert(name, HeaderValue::from_static("true"));
    }
}

/// The query parameter `read`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[doc(hidden)]
pub struct ReadParameter {
    /// The guarantee that the answer must meet. Default: linearizable.
    #[serde(default)]
    pub read: ReadLevel,
}

impl HttpCaller {
    /// Runs a command exactly once. If the request has an `Idempotency-Key` header and is repeated
    /// within the lifetime of keys, also at another node, the command does not run again, and the
    /// reply is the first one.
    ///
    /// A handler can run several commands. After the same replies, it must run them in the same
    /// order. After an error that may be temporary, it must return, or send that command again.
    ///
    /// In a repeat, the queries of this caller and its [client](Self::client) before the command
    /// get their first answers, up to 32 KiB. The command may then differ, as in a timestamp.
    /// If a repeat ends without a command that has had an effect, an error replaces its answer.
    ///
    /// # Errors
    /// Status 422 if a repeat has read other answers and sends another command, which does not run.
    /// For all others, see [`paxos_net::ClientError`].
    pub async fn execute<S: StateMachine>(
        &self,
        command: &S::Command,
    ) -> Result<S::Reply, HttpError> {
        let Some(attempt) = &self.attempt else {
            return Ok(self.client.execute_as::<S>(command).await?);
        };
        let (reply, is_replayed) = attempt.execute::<S>(command).await?;
        if is_replayed {
            self.request.extensions_mut().insert(Replayed);
        }
        Ok(reply)
    }

    /// Declares that a value from elsewhere selects the command: a repeat with another value and
    /// another command gets status 422 from [`HttpCaller::execute`].
    pub fn depends_on(&self, value: impl AsRef<[u8]>) {
        if let Some(attempt) = &self.attempt {
            attempt.basis().add(value.as_ref());
        }
    }

    /// Whether [`HttpCaller::execute`] has returned the stored reply of an earlier attempt. Such a
    /// reply can be as old as its key. The answer then has the header `Idempotent-Replayed: true`.
    pub fn is_replayed(&self) -> bool {
        self.request.extensions().contains::<Replayed>()
    }

    /// Runs a query.
    ///
    /// # Errors
    /// See [`paxos_net::ClientError`].
    pub async fn query<S: StateMachine>(
        &self,
        query: &S::Query,
        level: ReadLevel,
    ) -> Result<Read<S::Answer>, HttpError> {
        Ok(self.client.query_as::<S>(query, level).await?)
    }

    /// The [identity](paxos_core::AccessContext::identity) of the caller, such as `user/ada`.
    pub fn identity(&self) -> &str {
        self.identity.as_deref().unwrap_or(ANONYMOUS)
    }

    /// A client with the identity of the caller. It does not use the `Idempotency-Key` header.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The node that received the request.
    pub fn node(&self) -> NodeId {
        self.server.node
    }

    /// The id of the last event that the caller received, if it continues a stream.
    ///
    /// # Errors
    /// If it does not have the expected form.
    pub fn last_event_id<T: FromStr>(&self) -> Result<Option<T>, HttpError> {
        let Some(id) = self.header(LAST_EVENT_ID)? else { return Ok(None) };
        let invalid = |_| HttpError::invalid(format!("{id:?} is not the id of an event"));
        id.parse().map(Some).map_err(invalid)
    }

    pub(super) fn header(&self, name: &str) -> Result<Option<&str>, HttpError> {
        single_value(&self.request, name)
    }

    pub(super) fn server(&self) -> &web::Data<ServerState> {
        &self.server
    }
}

impl FromRequest for HttpCaller {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let server = request.app_data::<web::Data<ServerState>>().cloned();
        let server = server.expect("the server of a node has this data");
        let (identity, mut client) = server.sender_of(request);
        let attempt = KeyedAttempt::of(request, &server);
        if let Some(attempt) = &attempt {
            client = attempt.basis().observe(client);
        }
        ready(Ok(HttpCaller { server, client, identity, request: request.clone(), attempt }))
    }
}
