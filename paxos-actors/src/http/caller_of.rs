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
