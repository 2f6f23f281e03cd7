//! The replicated replies to commands with an idempotency key, which make these commands run once.
//!
//! This is the table of [`FrameworkVersion::V1`](crate::FrameworkVersion::V1). After the switch it
//! gets no new keys: they are stored compactly, within `KeyLimits`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::ids::{IdempotencyKey, Time};
use crate::base::payload;
use crate::service::rejection::Rejection;

/// How long a reply is kept, in replicated time.
pub const KEY_LIFETIME: Duration = Duration::from_secs(60 * 60);

/// Maximum number of replies. Beyond it, commands with a new key are rejected until old replies
/// expire. To delete a reply earlier could run its command twice.
pub const KEYS_MAX: usize = 1_000_000;

/// Maximum size of all keys and replies in bytes, with the same effect.
pub const KEYED_BYTES_MAX: usize = 256 << 20;

/// The replies to commands with an idempotency key. They are part of the replicated state.
///
/// Sessions number the commands of a long-lived client. A key suits clients that keep no session,
/// such as scripts that send HTTP requests.
#[derive(Clone, Debug, Default)]
pub struct KeyedReplies {
    /// The replies, oldest first.
    replies: VecDeque<KeyedReply>,
    /// The number of the oldest reply.
    first: u64,
    /// The number of the reply to each key.
    numbers: BTreeMap<Arc<str>, u64>,
    /// The size of all keys and replies in bytes.
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeyedReply {
    /// The client and its key. Each client has its own keys.
    key: Arc<str>,
    /// The replicated time of the command.
    at: Time,
    /// The hash of the request.
    request: u64,
    #[serde(with = "payload")]
    reply: Bytes,
}

impl KeyedReplies {
    /// The reply to a command that has run before. `None` if the command is new: run it, and store
    /// its reply with [`KeyedReplies::keep`].
    ///
    /// # Errors
    /// [`Rejection::InvalidKey`], [`Rejection::KeyReused`] and [`Rejection::TooManyKeys`].
    pub fn find(&self, identity: &str, key: &IdempotencyKey) -> Result<Option<Bytes>, Rejection> {
        let is_full = self.replies.len() >= KEYS_MAX || self.bytes >= KEYED_BYTES_MAX;
        match self.stored(identity, key)? {
            None if is_full => Err(Rejection::TooManyKeys),
            reply => Ok(reply),
        }
    }

    /// Like [`KeyedReplies::find`], without the limits of this table.
    pub(crate) fn stored(
        &self,
        identity: &str,
        key: &IdempotencyKey,
    ) -> Result<Option<Bytes>, Rejection> {
        if !(1..=IdempotencyKey::BYTES_MAX).contains(&key.size()) {
            return Err(Rejection::InvalidKey);
        }
        if let Some(number) = self.numbers.get(&*own_key(identity, key)) {
            let known = &self.replies[(number - self.first) as usize];
            return if known.request == key.request() {
                Ok(Some(known.reply.clone()))
            } else {
                Err(Rejection::KeyReused)
            };
        }
        Ok(None)
    }

    /// Stores the reply to a new command.
    pub fn keep(&mut self, now: Time, identity: &str, key: &IdempotencyKey, reply: Bytes) {
        let request = key.request();
        self.insert(KeyedReply { key: own_key(identity, key), at: now, request, reply });
    }

    fn insert(&mut self, reply: KeyedReply) {
        self.bytes += reply.size();
        self.numbers.insert(reply.key.clone(), self.first + self.replies.len() as u64);
        self.replies.push_back(reply);
    }

    /// Deletes the replies that are older than [`KEY_LIFETIME`].
    pub fn expire(&mut self, now: Time) {
        self.expire_after(KEY_LIFETIME, now);
    }

