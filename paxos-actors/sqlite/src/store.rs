//! Makes a service with a database of a [`SqlService`].

use std::any::TypeId;
use std::cell::{Cell, RefCell};
use std::io::{self, BufRead, Write};
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use paxos_actors::database::{DatabaseReader, QueryContext, QueryLimits, SyncCallback};
use paxos_actors::internal::{
    PlainFileCounts, ScratchSpace, limit_between_commands, limit_of_rule,
};
use paxos_actors::macro_support::ActorTable;
use paxos_actors::service::{SessionId, Slot};
use paxos_actors::{
    Access, AccessContext, Context, DiskStateMachine, Encoding, ServiceRefusal, Time,
};

use crate::checkpoints::Checkpointer;
use crate::connection::SyncMode;
use crate::errors::failed;
use crate::export::{self, SqlView};
use crate::ffi::LongWork;
use crate::guard::CallGuard;
use crate::plain::{self, invalid};
use crate::readers::Readers;
use crate::schema::Schema;
use crate::service::SqlService;
use crate::sql::{SqlReader, SqlTransaction};
use crate::unused_space::UnusedSpace;
use crate::writer::{CallSize, Writer};

const FILE: &str = "data.sqlite";
const WAL_FILE: &str = "data.sqlite-wal";

/// The store of the service `S`. Use it as `OnDisk<SqlStore<S>>`.
pub struct SqlStore<S> {
    readers: Arc<Readers>,
    checkpointer: Checkpointer,
    syncs: SyncMode,
    unused: UnusedSpace,
    /// It closes last, and then copies the write-ahead log. A read may have to repeat calls.
    writer: RefCell<Writer>,
    /// Each open view has a clone.
    views: Arc<()>,
    /// The last migration that a commit has.
    committed_version: u32,
    /// Whether `S::allows` has turned out to be the default, which needs no reader.
    has_no_rule: Cell<bool>,
    queries: QueryLimits,
    service: PhantomData<fn() -> S>,
}

/// The settings of a [`SqlStore`] on one node. They change no result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SqlConfig {
    /// The size of the cache for commands. Default: 64 MiB.
    pub cache_bytes: u64,
    /// The threads and the time of queries. Each thread has a cache of 8 MiB.
    pub queries: QueryLimits,
    /// The most bytes of all temporary files of one query. Default: 512 MiB.
    pub temporary_bytes: u64,
}

impl Default for SqlConfig {
    fn default() -> Self {
        SqlConfig {
            cache_bytes: 64 << 20,
            queries: QueryLimits::default(),
            temporary_bytes: 512 << 20,
        }
    }
}

