//! How entries are stored in the tree, which takes no empty key and none over 65,535 bytes.
//!
//! A stored key is [`ENTRY`] and the key. A key of more than [`PREFIX_MAX`] bytes is cut there and
//! gets its hash appended, and its rest precedes the value. Long keys with the same beginning are
//! therefore neighbours in the tree, but in the wrong order.

use std::io;
use std::ops::Bound;

use fjall::Slice;
use paxos_actors::database::DatabaseDamage;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

/// The key of the applied position. It is in the same table as the data of its commit.
pub(crate) const APPLIED_POSITION: &[u8] = &[0];

const ENTRY: &[u8] = &[1];

const PREFIX_MAX: usize = 1024;

pub(crate) fn is_long(key: &[u8]) -> bool {
    key.len() > PREFIX_MAX
}

/// Whether only the hashes order these two keys in the tree.
pub(crate) fn are_unordered(a: &[u8], b: &[u8]) -> bool {
    is_long(a) && is_long(b) && a[..PREFIX_MAX] == b[..PREFIX_MAX]
}

pub(crate) fn stored_key(key: &[u8]) -> Slice {
    if is_long(key) {
        [ENTRY, &key[..PREFIX_MAX], digest(&SHA256, key).as_ref()].concat().into()
    } else {
        [ENTRY, key].concat().into()
    }
}

pub(crate) fn stored_value(key: &[u8], value: &Slice) -> Slice {
    match key.get(PREFIX_MAX..).filter(|rest| !rest.is_empty()) {
        Some(rest) => [&(rest.len() as u32).to_le_bytes(), rest, value].concat().into(),
        None => value.clone(),
    }
}

/// The reverse of [`stored_key`] and [`stored_value`].
pub(crate) fn entry_of(key: &[u8], value: Slice) -> io::Result<(Slice, Slice)> {
    let key = &key[ENTRY.len()..];
    if !is_long(key) {
        return Ok((key.into(), value));
    }
    let split = value
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
    let (rest, value) = split.ok_or_else(|| DatabaseDamage::new("a long key is damaged"))?;
    Ok(([&key[..PREFIX_MAX], rest].concat().into(), value.into()))
}

/// Inclusive bounds of stored keys that contain a range, and perhaps some keys beside it.
pub(crate) fn stored_range(from: &Bound<Slice>, to: &Bound<Slice>) -> (Vec<u8>, Vec<u8>) {
    let from = match from {
        Bound::Included(key) | Bound::Excluded(key) => &key[..key.len().min(PREFIX_MAX)],
        Bound::Unbounded => &[],
    };
    let to = match to {
        Bound::Included(key) | Bound::Excluded(key) if is_long(key) => {
            [ENTRY, &key[..PREFIX_MAX], &[u8::MAX; SHA256_OUTPUT_LEN]].concat()
        }
        Bound::Included(key) | Bound::Excluded(key) => [ENTRY, key].concat(),
        Bound::Unbounded => vec![ENTRY[0] + 1],
    };
    ([ENTRY, from].concat(), to)
}
