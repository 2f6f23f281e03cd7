//! The database of a replica, without the types of its service.

use std::any::Any;
use std::fmt;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use paxos_core::internal::{ContentHash, Replica};
use paxos_core::{Rejection, Slot, StateMachine};
use serde::{Deserialize, Serialize};

use super::error::located;
use super::hook_failures::{FailedHook, HookFailures};
use super::reader::DatabaseReader;
use super::refusal::ServiceRefusal;
use super::scratch::ScratchSpace;
use super::state_machine::{DiskStateMachine, PlainFileCounts, SyncCallback};

/// Distinguishes [`StoredState`] from the snapshot of a service in memory.
const MAGIC: &[u8] = b"on disk\x01";

/// A database and the applied position of its last commit.
pub(crate) type Opened = (Box<dyn AnyDatabase>, Option<Vec<u8>>);

/// A reader of encoded queries.
pub(crate) type AnyReader = DatabaseReader<Bytes, Result<Bytes, Rejection>>;

/// Its second argument is whether a new database must be an outdated one.
type Open = dyn Fn(&Path, bool) -> io::Result<Opened> + Send + Sync;

type Export = dyn FnOnce(&mut dyn Write) -> io::Result<Option<ContentHash>> + Send;

/// Opens the databases of a service, with one configuration.
#[derive(Clone)]
pub(crate) struct Opener(Arc<Open>);

/// Exports the data of one commit.
pub(crate) struct View(Box<Export>);

/// The database of a replica.
///
/// A node gives it a folder in its data directory. Any other replica, such as one in a test, uses a
/// temporary folder or memory, and its snapshots contain all data.
///
/// Invariant: after an error, no call reaches the database, so nothing is committed.
pub struct Database {
    opener: Opener,
    /// `None` before the first use, and while a node has not opened it.
    open: Option<Box<dyn AnyDatabase>>,
    place: DatabasePlace,
    error: Option<io::Error>,
    has_failed: bool,
    refusal: Option<ServiceRefusal>,
    pub(crate) hook_failures: HookFailures,
    typed: TypedCalls,
}

/// The functions that need the types of the service.
#[derive(Clone, Copy)]
pub(super) struct TypedCalls {
    pub(super) reader: fn(&mut Database) -> Option<AnyReader>,
    pub(super) adds_data: fn(&[u8]) -> bool,
    pub(super) open_scratch: fn(&mut ScratchSpace) -> io::Result<Opened>,
}

enum DatabasePlace {
    /// The state is empty, and needs no database yet.
    Nowhere,
    /// `first_number` is the argument of an `on_restore` that has not reached the database yet.
    Node { first_number: Option<u64> },
    /// The number of commits is the applied position.
    Temporary { space: ScratchSpace, commits: u64 },
}

/// What a snapshot has in the place of the state machine.
#[derive(Serialize, Deserialize)]
enum StoredState<'a> {
    Empty,
    Elsewhere { first_number: Option<u64> },
    Export(&'a [u8]),
}

/// The methods of [`DiskStateMachine`] that need none of its types.
pub(crate) trait AnyDatabase: Any + Send {
    fn commit(&mut self, position: &[u8]) -> io::Result<()>;
    fn view(&self, version: u32) -> io::Result<View>;
    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()>;
    fn create_schema(&mut self) -> io::Result<()>;
    fn on_restore(&mut self, first_number: u64) -> io::Result<()>;
    fn commit_unsynced(&mut self, next: Slot, position: &[u8]) -> io::Result<bool>;
    fn sync(&mut self, done: SyncCallback);
    fn wants_commit(&self) -> bool;
    fn reclaim(&mut self) -> io::Result<()>;
    fn lasting_files(&self) -> &'static [&'static str];
    fn bytes(&self) -> Option<u64>;
    fn hides_changes(&self) -> bool;
    fn is_outdated(&self) -> bool;
    fn spare_copies(&self) -> u64;
    fn readable_data(&self) -> io::Result<Option<serde_json::Value>>;
    fn read_plain_file(
        &mut self,
        file: &Path,
        version: Option<u32>,
    ) -> io::Result<Option<PlainFileCounts>>;
    fn write_plain_file(self: Box<Self>, file: &Path) -> io::Result<()>;
}