impl<S: SqlService> SqlStore<S> {
    /// Reads the present state, for example in an invariant of a test.
    ///
    /// # Errors
    /// If the disk fails, or the function refuses.
    pub fn read<T>(
        &self,
        read: impl FnOnce(&SqlReader<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<T> {
        Ok(self.writer.borrow_mut().read(CallGuard::default(), read)??)
    }

    /// Writes each item into a new store that no node uses, as in `Program::convert_from`. All
    /// migrations run first. The items are one transaction, without a limit of steps.
    ///
    /// # Errors
    /// If the disk fails, or a migration or the function refuses.
    pub fn fill<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&SqlTransaction<'_>, T) -> Result<(), ServiceRefusal>,
    ) -> io::Result<()> {
        self.migrate_offline(S::VERSION)?;
        Ok(self.writer.get_mut().run_offline(None, |transaction| {
            items.into_iter().try_for_each(|item| write(transaction, item))
        })??)
    }

    fn open_with(
        config: &SqlConfig,
        folder: &Path,
        syncs: SyncMode,
    ) -> io::Result<(Self, Option<Vec<u8>>)> {
        let file = folder.join(FILE);
        let (mut writer, applied_position) = Writer::open(&file, config.cache_bytes, syncs)?;
        let checkpointer = Checkpointer::start(&file, &mut writer.connection.raw, syncs)?;
        let crowded_commits = checkpointer.crowded_commits.clone();
        let store = SqlStore {
            readers: Arc::new(Readers::new(file, config.temporary_bytes, crowded_commits)),
            checkpointer,
            syncs,
            unused: UnusedSpace::new(),
            committed_version: writer.position.version,
            writer: RefCell::new(writer),
            views: Arc::default(),
            has_no_rule: Cell::new(false),
            queries: config.queries,
            service: PhantomData,
        };
        Ok((store, applied_position))
    }

    fn migrate_offline(&mut self, last: u32) -> io::Result<()> {
        let writer = self.writer.get_mut();
        for to in writer.position.version + 1..=last {
            writer.run_offline(None, |transaction| S::migrate(transaction, to))?.map_err(
                |refusal| invalid(format_args!("the migration to version {to} fails: {refusal}")),
            )?;
            writer.position.version = to;
        }
        Ok(())
    }

    /// Runs the migrations up to a version in another, empty database.
    fn schema_of(&self, version: u32) -> io::Result<Schema> {
        let folder = tempfile::tempdir_in(self.readers.file.with_file_name(""))?;
        let (mut store, _) = Self::open(&SqlConfig::default(), folder.path())?;
        store.migrate_offline(version)?;
        Ok(store.writer.get_mut().connection.schema.take())
    }

    fn version(&self) -> u32 {
        self.writer.borrow().position.version
    }

    /// `None` if the rule denies the query.
    fn answer(
        reader: &SqlReader<'_>,
        context: &QueryContext,
        query: S::Query,
    ) -> Result<Option<S::Answer>, ServiceRefusal> {
        let allows = context.ask_rule(|caller| S::allows(reader, caller, Access::Query(&query)))?;
        allows.then(|| S::query(reader, context, query)).transpose()
    }

    /// Runs the migrations up to the version of the context.
    fn migrate(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let writer = self.writer.get_mut();
        for to in writer.position.version + 1..=context.version {
            let migrated = writer.run(context, CallSize::Migration, move |transaction, _| {
                S::migrate(transaction, to)
            });
            migrated?.map_err(|refusal| refusal.of_upgrade(to))?;
            writer.position.version = to;
        }
        Ok(())
    }

    fn run<T>(
        &mut self,
        context: &mut Context<'_>,
        call: impl Fn(&SqlTransaction<'_>, &mut Context<'_>) -> Result<T, ServiceRefusal>
        + Send
        + 'static,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        self.migrate(context)?;
        let size = CallSize::Limited {
            steps_max: S::steps_max(context.version),
            schema_steps_max: S::schema_steps_max(context.caller()),
        };
        self.writer.get_mut().run(context, size, call)
    }
}

impl<S: SqlService> DiskStateMachine for SqlStore<S> {
    const NAME: &'static str = S::NAME;
    const VERSION: u32 = S::VERSION;
    const ENCODING: Encoding = S::ENCODING;
    const ACTOR: Option<&'static ActorTable> = S::ACTOR;
    /// For an export, and the write-ahead log meanwhile.
    const SPARE_COPIES: u64 = 2;
    const HAS_PLAIN_FILES: bool = true;
    const DIGESTS_ALL_WRITES: bool = true;
    // Each digest contains the version of SQLite.
    const DIGEST_VERSION: u32 = rusqlite::ffi::SQLITE_VERSION_NUMBER as u32;
    type Config = SqlConfig;
    type View = SqlView;
    type Command = S::Command;
    type Reply = S::Reply;
    type Query = S::Query;
    type Answer = S::Answer;

    fn open(config: &SqlConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        Self::open_with(config, folder, SyncMode::Durable)
    }

    fn open_scratch(space: &mut ScratchSpace) -> io::Result<(Self, Option<Vec<u8>>)> {
        Self::open_with(&SqlConfig::default(), space.folder()?, SyncMode::Scratch)
    }

    fn apply(&mut self, context: &mut Context<'_>, command: S::Command) -> io::Result<S::Reply> {
        let apply = move |transaction: &SqlTransaction<'_>, context: &mut Context<'_>| {
            let reply = S::apply(transaction, context, command.clone())?;
            ServiceRefusal::unless_error_reply(S::ACTOR, reply)
        };
        Ok(self.run(context, apply)?.or_else(ServiceRefusal::into_error_reply)?)
    }

    fn query(&self, query: S::Query) -> io::Result<S::Answer> {
        self.query_at(Time(0), query)
    }

    fn query_at(&self, now: Time, query: S::Query) -> io::Result<S::Answer> {
        self.query_for(AccessContext::new("", self.version()), now, query)
    }

    fn query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: S::Query,
    ) -> io::Result<S::Answer> {
        let context = QueryContext::new(now, self.queries.time).with_caller(caller);
        let guard = self.readers.guard(&context);
        Ok(self.writer.borrow_mut().read(guard, |reader| S::query(reader, &context, query))??)
    }

