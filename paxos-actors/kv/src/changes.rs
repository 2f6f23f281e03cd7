//! The changes in memory that are not in the tree yet.

use std::borrow::Borrow;
use std::hint::black_box;

use fjall::Slice;

/// [`read_ahead`] loads this many values into the processor's cache together.
const READ_AHEAD: usize = 64;

/// New values, and `None` for deleted keys. A clone shares the nodes of the map.
pub(crate) type Changes = imbl::OrdMap<ChangedKey, Option<Slice>>;

/// A key of [`Changes`]. If two keys differ in their first 8 bytes, one instruction compares them.
///
/// Invariant: these keys have the order of their bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangedKey {
    /// The first bytes as a big-endian number. A shorter key is filled with zeros.
    head: u64,
    bytes: Slice,
}

impl ChangedKey {
    pub(crate) fn new(bytes: Slice) -> Self {
        let head = bytes.first_chunk().copied().unwrap_or_else(|| {
            let mut head = [0; 8];
            head[..bytes.len()].copy_from_slice(&bytes);
            head
        });
        ChangedKey { head: u64::from_be_bytes(head), bytes }
    }

    pub(crate) fn bytes(&self) -> &Slice {
        &self.bytes
    }
}

impl Borrow<Slice> for ChangedKey {
    fn borrow(&self) -> &Slice {
        &self.bytes
    }
}

/// All changes in the order of their keys, for a caller that clones each value.
///
/// The values lie all over the memory, and the atomic counter of a clone waits for one cache miss
/// at a time. Plain reads of a group of values wait for their misses together.
pub(crate) fn read_ahead(changes: &Changes) -> impl Iterator<Item = (&Slice, Option<&Slice>)> {
    let mut entries = changes.iter().map(|(key, value)| (key.bytes(), value.as_ref()));
    let next_group = move || {
        let group: Vec<_> = entries.by_ref().take(READ_AHEAD).collect();
        for (_, value) in &group {
            black_box(value.and_then(|value| value.first().copied()));
        }
        (!group.is_empty()).then_some(group)
    };
    std::iter::from_fn(next_group).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys around the length of the head, with the bytes that its filling could hide.
    fn keys() -> Vec<Slice> {
        let mut keys = Vec::new();
        for length in 0..=10 {
            keys.push(vec![0; length].into());
            for (place, byte) in (0..length).flat_map(|place| [(place, 1), (place, u8::MAX)]) {
                let mut key = vec![0; length];
                key[place] = byte;
                keys.push(key.into());
            }
        }
        keys
    }

    #[test]
    fn keys_have_the_order_of_their_bytes() {
        for a in keys() {
            for b in keys() {
                let order = ChangedKey::new(a.clone()).cmp(&ChangedKey::new(b.clone()));
                assert_eq!(order, a[..].cmp(&b[..]), "{a:?} and {b:?}");
            }
        }
    }

    #[test]
    fn reading_ahead_returns_each_change_once_and_in_order() {
        let mut keys = keys();
        assert!(keys.len() > READ_AHEAD);
        let value = |key: &Slice| (key.len() != 3).then(|| key.clone());
        let changes: Changes =
            keys.iter().map(|key| (ChangedKey::new(key.clone()), value(key))).collect();
        keys.sort();
        let read = read_ahead(&changes).map(|(key, value)| (key, value.cloned()));
        assert!(read.eq(keys.iter().map(|key| (key, value(key)))));
    }
}