/// For tests: the first hook that has returned a refusal since the last call of this function.
pub fn take_failed_hook<S: StateMachine>(replica: &mut Replica<S>) -> Option<FailedHook> {
    Database::of(replica)?.hook_failures.take()
}

impl Opener {
    pub(crate) fn new<D: DiskStateMachine>(config: D::Config) -> Self {
        Opener(Arc::new(move |folder, is_outdated| {
            let open = if is_outdated { D::open_outdated } else { D::open };
            let (database, position) = open(&config, folder)?;
            Ok((Box::new(database), position))
        }))
    }

    pub(crate) fn open(&self, folder: &Path, is_outdated: bool) -> io::Result<Opened> {
        (self.0)(folder, is_outdated)
    }
}

impl View {
    pub(crate) fn export(self, to: &mut dyn Write) -> io::Result<()> {
        self.export_and_hash(to).map(drop)
    }

    /// See [`DiskStateMachine::export_and_hash`].
    pub(crate) fn export_and_hash(self, to: &mut dyn Write) -> io::Result<Option<ContentHash>> {
        (self.0)(to)
    }
}

impl Database {
    /// The database of a replica; `None` if its service has the state in memory.
    pub fn of<S: StateMachine>(replica: &mut Replica<S>) -> Option<&mut Self> {
        replica.external_state()?.downcast_mut()
    }

    /// For tests: drops a temporary database without a commit, as a crash would, and opens it
    /// again.
    ///
    /// # Errors
    /// If it does not open, or does not return the applied position of its last commit.
    pub fn crash(&mut self) -> io::Result<()> {
        let DatabasePlace::Temporary { space, commits } = &mut self.place else { return Ok(()) };
        self.open = None;
        let (database, position) = (self.typed.open_scratch)(space)?;
        self.open = Some(database);
        if position == (*commits > 0).then(|| commits.to_le_bytes().to_vec()) {
            Ok(())
        } else {
            Err(io::Error::other("`open` does not return the mark of the last commit"))
        }
    }

    /// For tests: commits a temporary database. The result exports a view of that commit.
    ///
    /// # Errors
    /// If the database fails, or belongs to a node.
    pub fn delayed_export(
        &mut self,
        version: u32,
    ) -> io::Result<impl FnOnce() -> io::Result<Vec<u8>> + use<>> {
        self.commit_temporary()?;
        let view = self.view(version)?;
        Ok(|| {
            let mut export = Vec::new();
            view.export(&mut export).map(|()| export)
        })
    }

    /// For tests: commits a temporary database. Returns its keys or rows if it is a ready store.
    #[doc(hidden)]
    pub fn readable_data(&mut self) -> io::Result<Option<serde_json::Value>> {
        self.commit_temporary()?;
        self.usable()?.readable_data()
    }

    pub(super) fn new(opener: Opener, typed: TypedCalls) -> Self {
        Database {
            opener,
            open: None,
            place: DatabasePlace::Nowhere,
            error: None,
            has_failed: false,
            refusal: None,
            hook_failures: HookFailures::default(),
            typed,
        }
    }

    /// See [`DiskStateMachine::reader`].
    pub(crate) fn reader(&mut self) -> Option<AnyReader> {
        (self.typed.reader)(self)
    }

    /// [`DiskStateMachine::adds_data`] for an encoded command.
    pub(crate) fn adds_data(&self) -> fn(&[u8]) -> bool {
        self.typed.adds_data
    }

    /// The opener with the default configuration.
    pub(crate) fn opener(&self) -> Opener {
        self.opener.clone()
    }

    /// Continues with the database of a node.
    pub(crate) fn attach(&mut self, database: Box<dyn AnyDatabase>) {
        self.open = Some(database);
        if !matches!(self.place, DatabasePlace::Node { .. }) {
            self.place = DatabasePlace::Node { first_number: None };
        }
    }

