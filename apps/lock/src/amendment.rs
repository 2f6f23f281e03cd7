//! The ttl and the command that an HTTP request gives its session.

use std::time::Duration;

use paxos_actors::Client;
use paxos_actors::client::ClientError;
use paxos_actors::http::HttpError;
use paxos_actors::service::IdempotencyKey;
use paxos_app::options::parse_seconds;
use serde::Deserialize;
use utoipa::ToSchema;

use lock::{LockCommand, LockServiceError, LockServiceV2, LockSession, SessionTimes};

/// A duration such as 30s, or a number of seconds.
#[derive(Deserialize, ToSchema)]
#[serde(untagged, expecting = "expected a duration such as \"30s\", or a number of seconds")]
pub enum Ttl {
    /// With a unit.
    Text(String),
    /// Without a unit.
    Seconds(f64),
}

/// The checked values of a request.
#[derive(Default)]
pub struct Amendment {
    /// The ttl from now on.
    pub ttl: Option<Duration>,
    /// What the session is for.
    pub command: Option<String>,
}

impl Amendment {
    /// Checks the values, before the request has any effect.
    ///
    /// # Errors
    /// If the ttl is not valid.
    pub fn new(ttl: Option<Ttl>, command: Option<String>) -> Result<Self, HttpError> {
        let ttl = ttl.map(Ttl::checked).transpose();
        let ttl = ttl.map_err(|why| HttpError::invalid(format!("ttl: {why}")))?;
        Ok(Amendment { ttl, command })
    }

    /// Changes an open session, if there is a value. With the key of the request, this happens
    /// once: a late repeat must not undo a newer ttl.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn apply(
        self,
        client: &Client,
        session: LockSession,
        key: Option<&str>,
    ) -> Result<Result<(), LockServiceError>, ClientError> {
        if self.ttl.is_none() && self.command.is_none() {
            return Ok(Ok(()));
        }
        let command = LockCommand::Amend { session, ttl: self.ttl, command: self.command };
        let reply = match key {
            None => client.execute_as::<LockServiceV2>(&command).await?,
            Some(key) => {
                let request = serde_json::to_vec(&command).expect("plain data always encodes");
                // No header has a line feed, so no other step of a request has this key.
                let key = IdempotencyKey::new(&format!("{key}\namend"), &request);
                client.execute_once_as::<LockServiceV2>(key, &command).await?
            }
        };
        Ok(reply.map(drop))
    }
}

impl Ttl {
    fn checked(self) -> Result<Duration, String> {
        let ttl = match self {
            Ttl::Text(text) => parse_seconds(&text),
            Ttl::Seconds(seconds) => parse_seconds(&seconds.to_string()),
        };
        let ttl = ttl.map_err(|error| error.to_string())?;
        let times = SessionTimes { ttl, grace: Duration::ZERO }.checked();
        times.map(|times| times.ttl).map_err(|error| error.to_string())
    }
}
