//! The reads that precede a command with an idempotency key, for the repeats of its request.
//!
//! A repeat gets the same answers, so its route decides as before. No safety depends on this:
//! without a *memo*, the route reads the present state, and its [`CommandBasis`] is checked.
//!
//! Calls and batches are frozen, and release 0.3.0 must replay the log. So a memo takes this way:
//!
//! 1. To the leader, it follows the text of its key, beyond the length of any valid key.
//! 2. In the batch, it is an identity without entries, which that release ignores.
//! 3. The table of keys stores it with the basis, if the command is new.
//! 4. A repeat fetches it with a marked query, which the replica answers without the service.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::base::ids::{IdempotencyKey, Slot};
use crate::encoding::marks::MEMO_LOOKUP;
use crate::protocol::local::ReadLevel;
use crate::service::batch::{Commands, Operation, decode, encode};
use crate::service::command_basis::CommandBasis;

/// The maximum size of the reads in a memo, in bytes.
const MEMO_MAX: usize = 32 << 10;

/// What a read counts besides its answer, in bytes.
const READ_BYTES: usize = 48;

/// Precedes a memo in a key and in a batch.
const PREFIX: &str = "\0reads ";

/// The reads of a request since its previous command.
#[derive(Debug, Default)]
pub struct ReadMemo {
    /// Each with the hash of its query, in the order of their numbers.
    reads: Vec<(u64, RecordedRead)>,
}

/// The result of a query. Invariant: its layout never changes, because other releases decode it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRead {
    /// Its number in the [`CommandBasis`].
    pub number: u64,
    /// The encoded answer, refusal or denial.
    pub answer: Bytes,
    /// The guarantee that the answer has met.
    pub level: ReadLevel,
    /// The first slot that the state had not applied.
    pub next: Slot,
    /// The maximum age of that state at the time of the read, in milliseconds.
    pub behind_ms: Option<u64>,
}

impl ReadMemo {
    /// The query for the memo of the command that has run under this key.
    pub fn lookup(key: &IdempotencyKey) -> Bytes {
        [MEMO_LOOKUP.as_slice(), encode(key).as_slice()].concat().into()
    }

    /// The key, if the query is a [lookup](Self::lookup).
    pub(super) fn key_in_lookup(query: &[u8]) -> Option<IdempotencyKey> {
        decode(query.strip_prefix(&MEMO_LOOKUP)?)
    }

    /// Decodes the answer to a lookup. The result is empty unless the same request has a memo.
    pub fn from_answer(key: &IdempotencyKey, answer: &[u8]) -> Self {
        match decode::<(u64, Vec<(u64, RecordedRead)>)>(answer) {
            Some((request, reads)) if request == key.request() => ReadMemo { reads },
            _ => ReadMemo::default(),
        }
    }

    /// Whether it has no read.
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Adds a read, unless the memo would exceed its limit.
    pub fn record(&mut self, query: &[u8], read: &RecordedRead) {
        let used: usize = self.reads.iter().map(|(_, known)| known.size()).sum();
        if used + read.size() <= MEMO_MAX {
            let place = self.reads.partition_point(|(_, known)| known.number < read.number);
            self.reads.insert(place, (XxHash3_64::oneshot(query), read.clone()));
        }
    }

    /// Removes the first read with this query.
    pub fn take(&mut self, query: &[u8]) -> Option<RecordedRead> {
        let hash = XxHash3_64::oneshot(query);
        let place = self.reads.iter().position(|(known, _)| *known == hash)?;
        Some(self.reads.remove(place).1)
    }

    /// The same key with a [basis](CommandBasis) and this memo; `None` if the memo is empty.
    pub fn attach_to(&self, key: &IdempotencyKey, basis: CommandBasis) -> Option<IdempotencyKey> {
        if self.is_empty() {
            return None;
        }
        let padding = "\0".repeat(IdempotencyKey::BYTES_MAX.checked_sub(key.size())?);
        let memo = STANDARD.encode(encode(&(key.request(), &self.reads)));
        Some(basis.attach_to(key).with_text(&format!("{}{padding}{PREFIX}{memo}", key.text())))
    }
}

impl RecordedRead {
    fn size(&self) -> usize {
        self.answer.len() + READ_BYTES
    }
}

/// Moves the memos of a new batch from its keys to its identities.
pub fn detach_memos<B>(commands: &mut Commands<B>) {
    for (index, entry) in commands.entries.iter_mut().enumerate() {
        if let Operation::RunOnce { key, .. } = &mut entry.operation
            && let Some((padded, rest)) = key.text().split_at_checked(IdempotencyKey::BYTES_MAX)
            && let Some(memo) = rest.strip_prefix(PREFIX)
        {
            commands.identities.push(format!("{PREFIX}{index} {memo}"));
            *key = key.with_text(padded.trim_end_matches('\0'));
        }
    }
}

/// The encoded memo of the entry with this index, among the identities of its batch.
pub(super) fn memo_in(identities: &[String], index: u32) -> Option<Vec<u8>> {
    let prefix = format!("{PREFIX}{index} ");
    let memo = identities.iter().find_map(|identity| identity.strip_prefix(prefix.as_str()))?;
    STANDARD.decode(memo).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(number: u64, bytes: usize) -> RecordedRead {
        let answer = Bytes::from(vec![0_u8; bytes]);
        RecordedRead { number, answer, level: ReadLevel::Stale, next: Slot(1), behind_ms: None }
    }

    #[test]
    fn equal_queries_get_their_answers_once_and_in_the_order_of_their_start() {
        let mut memo = ReadMemo::default();
        memo.record(b"free", &read(2, 1));
        memo.record(b"free", &read(1, 1));
        assert_eq!(memo.take(b"price"), None);
        assert_eq!(memo.take(b"free"), Some(read(1, 1)));
        assert_eq!(memo.take(b"free"), Some(read(2, 1)));
        assert_eq!(memo.take(b"free"), None);
    }

    #[test]
    fn a_read_beyond_the_limit_is_left_out() {
        let mut memo = ReadMemo::default();
        memo.record(b"plan", &read(1, MEMO_MAX - READ_BYTES));
        memo.record(b"free", &read(2, 0));
        assert!(memo.take(b"plan").is_some());
        assert_eq!(memo.take(b"free"), None);
    }
}
