//! The trait of a service with its state in a database.

use std::io::{self, BufRead, Write};
use std::path::Path;

use paxos_core::internal::{ActorTable, ContentHash};
use paxos_core::{Access, AccessContext, Context, Encoding, SessionId, Slot, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::reader::DatabaseReader;
use super::scratch::ScratchSpace;

/// Receives the result of [`DiskStateMachine::sync`], on any thread.
pub type SyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// How much a database has taken from a file of another program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PlainFileCounts {
    /// The tables, without those that the database creates by itself.
    pub tables: u64,
    /// The rows of these tables.
    pub rows: u64,
}

/// A replicated service with its state in any database. The crates `paxos-kv` and `paxos-sqlite`
/// implement it for two databases. Use it as
/// [`OnDisk<Self>`](super::OnDisk) wherever a [`StateMachine`](paxos_core::StateMachine) is needed.
/// Items with the same name have the same meaning and the same rules as there.
///
/// All changes go into one open transaction, which only [`commit`](Self::commit) ends. After a
/// crash or a drop, the database must have exactly the data and the applied position of one commit:
/// of the last one that has returned, or of one that had begun. The node then applies the later
/// commands again, from its log.
///
/// An `Err` stops this node, and no client sees it. Return one only for a fault of this machine. A
/// result that every node would get, such as a violated constraint, is a reply. `apply` and `query`
/// may also return a [`ServiceRefusal`](super::ServiceRefusal) as their error, if they have changed
/// nothing. If `apply` returns another `Err` on every replica, the cluster drops the command as
/// after a panic, unless the error comes from the disk.
///
/// Implement `open`, `apply`, `query`, `commit`, `view`, `export` and `import`, as
/// `apps/disk_kv/src/on_redb.rs` in the repository does.
///
/// - `apply` may do I/O, but later commands and queries wait for it. A B-tree writes a page for
///   each randomly placed entry, so tune the setting `commit_bytes`.
/// - The applied position can be as large as the idempotency keys of the cluster.
/// - Only the service can notice damage within its files, for example by a checksum in each entry.
/// - Create a schema in the first call of `on_leader_change` and in `import`. Both know the version
///   of the service, and `open` does not.
/// - `check` of the test kit reports data that survives a drop without its commit, a wrong applied
///   position, and a view that changes with later commits. It does not interrupt `commit` itself.
///
/// # Optional items
///
/// With the defaults, each commit and each query makes commands wait, and the leader refuses all
/// commands once its disk is nearly full.
///
/// | to | implement |
/// |---|---|
/// | sync in the background | `commit_unsynced`, `sync` |
/// | run queries on other threads | `reader`, `hides_changes` |
/// | notice deleted files | `lasting_files` |
/// | compare the changes of nodes every second | calls of `Context::add_to_digest` |
/// | move to another kind of database | `is_outdated`, `open_outdated` |
/// | allow deletions on a full disk | `adds_data`, `SPARE_COPIES`, `bytes`, `reclaim` |
#[diagnostic::on_unimplemented(
    message = "`OnDisk` needs a store, and `{Self}` is none",
    note = "if it implements `SqlService`, write `OnDisk<SqlStore<{Self}>>`",
    note = "if it implements `KvService`, write `OnDisk<KvStore<{Self}>>`",
    note = "if it implements `StateMachine`, write `{Self}` alone",
    note = "for a database of your own, implement `DiskStateMachine`"
)]
pub trait DiskStateMachine: Send + Sized + 'static {
    /// The name of the service.
    const NAME: &'static str;
    /// The version of the service, from 1.
    const VERSION: u32 = 1;
    /// How commands, replies, queries, answers and events are encoded. Prefer
    /// [`Encoding::SelfDescribing`]. A service that named none before release 0.6.0 has
    /// [`Encoding::Compact`].
    const ENCODING: Encoding;
    /// How many further copies of the database must fit on the disk, for exports and compactions.
    /// With less space, a leader refuses commands that [add data](Self::adds_data).
    ///
    /// The ready stores have two. A database with copies also needs a margin of a quarter of its
    /// size, and every node a reserve of 5 % of its disk, each up to 256 MiB. So a ready store of
    /// 10 GiB needs 20.5 GiB of free space to keep growing. Exports and temporary files count as
    /// copies. With less than half of the reserve, a node gives up leadership, and makes no commits
    /// or exports. It applies 4 MiB more of the log, and then waits.
    ///
    /// A node stores an export when a peer or a backup asks for its state. If two more copies do
    /// not fit, it first removes its old export, unless that is being read. An export or an import
    /// that would use the reserve fails, and the node keeps running. After 60 s without a reader, a
    /// node removes all exports but the newest. A node that imports needs space for two databases
    /// and one export.
    const SPARE_COPIES: u64 = 0;
    /// Whether it implements [`read_plain_file`](Self::read_plain_file) and
    /// [`write_plain_file`](Self::write_plain_file). Its program then has the command `export`, and
    /// `restore` takes such files.
    const HAS_PLAIN_FILES: bool = false;
    /// Whether it passes each write to [`Context::add_to_digest`], as the ready stores do.
    #[doc(hidden)]
    const DIGESTS_ALL_WRITES: bool = false;
    /// Two programs have equal digests for equal writes only if this number is equal.
    #[doc(hidden)]
    const DIGEST_VERSION: u32 = 0;
    /// The methods of an actor.
    #[doc(hidden)]
    const ACTOR: Option<&'static ActorTable> = None;

    /// What [`open`](Self::open) needs, such as the size of a cache. It can differ between nodes,
    /// so it must not change any result. [`NodeBuilder::database`](crate::NodeBuilder::database)
    /// sets it.
    type Config: Default + Send + Sync + 'static;
    /// The data of one commit, which later changes do not affect: usually a read transaction.
    type View: Send + 'static;
    /// Changes the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The reply to a command.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// Reads the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Opens the database in a folder, or creates it if the folder is empty. Also returns the
    /// applied position of its last commit, if it had one. Two folders can be open at once, and a
    /// closed one can be renamed. Files named `paxos-*` belong to the node.
    ///
    /// # Errors
    /// If the database cannot be opened, or is damaged. Only a
    /// [`DatabaseDamage`](super::DatabaseDamage) starts a rejoin.
    fn open(config: &Self::Config, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)>;

    /// Runs a command in the open transaction.
    ///
    /// # Errors
    /// If the database fails. The cluster drops a command that fails on every replica. It blames no
    /// command for an error with a code of the system, or for a
    /// [`DatabaseDamage`](super::DatabaseDamage).
    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: Self::Command,
    ) -> io::Result<Self::Reply>;

    /// Answers a query. It must see the changes of the open transaction.
    ///
    /// # Errors
    /// If the database fails.
    fn query(&self, query: Self::Query) -> io::Result<Self::Answer>;

    /// Adds the applied position, `mark`, to the open transaction, commits it, and syncs it. The
    /// applied position replaces the previous one. It has the position in the log, the sessions and
    /// the idempotency keys.
    ///
    /// # Errors
    /// If the database fails.
    fn commit(&mut self, mark: &[u8]) -> io::Result<()>;

    /// The data of the last commit. It is called directly after that commit, and must be quick.
    ///
    /// # Errors
    /// If the database fails.
    fn view(&self) -> io::Result<Self::View>;

    /// Writes all data without the applied position, in the form of this version of the service.
    /// It runs on another thread, while commands continue.
    ///
    /// Equal states must give equal bytes, because nodes compare their hashes. So write the entries
    /// in the order of their keys, and not the files of the database.
    ///
    /// # Errors
    /// If the database or the writer fails.
    fn export(view: Self::View, version: u32, to: &mut dyn Write) -> io::Result<()>;

    /// Like [`export`](Self::export). If equal states can have other bytes, it also returns the
    /// hash that nodes compare instead.
    ///
    /// # Errors
    /// If the database or the writer fails.
    #[doc(hidden)]
    fn export_and_hash(
        view: Self::View,
        version: u32,
        to: &mut dyn Write,
    ) -> io::Result<Option<ContentHash>> {
        Self::export(view, version, to).map(|()| None)
    }

    /// Reads an export of this version of the service into a new, empty database. Until the
    /// [`commit`](Self::commit) that follows, it may also commit by itself.
    ///
    /// # Errors
    /// If the database or the reader fails.
    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()>;

    /// The first version that has this command. Default: 1.
    fn introduced_in(command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Whether a command can enlarge the data. Other commands still run on a disk that is nearly
    /// full. Default: true.
    fn adds_data(command: &Self::Command) -> bool {
        let _ = command;
        true
    }

    /// Like [`commit`](Self::commit), but a crash may lose the whole commit until a later
    /// [`sync`](Self::sync) has ended. `next` is the first slot that it does not contain. Default:
    /// calls `commit`.
    ///
    /// If you implement it, the commit that [`open`](Self::open) finds must be durable when `open`
    /// returns. Return false if the disk has no room for the commit and the open transaction is
    /// whole. The node then adds no data, and calls it again from time to time.
    ///
    /// # Errors
    /// If the database fails.
    fn commit_unsynced(&mut self, next: Slot, mark: &[u8]) -> io::Result<bool> {
        let _ = next;
        self.commit(mark).map(|()| true)
    }

    /// Makes all commits so far durable, and then calls `done`. It is called directly after a
    /// commit, and should not wait for the disk. Default: calls `done` at once.
    fn sync(&mut self, done: SyncCallback) {
        done(Ok(()));
    }

    /// Whether to commit at the end of this slot, for example to free memory. Default: false.
    fn wants_commit(&self) -> bool {
        false
    }

    /// Gives back the space of deleted data. While the disk is nearly full, it is called about once
    /// a second, directly after a commit. Default: does nothing.
    ///
    /// # Errors
    /// If the database fails.
    fn reclaim(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// The size of the data with all changes, but without files that will soon be removed. It is
    /// called directly after a commit, and once a second. Default: `None`, for the size of its
    /// folder.
    fn bytes(&self) -> Option<u64> {
        None
    }

    /// The paths in its folder that [`open`](Self::open) creates, and that the open database never
    /// removes or replaces. The node stops if another program does, as for the folder itself.
    /// Default: none.
    fn lasting_files(&self) -> &'static [&'static str] {
        &[]
    }

    /// Answers queries on other threads, while commands continue. It must see all commands so far,
    /// unless [`hides_changes`](Self::hides_changes). Default: `None`, so that the node calls
    /// [`query`](Self::query) between commands.
    fn reader(&self) -> Option<DatabaseReader<Self::Query, Self::Answer>> {
        None
    }

    /// Whether a [`reader`](Self::reader) would miss changes until the next commit. Default: false.
    fn hides_changes(&self) -> bool {
        false
    }

    /// Whether the database is of a kind that the service has left. A node converts it at its next
    /// start: it imports an export into a new folder. Default: false.
    fn is_outdated(&self) -> bool {
        false
    }

    /// Like [`open`](Self::open), but a new database is an [outdated](Self::is_outdated) one. A
    /// node calls it only while its data directory has format 8 or 9. Default: calls `open`.
    ///
    /// # Errors
    /// As for `open`.
    fn open_outdated(config: &Self::Config, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        Self::open(config, folder)
    }

    /// Like [`open`](Self::open), for a replica outside of a node. Its commits need no syncs.
    #[doc(hidden)]
    fn open_scratch(space: &mut ScratchSpace) -> io::Result<(Self, Option<Vec<u8>>)> {
        Self::open(&Self::Config::default(), space.folder()?)
    }

    /// The values of the gauges of an actor. It is empty if they cannot be read now.
    #[doc(hidden)]
    fn read_gauges(&self) -> io::Result<Vec<f64>> {
        Ok(Vec::new())
    }

    /// The keys or rows for a report of the test kit. It is called directly after a commit.
    #[doc(hidden)]
    fn readable_data(&self) -> io::Result<Option<serde_json::Value>> {
        Ok(None)
    }

    /// Fills a new, empty database from a file of another program, and converts the data to
    /// [`VERSION`](Self::VERSION). `version` is that of the file, if the user has named it.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidInput`] with all that the user must change. Also if the disk fails.
    fn read_plain_file(&mut self, file: &Path, version: Option<u32>) -> io::Result<()> {
        let _ = (file, version);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// [`read_plain_file`](Self::read_plain_file), with counts for the report of `restore`.
    #[doc(hidden)]
    fn read_and_count_plain_file(
        &mut self,
        file: &Path,
        version: Option<u32>,
    ) -> io::Result<Option<PlainFileCounts>> {
        self.read_plain_file(file, version).map(|()| None)
    }

    /// Creates the tables of the empty database from which a cluster is founded, so that
    /// [`on_restore`](Self::on_restore) finds them. Only the founder calls it.
    #[doc(hidden)]
    fn create_schema(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Writes the last commit into a new file for other programs. The file is on the disk of the
    /// database, whose folder is deleted afterwards.
    ///
    /// # Errors
    /// If the database or the disk fails.
    fn write_plain_file(self, file: &Path) -> io::Result<()> {
        let _ = file;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Answers a query that shows a time. Default: calls [`query`](Self::query).
    ///
    /// # Errors
    /// If the database fails.
    fn query_at(&self, now: Time, query: Self::Query) -> io::Result<Self::Answer> {
        let _ = now;
        self.query(query)
    }

    /// Answers a query for a caller. Default: calls [`query_at`](Self::query_at).
    ///
    /// # Errors
    /// If the database fails.
    fn query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: Self::Query,
    ) -> io::Result<Self::Answer> {
        let _ = caller;
        self.query_at(now, query)
    }

    /// The [rule for access](paxos_core::StateMachine::allows). It must see the changes of the open
    /// transaction. With a reader, see [`DatabaseReader::with_rule`]. Default: allows all.
    ///
    /// # Errors
    /// If the database fails.
    fn allows(
        &self,
        caller: AccessContext<'_>,
        access: Access<'_, Self::Command, Self::Query>,
    ) -> io::Result<bool> {
        let _ = (caller, access);
        Ok(true)
    }

    /// The replicated time at which to call [`on_timer`](Self::on_timer). It is called for every
    /// batch. Default: never.
    ///
    /// # Errors
    /// If the database fails.
    fn next_deadline(&self) -> io::Result<Option<Time>> {
        Ok(None)
    }

    /// Called when replicated time has reached the deadline. Default: does nothing.
    ///
    /// # Errors
    /// If the database fails.
    fn on_timer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let _ = context;
        Ok(())
    }

    /// Called when the session of a client has ended. Default: does nothing.
    ///
    /// # Errors
    /// If the database fails.
    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) -> io::Result<()> {
        let _ = (context, session);
        Ok(())
    }

    /// Called when another leader has stamped the previous batch. Default: does nothing.
    ///
    /// # Errors
    /// If the database fails.
    fn on_leader_change(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let _ = context;
        Ok(())
    }

    /// Converts the data, for example its schema, when the cluster rises to version `to`: see
    /// [`StateMachine::on_upgrade`](paxos_core::StateMachine::on_upgrade). Default: does nothing.
    ///
    /// # Errors
    /// If the database fails.
    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) -> io::Result<()> {
        let _ = (context, to);
        Ok(())
    }

    /// Called on each node of a restored cluster, after it has imported the backup. Default: does
    /// nothing.
    ///
    /// # Errors
    /// If the database fails.
    fn on_restore(&mut self, first_number: u64) -> io::Result<()> {
        let _ = first_number;
        Ok(())
    }
}
