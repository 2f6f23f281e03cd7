//! Calls with the types of a state machine.

use std::borrow::Cow;

use bytes::Bytes;
use paxos_core::internal::{decode_result, encode_request, marks};
use paxos_core::{
    Encoding, EncodingError, IdempotencyKey, ReadLevel, Rejection, SessionId, StateMachine,
};
use serde::Serialize;

use super::calls::Boxed;
use super::type_check::ClientTypes;
use super::{Client, ClientError, Read, error_of_keyed_call, error_of_repeat};

impl Client {
    /// Checks that the cluster runs the service `S`.
    ///
    /// # Errors
    /// [`ClientError::OtherService`].
    pub fn check_service<S: StateMachine>(&self) -> Result<(), ClientError> {
        let runs = &self.inner.service;
        if runs.is_empty() || runs == S::NAME {
            return Ok(());
        }
        Err(ClientError::OtherService { runs: runs.clone(), wanted: S::NAME.to_owned() })
    }

    /// [`Client::execute`] with the types of a state machine.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn execute_as<S: StateMachine>(
        &self,
        command: &S::Command,
    ) -> Result<S::Reply, ClientError> {
        self.check_service::<S>()?;
        let client = self.with_types::<S>();
        match send::<S, _, _, _>(command, |bytes| client.execute(bytes)).await {
            Ok(reply) => decode_reply::<S>(&reply),
            Err(error) => Err(self.unless_too_new(error, S::introduced_in(command)).await),
        }
    }

    /// [`Client::execute_once`] with the types of a state machine.
    ///
    /// # Errors
    /// See [`Client::execute_once`].
    #[doc(hidden)]
    pub async fn execute_once_as<S: StateMachine>(
        &self,
        key: IdempotencyKey,
        command: &S::Command,
    ) -> Result<S::Reply, ClientError> {
        Ok(self.execute_or_replay_as::<S>(key, command).await?.0)
    }

    /// Like [`Client::execute_once_as`], and also returns whether the reply is the stored one of an
    /// earlier attempt. Only the client of a node in this process learns that.
    ///
    /// # Errors
    /// See [`Client::execute_once`].
    pub(crate) async fn execute_or_replay_as<S: StateMachine>(
        &self,
        key: IdempotencyKey,
        command: &S::Command,
    ) -> Result<(S::Reply, bool), ClientError> {
        execute_keyed::<S>(self, key, command).await.map_err(error_of_keyed_call)
    }

    /// [`Client::query`] with the types of a state machine.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn query_as<S: StateMachine>(
        &self,
        query: &S::Query,
        level: ReadLevel,
    ) -> Result<Read<S::Answer>, ClientError> {
        self.check_service::<S>()?;
        let client = self.with_types::<S>();
        let Read { answer, source } =
            match send::<S, _, _, _>(query, |bytes| client.query(bytes, level)).await {
                Ok(read) => read,
                Err(error) => {
                    let needs = S::ACTOR.map_or(1, |actor| (actor.query_since)(query));
                    return Err(self.unless_too_new(error, needs).await);
                }
            };
        let answer =
            decode_result::<S, _>(&answer).map_err(|error| undecodable("the answer", &error))?;
        Ok(Read { answer, source })
    }

    /// [`Client::execute_in`] with the types of a state machine.
    pub(super) async fn execute_in_as<S: StateMachine>(
        &self,
        session: SessionId,
        sequence: u64,
        command: &S::Command,
    ) -> Result<S::Reply, ClientError> {
        let client = &self.with_types::<S>();
        let run = |bytes: Bytes| async move {
            client.run(session, sequence, &bytes, self.deadline()).await
        };
        let mut done = send::<S, _, _, _>(command, run).await;
        // The first attempt may have run in the compact encoding, before the cluster switched.
        if matches!(done, Err(ClientError::Rejected(Rejection::SequenceReused { .. })))
            && may_repeat_as_compact::<S>()
            && let Ok(bytes) = encode_request::<S, _>(command, Encoding::Compact)
        {
            match run(bytes.into()).await {
                Err(ClientError::OtherTypes(_)) => {}
                again => done = again,
            }
        }
        decode_reply::<S>(&done.map_err(|error| error_of_repeat(error, session, sequence))?)
    }

    /// An old program cannot tell a new call from garbage, and says that it is unreadable. The
    /// caller should get the same "not yet" from every node.
    fn unless_too_new(&self, error: ClientError, needs: u32) -> Boxed<'_, ClientError> {
        Box::pin(async move {
            let is_unknown = matches!(
                error,
                ClientError::Rejected(Rejection::NotACommand | Rejection::Unreadable(_))
            );
            if is_unknown
                && needs > 1
                && let Ok(report) = self.members().await
            {
                // The newest membership may not be in effect yet.
                let runs = report.membership.service_version;
                if runs < needs || (runs == needs && report.next < report.from) {
                    let runs = runs.min(needs - 1);
                    return ClientError::Rejected(Rejection::TooNew { needs, runs });
                }
            }
            error
        })
    }

    /// A client that sends compact bytes only to nodes whose types fit those of `S`.
    pub(super) fn with_types<S: StateMachine>(&self) -> Cow<'_, Client> {
        if self.types.is_some_and(ClientTypes::are_of::<S>) {
            Cow::Borrowed(self)
        } else {
            Cow::Owned(Client { types: Some(ClientTypes::of::<S>()), ..self.clone() })
        }
    }
}

