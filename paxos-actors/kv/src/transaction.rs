//! Changes keys, in a command or a hook.

use std::ops::Deref;

use fjall::Slice;
use paxos_actors::internal::ContentHash;
use paxos_actors::{Encoding, ServiceRefusal};
use serde::Serialize;

use crate::changes::{ChangedKey, Changes};
use crate::reader::KvReader;

/// The most bytes of a key.
pub const KEY_MAX: usize = 1 << 20;

/// The most bytes of a value.
pub const VALUE_MAX: usize = 16 << 20;

/// The changes of one call. It is also a [`KvReader`], which sees them.
pub struct KvTransaction {
    reader: KvReader,
    pub(crate) writes: Vec<KeyWrite>,
}

pub(crate) struct KeyWrite {
    pub(crate) key: Slice,
    pub(crate) value: Option<Slice>,
    /// The hash of the value before its encoding, if the store has encoded it.
    pub(crate) content: Option<ContentHash>,
    /// What the changes had for this key.
    pub(crate) replaced: Option<Option<Slice>>,
}

impl KvTransaction {
    pub(crate) fn new(reader: KvReader) -> Self {
        KvTransaction { reader, writes: Vec::new() }
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    /// If they exceed [`KEY_MAX`] or [`VALUE_MAX`].
    pub fn put(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<(), ServiceRefusal> {
        let key = key.as_ref();
        let value = value.as_ref();
        for (what, size, max) in [("key", key.len(), KEY_MAX), ("value", value.len(), VALUE_MAX)] {
            if size > max {
                return Err(ServiceRefusal::new(format!(
                    "a {what} has {size} bytes, at most {max} fit"
                )));
            }
        }
        self.write(key, Some(value.into()));
        Ok(())
    }

    /// Sets a key to a value in the self-describing encoding. Equal values must have equal bytes,
    /// so it may contain no `HashMap`.
    ///
    /// # Errors
    /// As for [`put`](Self::put), and if the value has no encoding.
    pub fn put_as(
        &mut self,
        key: impl AsRef<[u8]>,
        value: &impl Serialize,
    ) -> Result<(), ServiceRefusal> {
        let bytes = Encoding::SelfDescribing.encode(value)?;
        let content = ContentHash::of_named_fields(value)?;
        self.put(key, bytes)?;
        self.writes.last_mut().expect("a put adds a write").content = Some(content);
        Ok(())
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.write(key.as_ref(), None);
    }

    pub(crate) fn roll_back(&mut self) {
        let changes = &mut self.reader.state.changes;
        for KeyWrite { key, replaced, .. } in self.writes.drain(..).rev() {
            match replaced {
                Some(value) => changes.insert(ChangedKey::new(key), value),
                None => changes.remove(&key),
            };
        }
    }

    pub(crate) fn into_changes(self) -> Changes {
        self.reader.state.changes
    }

    fn write(&mut self, key: &[u8], value: Option<Slice>) {
        let key = Slice::from(key);
        let changes = &mut self.reader.state.changes;
        let replaced = changes.insert(ChangedKey::new(key.clone()), value.clone());
        self.writes.push(KeyWrite { key, value, content: None, replaced });
    }
}

impl Deref for KvTransaction {
    type Target = KvReader;

    fn deref(&self) -> &KvReader {
        &self.reader
    }
}
