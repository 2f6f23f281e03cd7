//! The replies to commands with an idempotency key, from [`FrameworkVersion::V2`] on.
//!
//! Commands with an idempotency key have a table of their own: scripts keep no session, and many
//! keys must not end the sessions of other clients.
//!
//! [`FrameworkVersion::V2`]: crate::FrameworkVersion::V2

mod queue;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use twox_hash::{XxHash3_64, XxHash3_128};

use self::queue::{Fingerprint, ReplyQueue, StoredReply};
use crate::base::ids::{IdempotencyKey, Time};
use crate::protocol::key_limits::{KeyLimits, KeyLimitsChange, KeyUsage};
use crate::service::command_basis::basis_in;
use crate::service::rejection::Rejection;

/// What a key takes in the index, in bytes: 8 in a node of a B-tree that is two thirds full.
const INDEX_BYTES: u64 = 14;

/// The size of the hash of a command in the entry of its
/// [basis](crate::service::command_basis::CommandBasis).
const CHECK_BYTES: usize = 8;

/// A memo of up to this many bytes costs about as much as a reply.
const SMALL_MEMO_MAX: u64 = 256;

/// Larger memos fill the table only up to this many bytes. A database stores the whole table with
/// each commit, and a query of SQLite waits for one.
const LARGE_MEMOS_MAX: u64 = 8 << 20;

/// The replies, and the limits on them.
///
/// The table stores a hash of 96 bits instead of each key. With 10 million keys of one identity, a
/// new key is mistaken for one of them with a probability of 10^-22.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTable {
    limits: KeyLimits,
    queue: ReplyQueue,
    /// The identities that have keys, by the number with which their replies refer to them.
    owners: BTreeMap<u32, KeyOwner>,
    numbers: BTreeMap<String, u32>,
    /// For each reply: 32 bits of its fingerprint, then its place in the queue. Unlike a hash
    /// table, a B-tree never pauses the replica to grow.
    index: BTreeSet<u64>,
    bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyOwner {
    identity: String,
    #[serde(skip)]
    bytes: u64,
}

impl KeyTable {
    /// The reply to a command that has run before. `None` if the command is new: run it, and store
    /// its reply with [`KeyTable::keep`].
    pub(crate) fn find(
        &self,
        identity: &str,
        key: &IdempotencyKey,
    ) -> Result<Option<Bytes>, Rejection> {
        let owner = self.numbers.get(identity);
        let own_bytes = owner.map_or(0, |owner| self.owners[owner].bytes);
        match self.entry(owner, fingerprint(identity, key)) {
            Some(known) if known.request != request_check(key) => Err(Rejection::KeyReused),
            Some(known) => Ok(Some(Bytes::copy_from_slice(known.reply))),
            // To delete a reply early could run its command twice.
            None if own_bytes >= self.limits.share(self.bytes - own_bytes) => {
                Err(Rejection::TooManyKeys)
            }
            None => Ok(None),
        }
    }

    /// Stores the reply to a new command.
    pub(crate) fn keep(&mut self, now: Time, identity: &str, key: &IdempotencyKey, reply: &[u8]) {
        let owner = self.number_of(identity);
        let fingerprint = fingerprint(identity, key);
        let stored = StoredReply { fingerprint, request: request_check(key), owner, reply };
        self.insert(now, stored);
    }

    /// Stores the [basis](crate::service::command_basis::CommandBasis) of a new command, if its key
    /// has one. It takes a second entry with the hash of the command and the memo as its reply,
    /// which expires together with the first.
    pub(crate) fn keep_basis(
        &mut self,
        now: Time,
        identity: &str,
        key: &IdempotencyKey,
        command: &[u8],
        memo: impl FnOnce() -> Option<Vec<u8>>,
    ) {
        let Some(request) = basis_in(key) else { return };
        let owner = self.number_of(identity);
        let fingerprint = basis_fingerprint(identity, key);
        let mut reply = command_check(command).to_vec();
        if let Some(memo) = memo()
            && self.has_room_for_memo(owner, memo.len() as u64)
        {
            reply.extend(memo);
        }
        self.insert(now, StoredReply { fingerprint, request, owner, reply: &reply });
    }

    /// The encoded memo of the command that has run under this key. It may be empty.
    pub(crate) fn memo(&self, identity: &str, key: &IdempotencyKey) -> Option<&[u8]> {
        let entry = self.entry(self.numbers.get(identity), basis_fingerprint(identity, key))?;
        entry.reply.get(CHECK_BYTES..)
    }

    /// Rejects a repeat if both its [basis](crate::service::command_basis::CommandBasis) and its
    /// command differ from the stored ones.
    pub(crate) fn check_basis(
        &self,
        identity: &str,
        key: &IdempotencyKey,
        command: &[u8],
    ) -> Result<(), Rejection> {
        let Some(basis) = basis_in(key) else { return Ok(()) };
        match self.entry(self.numbers.get(identity), basis_fingerprint(identity, key)) {
            Some(first)
                if first.request != basis && !first.reply.starts_with(&command_check(command)) =>
            {
                Err(Rejection::RepeatDiffers)
            }
            _ => Ok(()),
        }
    }