/// Like `Client::execute_or_replay_as`, for a caller that accounts for earlier attempts itself.
///
/// # Errors
/// They describe only this call.
pub async fn execute_keyed<S: StateMachine>(
    client: &Client,
    key: IdempotencyKey,
    command: &S::Command,
) -> Result<(S::Reply, bool), ClientError> {
    client.check_service::<S>()?;
    let client = client.with_types::<S>();
    let sent = send::<S, _, _, _>(command, |bytes| client.run_once(key.clone(), bytes)).await;
    let reply = match sent {
        Ok(reply) => reply,
        Err(error) => return Err(client.unless_too_new(error, S::introduced_in(command)).await),
    };
    let replayed = marks::replayed_in(&reply);
    Ok((decode_reply::<S>(replayed.as_ref().unwrap_or(&reply))?, replayed.is_some()))
}

/// Sends a command or query. A cluster that has not yet switched to the self-describing encoding
/// gets it again in the compact one.
async fn send<S: StateMachine, T: Serialize, R, F>(
    request: &T,
    call: impl Fn(Bytes) -> F,
) -> Result<R, ClientError>
where
    F: Future<Output = Result<R, ClientError>>,
{
    let mut encoding = S::ENCODING;
    loop {
        let bytes = encode_request::<S, T>(request, encoding)
            .map_err(|error| ClientError::Configuration(error.to_string()))?;
        match call(bytes.into()).await {
            Err(ClientError::Rejected(Rejection::NotACommand))
                if !encoding.is_compact() && may_repeat_as_compact::<S>() =>
            {
                encoding = Encoding::Compact
            }
            done => return done,
        }
    }
}

/// An actor may gain a method in any position, and the compact encoding has only positions. So it
/// must have declared that it once had this encoding.
fn may_repeat_as_compact<S: StateMachine>() -> bool {
    !S::ENCODING.is_compact() && S::ACTOR.is_none_or(|actor| actor.was_compact)
}

fn decode_reply<S: StateMachine>(reply: &[u8]) -> Result<S::Reply, ClientError> {
    decode_result::<S, _>(reply).map_err(|error| match undecodable("its reply", &error) {
        ClientError::ServiceFault(why) => ClientError::ReplyLost(why),
        error => error,
    })
}

/// The error for a reply, an answer or an event that cannot be decoded. `what` names it.
pub fn undecodable(what: &str, error: &EncodingError) -> ClientError {
    if error.is_foreign() {
        ClientError::Undecodable(error.to_string())
    } else {
        ClientError::ServiceFault(format!("{what} cannot be decoded: {error}"))
    }
}