    /// Returns whether a reply has expired.
    pub(crate) fn expire_after(&mut self, lifetime: Duration, now: Time) -> bool {
        let before = self.first;
        while let Some(oldest) = self.replies.pop_front_if(|reply| reply.at.after(lifetime) <= now)
        {
            self.bytes -= oldest.size();
            self.numbers.remove(&oldest.key);
            self.first += 1;
        }
        self.first > before
    }
}

impl KeyedReply {
    fn size(&self) -> usize {
        self.key.len() + self.reply.len()
    }
}

/// The key with its client. Identities contain no spaces.
fn own_key(identity: &str, key: &IdempotencyKey) -> Arc<str> {
    format!("{identity} {}", key.text()).into()
}

impl Serialize for KeyedReplies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.replies.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for KeyedReplies {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut keyed = KeyedReplies::default();
        for reply in Vec::deserialize(deserializer)? {
            keyed.insert(reply);
        }
        Ok(keyed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADA: &str = "client/ada";

    fn key_of(key: &str, request: &str) -> IdempotencyKey {
        IdempotencyKey::new(key, request.as_bytes())
    }

    fn keep(keyed: &mut KeyedReplies, at: Time, key: &str, reply: impl Into<Bytes>) {
        let key = key_of(key, "command");
        assert_eq!(keyed.find(ADA, &key), Ok(None));
        keyed.keep(at, ADA, &key, reply.into());
    }

    #[test]
    fn a_repeated_command_gets_its_first_reply() {
        let mut keyed = KeyedReplies::default();
        keep(&mut keyed, Time(0), "k1", "one");
        keep(&mut keyed, Time(0), "k2", "two");
        assert_eq!(keyed.find(ADA, &key_of("k1", "command")), Ok(Some("one".into())));
        assert_eq!(keyed.find(ADA, &key_of("k2", "command")), Ok(Some("two".into())));
        assert_eq!(keyed.find(ADA, &key_of("k1", "other")), Err(Rejection::KeyReused));
        assert_eq!(
            keyed.find("client/eve", &key_of("k1", "other")),
            Ok(None),
            "eve has her own keys"
        );
        for key in ["", &"k".repeat(IdempotencyKey::BYTES_MAX + 1)] {
            assert_eq!(keyed.find(ADA, &key_of(key, "command")), Err(Rejection::InvalidKey));
        }
    }

    #[test]
    fn replies_are_kept_for_their_lifetime_also_in_a_snapshot() {
        let mut keyed = KeyedReplies::default();
        keep(&mut keyed, Time(0), "k1", "one");
        keep(&mut keyed, Time(1), "k2", "two");
        let end = Time(0).after(KEY_LIFETIME);
        keyed.expire(Time(end.0 - 1));
        let snapshot = postcard::to_stdvec(&keyed).unwrap();
        let mut keyed: KeyedReplies = postcard::from_bytes(&snapshot).unwrap();
        assert_eq!(keyed.find(ADA, &key_of("k1", "command")), Ok(Some("one".into())));
        keyed.expire(end);
        assert_eq!(keyed.find(ADA, &key_of("k1", "command")), Ok(None));
        assert_eq!(keyed.find(ADA, &key_of("k2", "command")), Ok(Some("two".into())));
        keep(&mut keyed, end, "k1", "three");
        assert_eq!(keyed.find(ADA, &key_of("k1", "command")), Ok(Some("three".into())));
    }

    #[test]
    fn new_keys_are_rejected_while_there_is_no_room() {
        let mut keyed = KeyedReplies::default();
        let reply = Bytes::from(vec![7; KEYED_BYTES_MAX / 4]);
        for key in ["k1", "k2", "k3", "k4"] {
            keep(&mut keyed, Time(0), key, reply.clone());
        }
        assert_eq!(keyed.find(ADA, &key_of("k5", "command")), Err(Rejection::TooManyKeys));
        assert_eq!(keyed.find(ADA, &key_of("k4", "command")), Ok(Some(reply)));
        keyed.expire(Time(0).after(KEY_LIFETIME));
        assert_eq!((keyed.find(ADA, &key_of("k5", "command")), keyed.bytes), (Ok(None), 0));
    }
}
