//! A client that knows the types of its service.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use paxos_core::{IdempotencyKey, Position, ReadLevel, SessionId, StateMachine, TopicFilter};
use serde::de::DeserializeOwned;

use super::event_stream::EventStream;
use super::{Client, ClientConfig, ClientError, Read};

/// A client of a cluster that runs the service `S`. Clones share connections and sessions.
///
/// It also has the methods of [`Client`] that need no types, such as [`Client::close`].
pub struct ClientOf<S: StateMachine> {
    client: Client,
    service: PhantomData<fn() -> S>,
}

impl Client {
    /// This client with the types of its service.
    ///
    /// # Errors
    /// [`ClientError::OtherService`], or [`ClientError::Configuration`] if
    /// [`ClientConfig::service`] admits any service.
    pub fn typed<S: StateMachine>(&self) -> Result<ClientOf<S>, ClientError> {
        self.check_service::<S>()?;
        if self.inner.service != S::NAME {
            return Err(ClientError::Configuration(format!(
                "this client accepts any service, not only {}: create it with `ClientOf::new`",
                S::NAME
            )));
        }
        Ok(ClientOf { client: self.with_types::<S>().into_owned(), service: PhantomData })
    }
}

impl<S: StateMachine> ClientOf<S> {
    /// Creates a client as [`Client::new`] does. It uses only nodes that run `S`.
    ///
    /// # Errors
    /// Those of [`Client::new`], and [`ClientError::OtherService`].
    pub fn new(mut config: ClientConfig) -> Result<Self, ClientError> {
        if config.service.is_empty() {
            config.service = S::NAME.to_owned();
        }
        Client::new(config)?.typed()
    }

    /// Creates a client with the certificate in the folder `client` beside the cluster file.
    ///
    /// # Errors
    /// Those of [`Client::from_cluster_file`], and [`ClientError::OtherService`].
    pub fn from_cluster_file(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        let client = Self::new(ClientConfig::beside(path.as_ref())?)?;
        Ok(client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS))
    }

    /// Creates a client from `PAXOS_PEERS` and `PAXOS_CREDENTIAL`: see [`Client::from_env`].
    ///
    /// # Errors
    /// Those of [`Client::from_env`], and [`ClientError::OtherService`].
    pub async fn from_env() -> Result<Self, ClientError> {
        Client::from_env().await?.typed()
    }

    /// See [`Client::with_timeout`].
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        ClientOf { client: self.client.with_timeout(timeout), ..self }
    }

    /// See [`Client::with_adaptive_timeout`].
    #[must_use]
    pub fn with_adaptive_timeout(self, round_trips: u32) -> Self {
        ClientOf { client: self.client.with_adaptive_timeout(round_trips), ..self }
    }

    /// See [`Client::with_call_limit`].
    #[must_use]
    pub fn with_call_limit(self, calls: usize) -> Self {
        ClientOf { client: self.client.with_call_limit(calls), ..self }
    }

    /// A client of the same node in this process, with another identity and sessions of its own.
    ///
    /// # Errors
    /// [`ClientError::Configuration`] for a client over the network.
    pub fn with_identity(&self, identity: &str) -> Result<Self, ClientError> {
        if self.client.inner.nodes.dialer().local.is_none() {
            let why = "a client over the network has the identity of its certificate: use another \
                       certificate, or the client of a node in this process";
            return Err(ClientError::Configuration(why.to_owned()));
        }
        Ok(ClientOf { client: self.client.with_identity(identity), service: PhantomData })
    }

    /// Runs a command exactly once, and returns the reply.
    ///
    /// # Errors
    /// See [`ClientError`], and [`ClientError::certainly_not_applied`].
    pub async fn execute(&self, command: &S::Command) -> Result<S::Reply, ClientError> {
        self.client.execute_as::<S>(command).await
    }

    /// Runs a command under an idempotency key. A repeat gets the first reply.
    ///
    /// # Errors
    /// See [`Client::execute_once`].
    pub async fn execute_once(
        &self,
        key: IdempotencyKey,
        command: &S::Command,
    ) -> Result<S::Reply, ClientError> {
        self.client.execute_once_as::<S>(key, command).await
    }

    /// Runs a command with a request id, such as the one in [`ClientError::Unknown`].
    ///
    /// # Errors
    /// See [`Client::execute_in`].
    pub async fn execute_in(
        &self,
        session: SessionId,
        sequence: u64,
        command: &S::Command,
    ) -> Result<S::Reply, ClientError> {
        self.client.execute_in_as::<S>(session, sequence, command).await
    }

    /// Runs a linearizable query, and returns the answer.
    ///
    /// # Errors
    /// See [`ClientError`]. A query never has an effect.
    pub async fn query(&self, query: &S::Query) -> Result<S::Answer, ClientError> {
        Ok(self.read(query, ReadLevel::Linearizable).await?.answer)
    }

    /// Runs a query with this guarantee. The result also says which state has answered.
    ///
    /// # Errors
    /// See [`ClientError`]. A query never has an effect.
    pub async fn read(
        &self,
        query: &S::Query,
        level: ReadLevel,
    ) -> Result<Read<S::Answer>, ClientError> {
        self.client.query_as::<S>(query, level).await
    }

    /// The events of some topics after a position, such as [`Read::position`]. `E` is the type that
    /// the service publishes on these topics.
    pub fn watch<E: DeserializeOwned + Send + 'static>(
        &self,
        topics: impl IntoIterator<Item = TopicFilter>,
        after: Position,
    ) -> EventStream<E> {
        EventStream::new(self.client.watch(topics.into_iter().collect(), after))
    }
}

impl<S: StateMachine> Deref for ClientOf<S> {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl<S: StateMachine> Clone for ClientOf<S> {
    fn clone(&self) -> Self {
        ClientOf { client: self.client.clone(), service: PhantomData }
    }
}

impl<S: StateMachine> fmt::Debug for ClientOf<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a client of {}", S::NAME)
    }
}
