//! One state of the store: changes in memory, over a snapshot of the tree.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use fjall::{Keyspace, Readable, Slice, Snapshot};
use paxos_actors::database::DatabaseDamage;

use crate::changes::{ChangedKey, Changes};
use crate::stored_keys::{are_unordered, entry_of, is_long, stored_key, stored_range};

/// Long keys with the same beginning are sorted in rounds of this many bytes.
const SORTED_BYTES_MAX: usize = 16 << 20;

pub(crate) type KeyRange = (Bound<Slice>, Bound<Slice>);

type Source<'a> = Peekable<Box<dyn Iterator<Item = io::Result<(Slice, Option<Slice>)>> + 'a>>;

/// What lies below the newest changes.
#[derive(Clone)]
pub(crate) enum OlderEntries {
    OnDisk(Arc<Layers>),
    InMemory(Changes),
}

/// One state of the tree on the disk.
pub(crate) struct Layers {
    /// Changes on their way to the tree, oldest first.
    pub(crate) frozen: Vec<Changes>,
    pub(crate) snapshot: Snapshot,
    pub(crate) keyspace: Keyspace,
}

/// A state that later changes do not affect.
#[derive(Clone)]
pub(crate) struct LayeredState {
    pub(crate) changes: Changes,
    pub(crate) below: OlderEntries,
}

/// The entries of the tree, in the order of their keys.
struct TreeEntries<'a> {
    layers: &'a Layers,
    /// The keys that have not been returned.
    range: KeyRange,
    /// `None` after a round of sorting.
    stored: Option<fjall::Iter>,
    sorted: BTreeMap<Slice, Slice>,
}

impl LayeredState {
    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Slice>> {
        let changed = ChangedKey::new(key.into());
        if let Some(value) = self.in_memory().find_map(|changes| changes.get(&changed)) {
            return Ok(value.clone());
        }
        let OlderEntries::OnDisk(layers) = &self.below else { return Ok(None) };
        let Layers { snapshot, keyspace, .. } = &**layers;
        let stored = stored_key(key);
        let value = snapshot.get(keyspace, &stored).map_err(failed)?;
        value.map(|value| Ok(entry_of(&stored, value)?.1)).transpose()
    }

    /// The entries in the order of their keys. Deleted ones are `None`, so that the caller can
    /// check its time limit among many of them.
    pub(crate) fn range(
        &self,
        range: KeyRange,
    ) -> impl Iterator<Item = io::Result<Option<(Slice, Slice)>>> {
        let mut sources: Vec<Source<'_>> = Vec::new();
        if !is_empty(&range) {
            for changes in self.in_memory() {
                let entries = changes.range::<_, Slice>(range.clone());
                let entries = entries.map(|(key, value)| Ok((key.bytes().clone(), value.clone())));
                sources.push(source(entries));
            }
            if let OlderEntries::OnDisk(layers) = &self.below {
                let entries = TreeEntries { layers, range, stored: None, sorted: BTreeMap::new() };
                let entries = entries.map(|entry| entry.map(|(key, value)| (key, Some(value))));
                sources.push(source(entries));
            }
        }
        std::iter::from_fn(move || next_of(&mut sources))
    }

    /// Newest first.
    fn in_memory(&self) -> impl Iterator<Item = &Changes> {
        let older = match &self.below {
            OlderEntries::OnDisk(layers) => layers.frozen.as_slice(),
            OlderEntries::InMemory(entries) => std::slice::from_ref(entries),
        };
        [&self.changes].into_iter().chain(older.iter().rev())
    }
}

impl TreeEntries<'_> {
    fn try_next(&mut self) -> io::Result<Option<(Slice, Slice)>> {
        if self.sorted.is_empty() {
            match self.next_stored()? {
                Some((key, value)) if is_long(&key) => self.sort_from(key, value)?,
                short => return Ok(short),
            }
        }
        Ok(self.sorted.pop_first())
    }

    /// Collects the lowest keys that begin as this one does.
    fn sort_from(&mut self, first: Slice, value: Slice) -> io::Result<()> {
        let mut next = Some((first.clone(), value));
        let mut bytes = 0;
        let mut lowest_left = None;
        while let Some((key, value)) = next.filter(|(key, _)| are_unordered(key, &first)) {
            if lowest_left.as_ref().is_none_or(|left| key < *left) {
                bytes += key.len() + value.len();
                self.sorted.insert(key, value);
            }
            while bytes > SORTED_BYTES_MAX
                && self.sorted.len() > 1
                && let Some((key, value)) = self.sorted.pop_last()
            {
                bytes -= key.len() + value.len();
                lowest_left = Some(key);
            }
            next = self.next_stored()?;
        }
        if let Some((last, _)) = self.sorted.last_key_value() {
            self.range.0 = Bound::Excluded(last.clone());
            self.stored = None;
        }
        Ok(())
    }

    fn next_stored(&mut self) -> io::Result<Option<(Slice, Slice)>> {
        let stored = self.stored.get_or_insert_with(|| {
            let (from, to) = stored_range(&self.range.0, &self.range.1);
            self.layers.snapshot.range(&self.layers.keyspace, from..=to)
        });
        for entry in stored {
            let (key, value) = entry.into_inner().map_err(failed)?;
            let entry = entry_of(&key, value)?;
            if self.range.contains(&entry.0) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }
}

impl Iterator for TreeEntries<'_> {
    type Item = io::Result<(Slice, Slice)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.try_next().transpose()
    }
}

/// Keeps the kind of an error of the system.
pub(crate) fn failed(error: impl Into<fjall::Error>) -> io::Error {
    match error.into() {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => error,
        error @ fjall::Error::Storage(
            fjall::LsmError::ChecksumMismatch { .. }
            | fjall::LsmError::Decompress(_)
            | fjall::LsmError::InvalidHeader(_)
            | fjall::LsmError::InvalidTag(_)
            | fjall::LsmError::InvalidTrailer
            | fjall::LsmError::Unrecoverable,
        ) => DatabaseDamage::new(error).into(),
        error => io::Error::other(error),
    }
}

fn is_empty(range: &KeyRange) -> bool {
    match range {
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (
            Bound::Included(from) | Bound::Excluded(from),
            Bound::Included(to) | Bound::Excluded(to),
        ) => from >= to,
        _ => false,
    }
}

fn source<'a>(
    entries: impl Iterator<Item = io::Result<(Slice, Option<Slice>)>> + 'a,
) -> Source<'a> {
    (Box::new(entries) as Box<dyn Iterator<Item = _>>).peekable()
}

/// The lowest key of all sources, with the value of the first source that has it.
fn next_of(sources: &mut [Source<'_>]) -> Option<io::Result<Option<(Slice, Slice)>>> {
    // An error has no key, and so comes first.
    let keys =
        sources.iter_mut().map(|source| Some(source.peek()?.as_ref().ok().map(|(key, _)| key)));
    let (_, lowest) = keys.enumerate().filter_map(|(index, key)| Some((key?, index))).min()?;
    let entry = sources[lowest].next()?.map(|(key, value)| {
        for older in &mut sources[lowest + 1..] {
            older.next_if(|entry| entry.as_ref().is_ok_and(|(other, _)| *other == key));
        }
        Some((key, value?))
    });
    Some(entry)
}