    /// Deletes the expired replies. Returns whether there were any.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        let before = self.index.len();
        while let Some(oldest) = self.queue.oldest()
            && oldest.at.after(self.limits.lifetime) <= now
        {
            let number = oldest.stored.owner;
            let bytes = oldest.size + INDEX_BYTES;
            self.index.remove(&index_entry(oldest.stored.fingerprint, oldest.place));
            self.queue.pop();
            self.bytes -= bytes;
            let owner = self.owners.get_mut(&number).expect("every reply has an owner");
            owner.bytes -= bytes;
            if owner.bytes == 0 {
                self.numbers.remove(&owner.identity);
                self.owners.remove(&number);
            }
        }
        self.index.len() < before
    }

    /// When a table that is over half full should expire replies, even if no command arrives.
    /// Otherwise an idle cluster would warn about it for ever. It is a whole second.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        if self.bytes <= self.limits.bytes / 2 {
            return None;
        }
        let end = self.queue.oldest()?.at.after(self.limits.lifetime);
        end.0.checked_next_multiple_of(1_000_000).map(Time)
    }

    /// Whether the table has no key and the default limits. A snapshot then leaves it out.
    pub(crate) fn is_unused(&self) -> bool {
        self.index.is_empty() && self.limits == KeyLimits::default()
    }

    pub(crate) fn limits(&self) -> KeyLimits {
        self.limits
    }

    pub(crate) fn change_limits(&mut self, change: KeyLimitsChange) {
        self.limits = self.limits.changed(change);
    }

    pub(crate) fn usage(&self) -> KeyUsage {
        let largest = self.owners.values().max_by_key(|owner| owner.bytes);
        KeyUsage {
            limits: self.limits,
            keys: self.index.len() as u64,
            bytes: self.bytes,
            largest: largest.map(|owner| (owner.identity.clone(), owner.bytes)),
        }
    }

    /// Memos are optional, so they leave most of a share and half of the table to replies.
    fn has_room_for_memo(&self, owner: u32, bytes: u64) -> bool {
        let own_bytes = self.owners[&owner].bytes;
        own_bytes + bytes <= self.limits.share(self.bytes - own_bytes) / 4
            && self.bytes + bytes <= self.limits.bytes / 2
            && (bytes <= SMALL_MEMO_MAX || self.bytes + bytes <= LARGE_MEMOS_MAX)
    }

    fn entry(&self, owner: Option<&u32>, fingerprint: Fingerprint) -> Option<StoredReply<'_>> {
        let range = index_entry(fingerprint, 0)..=index_entry(fingerprint, u32::MAX);
        let mut candidates = self.index.range(range).map(|entry| self.queue.at(*entry as u32));
        candidates.find(|entry| entry.fingerprint == fingerprint && Some(&entry.owner) == owner)
    }

    fn insert(&mut self, now: Time, stored: StoredReply<'_>) {
        let (place, size) = self.queue.push(now, stored);
        self.index.insert(index_entry(stored.fingerprint, place));
        let bytes = size + INDEX_BYTES;
        self.owners.get_mut(&stored.owner).expect("the identity has a number").bytes += bytes;
        self.bytes += bytes;
    }

    /// The number of an identity. A new one gets the lowest free number, which takes least space.
    fn number_of(&mut self, identity: &str) -> u32 {
        if let Some(number) = self.numbers.get(identity) {
            return *number;
        }
        let number = self.owners.keys().zip(0..).take_while(|(used, n)| *used == n).count() as u32;
        self.owners.insert(number, KeyOwner { identity: identity.to_owned(), bytes: 0 });
        self.numbers.insert(identity.to_owned(), number);
        number
    }

    /// The table with these stored parts; `None` if they do not fit together.
    fn from_parts(
        limits: KeyLimits,
        mut owners: BTreeMap<u32, KeyOwner>,
        queue: ReplyQueue,
    ) -> Option<Self> {
        let mut entries = Vec::new();
        queue.visit(|queued| {
            owners.get_mut(&queued.stored.owner)?.bytes += queued.size + INDEX_BYTES;
            entries.push(index_entry(queued.stored.fingerprint, queued.place));
            Some(())
        })?;
        // In place. The stable sort of `BTreeSet::from_iter` then has nothing to do.
        entries.sort_unstable();
        let numbers =
            owners.iter().map(|(number, owner)| (owner.identity.clone(), *number)).collect();
        let bytes = owners.values().map(|owner| owner.bytes).sum();
        Some(KeyTable {
            limits,
            queue,
            owners,
            numbers,
            index: entries.into_iter().collect(),
            bytes,
        })
    }
}

fn fingerprint(identity: &str, key: &IdempotencyKey) -> Fingerprint {
    let hash = XxHash3_128::oneshot([identity, " ", key.text()].concat().as_bytes());
    let [first @ .., _, _, _, _] = hash.to_le_bytes();
    first
}

fn basis_fingerprint(identity: &str, key: &IdempotencyKey) -> Fingerprint {
    fingerprint(identity, key).map(|byte| !byte)
}

fn command_check(command: &[u8]) -> [u8; CHECK_BYTES] {
    XxHash3_64::oneshot(command).to_le_bytes()
}

/// A part of the hash of the request. It only detects the misuse of a key, so 32 bits suffice.
fn request_check(key: &IdempotencyKey) -> [u8; 4] {
    (key.request() as u32).to_le_bytes()
}

fn index_entry([a, b, c, d, ..]: Fingerprint, place: u32) -> u64 {
    u64::from(u32::from_le_bytes([a, b, c, d])) << 32 | u64::from(place)
}

impl Serialize for KeyTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.limits, &self.owners, &self.queue).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for KeyTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (limits, owners, queue) = Deserialize::deserialize(deserializer)?;
        Self::from_parts(limits, owners, queue).ok_or_else(|| D::Error::custom("invalid key table"))
    }
}

#[cfg(test)]
mod tests;