    fn allows(
        &self,
        caller: AccessContext<'_>,
        access: Access<'_, S::Command, S::Query>,
    ) -> io::Result<bool> {
        if self.has_no_rule.get() {
            return Ok(true);
        }
        // Before the first migration, there are neither tables nor events. The node asks again.
        if matches!(access, Access::Watch(_)) && self.version() == 0 {
            return Ok(true);
        }
        let guard = || match limit_of_rule(self.queries, access) {
            Some(context) => self.readers.guard(&context),
            None => CallGuard::default(),
        };
        let allows = self.writer.borrow_mut().read_for_hook(guard, |reader| {
            let allows = S::allows(reader, caller, access);
            self.has_no_rule.set(reader.service_without_rule.get() == Some(TypeId::of::<S>()));
            allows
        })?;
        Ok(ServiceRefusal::logged("allows", allows))
    }

    fn read_gauges(&self) -> io::Result<Vec<f64>> {
        // Before the first migration, there are no tables.
        if self.version() == 0 {
            return Ok(Vec::new());
        }
        let guard = || self.readers.guard(&limit_between_commands(self.queries));
        let values = self.writer.borrow_mut().read_for_hook(guard, S::read_gauges)?;
        Ok(ServiceRefusal::logged("a gauge", values))
    }

    fn reader(&self) -> Option<DatabaseReader<S::Query, S::Answer>> {
        let readers = self.readers.clone();
        Some(DatabaseReader::with_rule(self.queries, move |context, query| {
            readers.answer(context, |reader, context| Self::answer(reader, context, query))
        }))
    }

    fn hides_changes(&self) -> bool {
        self.writer.borrow().has_uncommitted() || self.version() != self.committed_version
    }

    fn commit(&mut self, applied_position: &[u8]) -> io::Result<()> {
        if self.commit_unsynced(Slot(0), applied_position)? {
            self.checkpointer.sync()
        } else {
            Err(io::ErrorKind::StorageFull.into())
        }
    }

    fn commit_unsynced(&mut self, next: Slot, applied_position: &[u8]) -> io::Result<bool> {
        let writer = self.writer.get_mut();
        let _work = writer.has_long_call.then(|| LongWork::on(&self.readers.file));
        writer.position.next = next;
        let should_shrink = self.unused.take_notable();
        if !writer.commit(applied_position)? {
            return Ok(false);
        }
        self.committed_version = writer.position.version;
        let has_export = Arc::strong_count(&self.views) > 1;
        self.checkpointer.on_commit(has_export)?;
        if should_shrink && !has_export && self.checkpointer.truncate_if_quick() {
            self.unused.on_shrunk();
        }
        Ok(true)
    }

    fn sync(&mut self, done: SyncCallback) {
        self.checkpointer.sync_later(done);
    }

    fn wants_commit(&self) -> bool {
        // The commit reports the fault of the thread, also on an idle node.
        let writer = self.writer.borrow();
        writer.wants_commit()
            || self.checkpointer.has_failed()
            || self.unused.is_notable(&writer.connection.raw, &self.readers.file)
    }

