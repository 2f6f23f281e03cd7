//! Sends the messages of an actor, and receives its topics.

use paxos_core::internal::{ActorRequest, ActorResponse, fingerprint_of};
use paxos_core::{ActorMessage, IdempotencyKey, Position, ReadLevel, StateMachine, Topic};
use serde::de::DeserializeOwned;

use super::client_of::ClientOf;
use super::event_stream::EventStream;
use super::{ClientError, Read};

impl<S: StateMachine> ClientOf<S> {
    /// Calls a method of the actor, and returns its result. A command runs exactly once, and a
    /// query is linearizable.
    ///
    /// If the method returns a `Result`, there are two: the outer one says whether the method has
    /// run, and the inner one is what it has returned.
    ///
    /// # Errors
    /// See [`ClientError`], and [`ClientError::certainly_not_applied`].
    pub async fn send<M: ActorMessage<S>>(&self, message: M) -> Result<M::Output, ClientError> {
        output_of::<S, M>(self.call(message.into_request()).await?)
    }

    /// Like [`send`](Self::send), for a command that you may have to repeat, for example after a
    /// crash of the caller. A repeat with the same key and message gets the first result.
    ///
    /// # Errors
    /// [`Rejection::KeyReused`](paxos_core::Rejection::KeyReused) if the key was used for another
    /// message. The order within a `HashSet` counts as a difference. After
    /// [`ClientError::KeyedOutcomeUnknown`], repeat the call.
    pub async fn send_once<M>(&self, key: &str, command: M) -> Result<M::Output, ClientError>
    where
        M: ActorMessage<S> + Into<S::Command>,
    {
        let command = command.into();
        let fingerprint = fingerprint_of(&command)
            .map_err(|error| ClientError::Configuration(error.to_string()))?;
        let reply = self.execute_once(IdempotencyKey::new(key, &fingerprint), &command).await?;
        output_of::<S, M>(ActorResponse::Command(reply))
    }

    /// Like [`send`](Self::send), for a query with this guarantee. The result also has the
    /// [position](Read::position) from which to [subscribe](Self::subscribe).
    ///
    /// # Errors
    /// See [`ClientError`]. A query never has an effect.
    pub async fn fetch<M>(&self, query: M, level: ReadLevel) -> Result<Read<M::Output>, ClientError>
    where
        M: ActorMessage<S> + Into<S::Query>,
    {
        let Read { answer, source } = self.read(&query.into(), level).await?;
        Ok(Read { answer: output_of::<S, M>(ActorResponse::Query(answer))?, source })
    }

    /// The events of one key after a position, once and in order. For many keys, pass
    /// [`Topic::prefix_filter`] to [`watch`](Self::watch).
    pub fn subscribe<E: DeserializeOwned + Send + 'static>(
        &self,
        topic: Topic<E>,
        key: &str,
        after: Position,
    ) -> EventStream<E> {
        self.watch([topic.filter(key)], after)
    }

    /// This future is compiled once for each actor, and not for each message.
    async fn call(&self, request: ActorRequest<S>) -> Result<ActorResponse<S>, ClientError> {
        Ok(match request {
            ActorRequest::Command(command) => ActorResponse::Command(self.execute(&command).await?),
            ActorRequest::Query(query) => ActorResponse::Query(self.query(&query).await?),
        })
    }
}

/// The result of a message.
///
/// # Errors
/// If the node has answered with the result of another method.
pub fn output_of<S: StateMachine, M: ActorMessage<S>>(
    response: ActorResponse<S>,
) -> Result<M::Output, ClientError> {
    M::output_in(response)
        .ok_or_else(|| ClientError::Undecodable("it belongs to another method".to_owned()))
}