    /// Drops the database, with all that is not committed.
    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    /// The error of a call of the replica, once.
    pub(crate) fn take_error(&mut self) -> Option<io::Error> {
        self.error.take()
    }

    /// The error that [`Database::take_error`] will return.
    pub(crate) fn error(&self) -> Option<&io::Error> {
        self.error.as_ref()
    }

    /// Whether [`Database::take_error`] has an error.
    pub(crate) fn has_error(&self) -> bool {
        self.error.is_some()
    }

    /// Adds the place in the log to the error.
    pub(crate) fn locate_error(&mut self, place: &str) {
        self.error = self.error.take().map(|error| located(&error, place));
    }

    pub(super) fn take_refusal(&mut self) -> Option<ServiceRefusal> {
        self.refusal.take()
    }

    pub(crate) fn commit(&mut self, position: &[u8]) -> io::Result<()> {
        self.usable()?.commit(position)
    }

    pub(crate) fn view(&mut self, version: u32) -> io::Result<View> {
        self.usable()?.view(version)
    }

    pub(crate) fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.usable()?.import(version, from)?;
        match &mut self.place {
            DatabasePlace::Node { first_number } => match first_number.take() {
                Some(number) => self.usable()?.on_restore(number),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Calls the service for the replica. `None` if this call or an earlier one has failed.
    ///
    /// # Panics
    /// If it fails outside of a node, where nothing would report the error.
    pub(super) fn call<D: DiskStateMachine, T>(
        &mut self,
        call: impl FnOnce(&mut D) -> io::Result<T>,
    ) -> Option<T> {
        let result = self.typed().and_then(call);
        result.map_err(|error| self.fail(error)).ok()
    }

    /// Like [`Database::call`], for a command or query, which the service may refuse.
    pub(super) fn request<D: DiskStateMachine, T>(
        &mut self,
        call: impl FnOnce(&mut D) -> io::Result<T>,
    ) -> Option<T> {
        let result = self.typed().and_then(call);
        self.refusal = result.as_ref().err().and_then(ServiceRefusal::within).cloned();
        match result {
            Err(_) if self.refusal.is_some() => None,
            result => result.map_err(|error| self.fail(error)).ok(),
        }
    }

    /// Like [`Database::call`], for a hook that passes its result to [`ServiceRefusal::logged`].
    pub(super) fn hook<D: DiskStateMachine, T>(
        &mut self,
        name: &'static str,
        call: impl FnOnce(&mut D) -> io::Result<T>,
    ) -> Option<T> {
        let (result, refusal) = ServiceRefusal::capture(name, || self.call(call));
        match refusal {
            Some(reason) => self.hook_failures.on_refusal(name, reason),
            None => self.hook_failures.on_success(name),
        }
        result
    }

    pub(crate) fn typed<D: DiskStateMachine>(&mut self) -> io::Result<&mut D> {
        let database: &mut dyn Any = self.usable()?;
        Ok(database.downcast_mut().expect("the opener belongs to the same service"))
    }

    pub(super) fn on_restore(&mut self, number: u64) {
        match &mut self.place {
            // Each node calls the hook after its import.
            DatabasePlace::Node { first_number } => *first_number = Some(number),
            _ => self
                .usable()
                .and_then(|database| database.on_restore(number))
                .unwrap_or_else(|e| self.fail(e)),
        }
    }

    pub(super) fn snapshot(&mut self, version: u32) -> io::Result<Vec<u8>> {
        let export;
        let stored = match &mut self.place {
            DatabasePlace::Nowhere => StoredState::Empty,
            DatabasePlace::Node { first_number } => {
                StoredState::Elsewhere { first_number: *first_number }
            }
            DatabasePlace::Temporary { .. } => {
                export = self.delayed_export(version)?()?;
                StoredState::Export(&export)
            }
        };
        postcard::to_extend(&stored, MAGIC.to_vec()).map_err(io::Error::other)
    }

    pub(super) fn restore(&mut self, snapshot: &[u8], version: u32) -> io::Result<()> {
        match snapshot.strip_prefix(MAGIC).and_then(|bytes| postcard::from_bytes(bytes).ok()) {
            Some(StoredState::Empty) => {}
            Some(StoredState::Elsewhere { first_number }) => {
                self.place = DatabasePlace::Node { first_number };
            }
            Some(StoredState::Export(mut export)) => self.import(version, &mut export)?,
            None => {
                let text = "it is the snapshot of a service in memory, which only `restore` can \
                            move into a store";
                return Err(io::Error::other(text));
            }
        }
        Ok(())
    }

    pub(crate) fn usable(&mut self) -> io::Result<&mut dyn AnyDatabase> {
        if let DatabasePlace::Nowhere = self.place {
            let mut space = ScratchSpace::new();
            self.open = Some((self.typed.open_scratch)(&mut space)?.0);
            self.place = DatabasePlace::Temporary { space, commits: 0 };
        }
        match &mut self.open {
            _ if self.has_failed => Err(io::Error::other("an earlier call has failed")),
            Some(database) => Ok(&mut **database),
            None => Err(io::Error::other("the state is in the database of a node")),
        }
    }

    fn commit_temporary(&mut self) -> io::Result<()> {
        self.usable()?;
        let DatabasePlace::Temporary { commits, .. } = &mut self.place else {
            return Err(io::Error::other("the database belongs to a node"));
        };
        *commits += 1;
        let position = commits.to_le_bytes();
        self.commit(&position)
    }

    fn fail(&mut self, error: io::Error) {
        let is_of_node = matches!(self.place, DatabasePlace::Node { .. }) && self.open.is_some();
        assert!(is_of_node, "the database failed: {error}");
        if !std::mem::replace(&mut self.has_failed, true) {
            self.error = Some(error);
        }
    }
}

impl<D: DiskStateMachine> AnyDatabase for D {
    fn commit(&mut self, position: &[u8]) -> io::Result<()> {
        DiskStateMachine::commit(self, position)
    }

    fn view(&self, version: u32) -> io::Result<View> {
        let view = DiskStateMachine::view(self)?;
        Ok(View(Box::new(move |to| D::export_and_hash(view, version, to))))
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        DiskStateMachine::import(self, version, from)?;
        if from.fill_buf()?.is_empty() {
            Ok(())
        } else {
            Err(io::Error::other("`import` has not read the whole export"))
        }
    }

    fn create_schema(&mut self) -> io::Result<()> {
        DiskStateMachine::create_schema(self)
    }

    fn on_restore(&mut self, first_number: u64) -> io::Result<()> {
        DiskStateMachine::on_restore(self, first_number)
    }

    fn commit_unsynced(&mut self, next: Slot, position: &[u8]) -> io::Result<bool> {
        DiskStateMachine::commit_unsynced(self, next, position)
    }

    fn sync(&mut self, done: SyncCallback) {
        DiskStateMachine::sync(self, done);
    }

    fn wants_commit(&self) -> bool {
        DiskStateMachine::wants_commit(self)
    }

    fn reclaim(&mut self) -> io::Result<()> {
        DiskStateMachine::reclaim(self)
    }

    fn lasting_files(&self) -> &'static [&'static str] {
        DiskStateMachine::lasting_files(self)
    }

    fn bytes(&self) -> Option<u64> {
        DiskStateMachine::bytes(self)
    }

    fn hides_changes(&self) -> bool {
        DiskStateMachine::hides_changes(self)
    }

    fn is_outdated(&self) -> bool {
        DiskStateMachine::is_outdated(self)
    }

    fn spare_copies(&self) -> u64 {
        D::SPARE_COPIES
    }

    fn readable_data(&self) -> io::Result<Option<serde_json::Value>> {
        DiskStateMachine::readable_data(self)
    }

    fn read_plain_file(
        &mut self,
        file: &Path,
        version: Option<u32>,
    ) -> io::Result<Option<PlainFileCounts>> {
        DiskStateMachine::read_and_count_plain_file(self, file, version)
    }

    fn write_plain_file(self: Box<Self>, file: &Path) -> io::Result<()> {
        DiskStateMachine::write_plain_file(*self, file)
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Database")
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("View")
    }
}