    fn lasting_files(&self) -> &'static [&'static str] {
        &[FILE, WAL_FILE]
    }

    fn bytes(&self) -> Option<u64> {
        // A node calls this once a second, also while it is idle.
        self.readers.cursors.remove_idle();
        self.writer.borrow().bytes().ok()
    }

    fn reclaim(&mut self) -> io::Result<()> {
        if !self.writer.get_mut().has_uncommitted() {
            self.checkpointer.truncate();
        }
        Ok(())
    }

    fn view(&self) -> io::Result<SqlView> {
        SqlView::open(&self.readers.file, self.views.clone())
    }

    fn export(view: SqlView, _version: u32, to: &mut dyn Write) -> io::Result<()> {
        view.export(to)
    }

    fn readable_data(&self) -> io::Result<Option<serde_json::Value>> {
        self.view()?.to_json().map(Some).map_err(failed)
    }

    fn import(&mut self, _version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        let writer = self.writer.get_mut();
        (writer.position.version, writer.position.engine) =
            export::import(&self.readers.file, self.syncs, from)?;
        writer.load_schema()
    }

    fn read_plain_file(&mut self, file: &Path, version: Option<u32>) -> io::Result<()> {
        self.read_and_count_plain_file(file, version).map(drop)
    }

    fn read_and_count_plain_file(
        &mut self,
        file: &Path,
        version: Option<u32>,
    ) -> io::Result<Option<PlainFileCounts>> {
        let newest = S::VERSION;
        let version = version.or(S::FILE_VERSION).filter(|version| (1..=newest).contains(version));
        let version = version.ok_or_else(|| {
            invalid(format_args!(
                "name the last migration that its schema has with --schema-version, from 1 to \
                 {newest}"
            ))
        })?;
        let expected = self.schema_of(version)?;
        let writer = self.writer.get_mut();
        let counts = plain::read(file, &expected, writer, &self.readers.file)?;
        writer.position.version = version;
        self.migrate_offline(S::VERSION)?;
        Ok(Some(counts))
    }

    fn create_schema(&mut self) -> io::Result<()> {
        self.migrate_offline(S::VERSION)
    }

    fn write_plain_file(self, file: &Path) -> io::Result<()> {
        let store = self.readers.file.clone();
        drop(self);
        plain::write(&store, file)
    }

    fn adds_data(command: &S::Command) -> bool {
        S::adds_data(command)
    }

    fn introduced_in(command: &S::Command) -> u32 {
        S::introduced_in(command)
    }

    fn next_deadline(&self) -> io::Result<Option<Time>> {
        // The first migrations run with the first batch, and queries wait for them.
        if self.version() == 0 {
            return Ok(Some(Time(0)));
        }
        let deadline =
            self.writer.borrow_mut().read_for_hook(CallGuard::default, S::next_deadline)?;
        Ok(ServiceRefusal::logged("next_deadline", deadline))
    }

    fn on_timer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.run(context, S::on_timer).map(|result| ServiceRefusal::logged("on_timer", result))
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) -> io::Result<()> {
        self.run(context, move |transaction, context| {
            S::on_session_end(transaction, context, session)
        })
        .map(|result| ServiceRefusal::logged("on_session_end", result))
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.run(context, S::on_leader_change)
            .map(|result| ServiceRefusal::logged("on_leader_change", result))
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, _to: u32) -> io::Result<()> {
        self.migrate(context)
    }

    fn on_restore(&mut self, first_number: u64) -> io::Result<()> {
        let writer = self.writer.get_mut();
        // A restored cluster has no old log, so any SQLite may run it.
        writer.position.engine = 0;
        // Release 0.5.0 has founded clusters without tables, and their logs must replay.
        if writer.position.version == 0 {
            return Ok(());
        }
        let mut events = Vec::new();
        let mut context = Context::new(Slot(0), Time(first_number), SessionId(0), "", &mut events);
        Ok(writer.run(&mut context, CallSize::Migration, move |transaction, _| {
            S::on_restore(transaction, first_number)
        })??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Verdict<T> = Result<T, ServiceRefusal>;

    struct WithoutRule;
    struct AdminsOnly;

    impl SqlService for WithoutRule {
        const NAME: &'static str = "test";
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();

        fn apply(_: &SqlTransaction<'_>, _: &mut Context<'_>, (): ()) -> Verdict<()> {
            Ok(())
        }

        fn query(_: &SqlReader<'_>, _: &QueryContext, (): ()) -> Verdict<()> {
            Ok(())
        }
    }

    impl SqlService for AdminsOnly {
        const NAME: &'static str = "test";
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();

        fn apply(_: &SqlTransaction<'_>, _: &mut Context<'_>, (): ()) -> Verdict<()> {
            Ok(())
        }

        fn query(_: &SqlReader<'_>, _: &QueryContext, (): ()) -> Verdict<()> {
            Ok(())
        }

        fn allows(
            reader: &SqlReader<'_>,
            caller: AccessContext<'_>,
            access: Access<'_, (), ()>,
        ) -> Verdict<bool> {
            Ok(WithoutRule::allows(reader, caller, access)? && caller.is_admin())
        }
    }

    /// The verdicts for an admin and then a client, and whether the store skips the rule.
    fn verdicts<S: SqlService<Command = ()>>() -> ([bool; 2], bool) {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = SqlStore::<S>::open(&SqlConfig::default(), folder.path()).unwrap();
        let callers = ["admin/a", "client/b"].map(|identity| AccessContext::new(identity, 1));
        let allowed = callers.map(|caller| store.allows(caller, Access::Command(&())).unwrap());
        (allowed, store.has_no_rule.get())
    }

    #[test]
    fn a_store_syncs_in_a_given_folder_and_not_in_the_test_kit() {
        let level = |store: &SqlStore<WithoutRule>| -> u8 {
            let writer = store.writer.borrow();
            writer.connection.raw.query_row("PRAGMA synchronous", [], |row| row.get(0)).unwrap()
        };
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(level(&SqlStore::open(&SqlConfig::default(), folder.path()).unwrap().0), 1);
        assert_eq!(paxos_actors::OnDisk::default().inspect(level), 0);
    }

    #[test]
    fn only_the_default_rule_of_the_service_itself_is_skipped() {
        assert_eq!(verdicts::<WithoutRule>(), ([true, true], true));
        assert_eq!(verdicts::<AdminsOnly>(), ([true, false], false));
    }
}
