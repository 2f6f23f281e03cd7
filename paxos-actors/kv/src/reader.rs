//! Reads keys, in a query or a command.

use std::cell::RefCell;
use std::io;
use std::ops::{Bound, RangeBounds};

use fjall::Slice;
use paxos_actors::database::QueryContext;
use paxos_actors::{Encoding, ServiceRefusal};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::layers::{KeyRange, LayeredState};

/// A page ends after this many bytes of keys and values.
pub const PAGE_BYTES: usize = 256 << 10;

/// What an entry counts in a page besides its key and its value.
const ENTRY_BYTES: usize = 8;

/// A range checks the time limit of its query after this many entries.
const ENTRIES_PER_CHECK: usize = 256;

/// Reads one state of the store. Keys and values are bytes, and keys are ordered bytewise.
pub struct KvReader {
    pub(crate) state: LayeredState,
    /// `None` in a command, which has no time limit.
    query: Option<QueryContext>,
    /// The first error of the disk. The service cannot hide it.
    fault: RefCell<Option<io::Error>>,
}

/// The beginning of a range, small enough for an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KvPage {
    /// Keys with their values.
    pub entries: Vec<(Vec<u8>, Vec<u8>)>,
    /// The key at which the next page begins; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

impl KvReader {
    pub(crate) fn new(state: LayeredState, query: Option<QueryContext>) -> Self {
        KvReader { state, query, fault: RefCell::default() }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// If the disk fails, or the query has reached its time limit.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, ServiceRefusal> {
        self.check_time()?;
        let value = self.state.get(key.as_ref()).map_err(|error| self.fail(error))?;
        Ok(value.map(|value| value.to_vec()))
    }

    /// The value that [`put_as`](crate::KvTransaction::put_as) has stored.
    ///
    /// # Errors
    /// As for [`get`](Self::get), and if it is no `T`.
    pub fn get_as<T: Serialize + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<T>, ServiceRefusal> {
        self.get(key)?.map(|value| Self::decode(&value)).transpose()
    }

    /// Decodes a value of a range, as [`get_as`](Self::get_as) does.
    ///
    /// # Errors
    /// If it is no `T`.
    pub fn decode<T: Serialize + DeserializeOwned>(value: &[u8]) -> Result<T, ServiceRefusal> {
        Ok(Encoding::decode(value)?)
    }

    /// The keys in a range such as `"a".."c"`, with their values, in ascending order. An item is an
    /// error as for [`get`](Self::get).
    pub fn range<K: AsRef<[u8]>, R: RangeBounds<K>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = Result<(Vec<u8>, Vec<u8>), ServiceRefusal>> + use<'_, K, R> {
        let owned = |bound: Bound<&K>| bound.map(|key| Slice::from(key.as_ref()));
        self.entries((owned(range.start_bound()), owned(range.end_bound())))
    }

    /// Like [`range`](Self::range), for the keys that begin with these bytes.
    pub fn prefix<K: AsRef<[u8]>>(
        &self,
        prefix: K,
    ) -> impl Iterator<Item = Result<(Vec<u8>, Vec<u8>), ServiceRefusal>> + use<'_, K> {
        self.entries(fjall::util::prefix_to_range(prefix.as_ref()))
    }

    /// The first entries of a range: at most `limit`, and none after [`PAGE_BYTES`].
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub fn page<K: AsRef<[u8]>>(
        &self,
        range: impl RangeBounds<K>,
        limit: usize,
    ) -> Result<KvPage, ServiceRefusal> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in self.range(range) {
            let (key, value) = entry?;
            if entries.len() == limit || bytes >= PAGE_BYTES {
                return Ok(KvPage { entries, next: Some(key) });
            }
            bytes += key.len() + value.len() + ENTRY_BYTES;
            entries.push((key, value));
        }
        Ok(KvPage { entries, next: None })
    }

    /// The result of a call that has used this reader.
    pub(crate) fn outcome<T>(
        &self,
        result: Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        self.fault.take().map_or(Ok(result), Err)
    }

    /// It ends after an error.
    fn entries(
        &self,
        range: KeyRange,
    ) -> impl Iterator<Item = Result<(Vec<u8>, Vec<u8>), ServiceRefusal>> {
        let entries = self.state.range(range).enumerate().filter_map(|(count, entry)| {
            let checked = if count % ENTRIES_PER_CHECK == 0 { self.check_time() } else { Ok(()) };
            entry
                .map_err(|error| self.fail(error))
                .and_then(|entry| checked.map(|()| entry))
                .transpose()
        });
        entries.scan(true, |is_intact, entry| {
            let entry = entry.map(|(key, value)| (key.to_vec(), value.to_vec()));
            std::mem::replace(is_intact, entry.is_ok()).then_some(entry)
        })
    }

    fn check_time(&self) -> Result<(), ServiceRefusal> {
        self.query.as_ref().map_or(Ok(()), QueryContext::check_time)
    }

    fn fail(&self, error: io::Error) -> ServiceRefusal {
        ServiceRefusal::new(self.fault.borrow_mut().get_or_insert(error))
    }
}
