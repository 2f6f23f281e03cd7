//! The sender of an HTTP request, with the types of the service.

use std::future::{Ready, ready};
use std::ops::Deref;

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpRequest, HttpResponse};
use paxos_core::internal::{ActorRequest, ActorResponse};
use paxos_core::{ActorMessage, ReadLevel, StateMachine, TopicFilter};
use paxos_net::internal::output_of;
use paxos_net::{Client, ClientError, ClientOf, Read};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{HttpCaller, HttpError};

/// The sender of a request to the service `S`. Handlers use the cluster in its name. It also has
/// the methods of [`HttpCaller`] that need no types.
///
/// # Routes that read first
///
/// A repeat of a request with an `Idempotency-Key` runs its route again. The cluster numbers the
/// commands of the request, and stores each reply with the answers to the queries before it. The
/// repeat gets these answers, and so decides as before. Looking for them costs a linearizable read
/// before the first query, and again after each replayed or refused command. So **with a key, even
/// a stale query of a route fails without a quorum**. A query reads the present state instead if:
///
/// - the method is `GET`, `HEAD`, `OPTIONS` or `TRACE`, or the path is `/v1/query` or below it;
/// - the route sends it through `with_identity`;
/// - the earlier attempt has not sent it, or has run no command after it;
/// - its first answer did not fit: the reads before one command have 32 KiB together, and each
///   counts 48 bytes more than its answer;
/// - the command and its reads together exceeded 1 MiB, or the table of keys lacked room for the
///   second entry that these reads take.
///
/// The cluster still stores a hash of the first answers. If a repeat has read other answers and
/// also sends another command, that command does not run, and gets status 422. If only one of the
/// two differs, it gets the first reply.
///
/// - If a value from elsewhere selects the command, pass it to [`HttpCaller::depends_on`] first.
/// - A replayed answer can be as old as the key. So it must not check a right, or guard an action
///   without a key, such as a mail or a command of [`client`](Self::client).
/// - After 429, 503 or 504, return the error or send the same command again. Another command would
///   get its number, and perhaps its reply.
///
/// # Answers after an effect
///
/// Once an attempt has had an effect, no answer under its key says that the request had none. For
/// example, a route runs a payment, and its next command finds the cluster busy. Status 429 would
/// tell the sender that nothing has happened, so the server sends 504 with `partly_applied`. It
/// replaces these answers:
///
/// - A route that ends without a command that another attempt has run gets 422 with
///   `repeat_differs`. If a further repeat could still get the first answer, it gets 504.
/// - A route that ends while the outcome of its own command is unknown gets 504.
/// - A call that fails after a command of the request has run gets `partly_applied`: with 504
///   instead of 429, 503 or 507, and with 422 if it was denied, refused, dropped or invalid.
/// - If the node cannot check for other attempts, or refuses the request before its route, the
///   error has the code `outcome_unknown`. If the route has succeeded, it is 504.
///
/// The check costs one linearizable read after the route, unless the route ends with a new command,
/// or has a reply and has read nothing. The server does not check these answers, so run no commands
/// for them:
///
/// - those to methods and paths that only read;
/// - an answer of a route with status 401 or 504;
/// - a success of a route that has taken no caller;
/// - a success while a task or a stream of the route still has its caller.
///
/// An answer that a route builds itself after a reply stays unchanged, and must say that the
/// command has run. An answer without a command does not use up the key: a later attempt, or one
/// that is still under way, can have its effect afterwards.
pub struct HttpCallerOf<S: StateMachine> {
    caller: HttpCaller,
    client: ClientOf<S>,
}

impl<S: StateMachine> HttpCallerOf<S> {
    /// Calls a method of the actor, and returns its result. A command runs exactly once, under the
    /// `Idempotency-Key` of the request if it has one. A query is linearizable.
    ///
    /// # Errors
    /// See [`HttpCaller::execute`].
    pub async fn send<M: ActorMessage<S>>(&self, message: M) -> Result<M::Output, HttpError> {
        let response = match message.into_request() {
            ActorRequest::Command(command) => ActorResponse::Command(self.execute(&command).await?),
            ActorRequest::Query(query) => ActorResponse::Query(self.query(&query).await?),
        };
        Ok(output_of::<S, M>(response)?)
    }

    /// Like [`send`](Self::send), for a query with this guarantee. The result also says which state
    /// has answered.
    ///
    /// # Errors
    /// See [`paxos_net::ClientError`].
    pub async fn fetch<M>(&self, query: M, level: ReadLevel) -> Result<Read<M::Output>, HttpError>
    where
        M: ActorMessage<S> + Into<S::Query>,
    {
        Ok(self.client.fetch(query, level).await?)
    }

    /// Runs a command exactly once, under the `Idempotency-Key` of the request if it has one.
    ///
    /// # Errors
    /// See [`HttpCaller::execute`].
    pub async fn execute(&self, command: &S::Command) -> Result<S::Reply, HttpError> {
        self.caller.execute::<S>(command).await
    }

    /// Runs a linearizable query, and returns the answer.
    ///
    /// # Errors
    /// See [`paxos_net::ClientError`].
    pub async fn query(&self, query: &S::Query) -> Result<S::Answer, HttpError> {
        Ok(self.read(query, ReadLevel::Linearizable).await?.answer)
    }

    /// Runs a query with this guarantee. The result also says which state has answered.
    ///
    /// # Errors
    /// See [`paxos_net::ClientError`].
    pub async fn read(
        &self,
        query: &S::Query,
        level: ReadLevel,
    ) -> Result<Read<S::Answer>, HttpError> {
        self.caller.query::<S>(query, level).await
    }

    /// Streams a value of the state: as `current` reads it, and after every event on `topic`, as
    /// `changed` derives it from the event. [`HttpCaller::follow`] describes how a client resumes.
    ///
    /// # Errors
    /// See [`HttpCaller::follow`].
    pub fn follow<V: Serialize + 'static, E: DeserializeOwned>(
        &self,
        topic: TopicFilter,
        current: impl AsyncFn(&ClientOf<S>) -> Result<Read<V>, ClientError> + 'static,
        changed: impl Fn(E) -> V + 'static,
    ) -> Result<HttpResponse, HttpError> {
        let client = self.client.clone();
        self.caller.follow(topic, async move |_: &Client| current(&client).await, changed)
    }

    /// A client with the identity of the caller. It does not use the `Idempotency-Key` header.
    pub fn client(&self) -> &ClientOf<S> {
        &self.client
    }
}

impl<S: StateMachine> Deref for HttpCallerOf<S> {
    type Target = HttpCaller;

    fn deref(&self) -> &HttpCaller {
        &self.caller
    }
}

impl<S: StateMachine> FromRequest for HttpCallerOf<S> {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let caller = HttpCaller::from_request(request, payload).into_inner();
        ready(caller.and_then(|caller| Ok(Self { client: caller.client().typed()?, caller })))
    }
}
