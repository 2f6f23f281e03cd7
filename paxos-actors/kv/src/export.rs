//! The form of an export: each key and then its value, in the order of the keys. Both begin with
//! their length, as 4 bytes in little-endian order.

use std::io::{self, BufRead, Write};
use std::ops::Bound;

use fjall::Slice;
use paxos_actors::Encoding;
use paxos_actors::internal::ContentHash;
use serde_json::{Map, Value};

use crate::layers::LayeredState;
use crate::transaction::{KEY_MAX, VALUE_MAX};

/// The data of one commit.
pub struct KvView(pub(crate) LayeredState);

impl KvView {
    /// Returns a hash of the entries, which a new, empty field in a value does not change.
    pub(crate) fn export(&self, to: &mut dyn Write) -> io::Result<ContentHash> {
        let mut hash = ContentHash::default();
        let entries = self.0.range((Bound::Unbounded, Bound::Unbounded));
        for entry in entries.filter_map(Result::transpose) {
            let (key, value) = entry?;
            hash = hash.then_entry(&key, &value);
            for bytes in [key, value] {
                to.write_all(&(bytes.len() as u32).to_le_bytes())?;
                to.write_all(&bytes)?;
            }
        }
        Ok(hash)
    }

    /// Each key with its value, for a person.
    pub(crate) fn to_json(&self) -> io::Result<Value> {
        let entries = self.0.range((Bound::Unbounded, Bound::Unbounded));
        let mut keys = Map::new();
        for entry in entries.filter_map(Result::transpose) {
            let (key, value) = entry?;
            keys.insert(readable_text(&key), readable_value(&value));
        }
        Ok(keys.into())
    }
}

/// For the fuzzer: the number of entries in an export.
#[doc(hidden)]
pub fn count_entries(mut export: &[u8]) -> io::Result<usize> {
    std::iter::from_fn(|| read_entry(&mut export).transpose())
        .try_fold(0, |count, entry| entry.map(|_| count + 1))
}

/// The next key with its value; `None` at the end.
pub(crate) fn read_entry(mut from: &mut dyn BufRead) -> io::Result<Option<(Slice, Slice)>> {
    if from.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut read = |max: usize| {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        match u32::from_le_bytes(length) as usize {
            length if length <= max => Slice::from_reader(&mut from, length),
            length => Err(io::Error::other(format!("the export has an entry of {length} bytes"))),
        }
    };
    Ok(Some((read(KEY_MAX)?, read(VALUE_MAX)?)))
}

/// Decodes a value of `put_as`, if it has a JSON form.
fn readable_value(bytes: &[u8]) -> Value {
    if Encoding::of(bytes) == Encoding::SelfDescribing
        && let Ok(value) = Encoding::decode_known(bytes)
    {
        return value;
    }
    readable_text(bytes).into()
}

fn readable_text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}
