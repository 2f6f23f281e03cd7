//! The work that the counter does for each command, for the libraries that leave it to their users:
//! decode it, run it once in its session, store the encoded reply, and publish the new value.

use std::collections::BTreeMap;

use anyhow::ensure;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

const NAME: &str = "hits";

/// The core drops its events after each batch.
const EVENTS_MAX: usize = 64;

#[derive(Serialize, Deserialize)]
struct Request<'a> {
    session: usize,
    sequence: u64,
    command: &'a [u8],
}

#[derive(Serialize, Deserialize)]
struct Increment {
    name: String,
    by: u64,
}

#[derive(Clone, Default)]
struct Session {
    sequence: u64,
    /// A repeated command must be the same one.
    hash: u64,
    reply: Bytes,
}

/// Counters with sessions.
#[derive(Clone, Default)]
pub struct Service {
    /// By their numbers, so that none needs a search.
    sessions: Vec<Session>,
    values: BTreeMap<String, u64>,
    /// The topic and the content of the latest events.
    events: Vec<(String, Bytes)>,
}

/// An encoded increment.
pub fn command() -> Vec<u8> {
    postcard::to_stdvec(&Increment { name: NAME.to_owned(), by: 1 }).expect("a command encodes")
}

/// An entry for the log. The sequence numbers of a session begin with 1.
pub fn entry(session: usize, sequence: usize, command: &[u8]) -> Bytes {
    let request = Request { session, sequence: sequence as u64, command };
    postcard::to_stdvec(&request).expect("a request encodes").into()
}

impl Service {
    /// Returns the reply.
    pub fn apply(&mut self, entry: &[u8]) -> anyhow::Result<Bytes> {
        let Request { session, sequence, command } = postcard::from_bytes(entry)?;
        if session >= self.sessions.len() {
            self.sessions.resize_with(session + 1, Session::default);
        }
        let (session, hash) = (&mut self.sessions[session], XxHash3_64::oneshot(command));
        if sequence == session.sequence + 1 {
            let Increment { name, by } = postcard::from_bytes(command)?;
            let topic = name.clone();
            let value = self.values.entry(name).or_default();
            *value += by;
            if self.events.len() == EVENTS_MAX {
                self.events.clear();
            }
            self.events.push((topic, encode(*value)?));
            *session = Session { sequence, hash, reply: encode(*value)? };
        }
        ensure!((sequence, hash) == (session.sequence, session.hash), "a command is out of order");
        Ok(session.reply.clone())
    }

    /// The number of increments so far.
    pub fn count(&self) -> usize {
        self.values.get(NAME).map_or(0, |value| *value as usize)
    }
}

/// With one allocation, as in the counter.
fn encode(value: u64) -> anyhow::Result<Bytes> {
    Ok(Bytes::copy_from_slice(postcard::to_slice(&value, &mut [0; 10])?))
}
