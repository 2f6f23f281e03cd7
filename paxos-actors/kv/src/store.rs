//! Makes a service with a database of a [`KvService`].

use std::io::{self, BufRead, Write};
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fjall::Slice;
use parking_lot::Mutex;
use paxos_actors::database::{DatabaseReader, QueryContext, QueryLimits, SyncCallback};
use paxos_actors::internal::{ContentHash, ScratchSpace, limit_between_commands, limit_of_rule};
use paxos_actors::macro_support::ActorTable;
use paxos_actors::service::{SessionId, Slot};
use paxos_actors::{
    Access, AccessContext, Context, DiskStateMachine, Encoding, ServiceRefusal, Time,
};

use crate::changes::{ChangedKey, Changes};
use crate::export::{KvView, read_entry};
use crate::files::ChangeBatch;
use crate::layers::LayeredState;
use crate::memory_tree::MemoryTree;
use crate::reader::KvReader;
use crate::service::KvService;
use crate::transaction::{KeyWrite, KvTransaction};
use crate::tree::{AnyTree, Tree};

/// The folder of the tree within that of the database.
const TREE: &str = "keys";

/// Changes go to the tree at each sync, and once they take this much memory. With usual values, the
/// default interval of syncs comes first, so that they make no small tables in between.
const BATCH_BYTES: usize = 48 << 20;

/// The memory of a change besides its key and its value.
const CHANGE_BYTES: usize = 64;

/// A deletion reaches the tree after this time at the latest, so that its space is given back.
const DELETION_DELAY: Duration = Duration::from_secs(10);

/// The store of the service `S`. Use it as `OnDisk<KvStore<S>>`.
pub struct KvStore<S> {
    /// The changes that the tree has not been given.
    changes: Changes,
    bytes: usize,
    deletions: u64,
    first_deletion: Option<Instant>,
    /// The time of the first change of which the tree has had no preview.
    first_unseen: Mutex<Option<Instant>>,
    /// The applied position of the last commit, unless the tree has been given it.
    applied_position: Option<Slice>,
    /// Whether a rewrite of the tree could free space.
    has_garbage: bool,
    queries: QueryLimits,
    tree: Arc<dyn AnyTree>,
    service: PhantomData<fn() -> S>,
}

/// The settings of a [`KvStore`] on one node. They change no result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KvConfig {
    /// The size of the cache for reads. Default: 64 MiB.
    pub cache_bytes: u64,
    /// The threads and the time of queries.
    pub queries: QueryLimits,
}

impl Default for KvConfig {
    fn default() -> Self {
        KvConfig { cache_bytes: 64 << 20, queries: QueryLimits::default() }
    }
}

impl<S: KvService> KvStore<S> {
    /// Whether a folder has a database of this kind.
    pub fn is_in(folder: &Path) -> bool {
        folder.join(TREE).exists()
    }

    /// Reads the present state, for example in an invariant of a test.
    ///
    /// # Errors
    /// If the disk fails, or the function refuses.
    pub fn read<T>(
        &self,
        read: impl FnOnce(&KvReader) -> Result<T, ServiceRefusal>,
    ) -> io::Result<T> {
        let reader = KvReader::new(self.state(), None);
        Ok(reader.outcome(read(&reader))??)
    }

    /// Writes each item into a new store that no node uses, as in `Program::convert_from`. The data
    /// must have the form of the newest version of the service.
    ///
    /// # Errors
    /// If the disk fails, or the function refuses.
    pub fn fill<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut KvTransaction, T) -> Result<(), ServiceRefusal>,
    ) -> io::Result<()> {
        for item in items {
            self.write(|transaction| write(transaction, item))?.0?;
            self.freeze_if_large()?;
        }
        Ok(())
    }

    fn new(config: &KvConfig, tree: Arc<dyn AnyTree>) -> Self {
        KvStore {
            changes: Changes::new(),
            bytes: 0,
            deletions: 0,
            first_deletion: None,
            first_unseen: Mutex::default(),
            applied_position: None,
            has_garbage: true,
            queries: config.queries,
            tree,
            service: PhantomData,
        }
    }

    fn state(&self) -> LayeredState {
        LayeredState { changes: self.changes.clone(), below: self.tree.layers() }
    }

    /// Runs a call as a whole or not at all. Also returns its writes.
    fn write<T>(
        &mut self,
        call: impl FnOnce(&mut KvTransaction) -> Result<T, ServiceRefusal>,
    ) -> io::Result<(Result<T, ServiceRefusal>, Vec<KeyWrite>)> {
        let changes = std::mem::take(&mut self.changes);
        let below = self.tree.layers();
        let mut transaction =
            KvTransaction::new(KvReader::new(LayeredState { changes, below }, None));
        let result = call(&mut transaction);
        let result = transaction.outcome(result)?;
        if result.is_err() {
            transaction.roll_back();
        }
        let writes = std::mem::take(&mut transaction.writes);
        self.changes = transaction.into_changes();
        for write in &writes {
            self.count(write);
        }
        Ok((result, writes))
    }

    /// Like [`KvStore::write`], with the events and the digest of a context.
    fn run<T>(
        &mut self,
        context: &mut Context<'_>,
        call: impl FnOnce(&mut KvTransaction, &mut Context<'_>) -> Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        let savepoint = context.savepoint();
        let (result, writes) = self.write(|transaction| call(transaction, context))?;
        if result.is_err() {
            context.roll_back(savepoint);
        }
        for KeyWrite { key, value, content, .. } in writes {
            match (value, content) {
                (Some(value), Some(content)) => context.add_value_to_digest(&key, &value, content),
                (Some(value), None) => context.add_to_digest(&[&key, &value]),
                (None, _) => context.add_to_digest(&[&key]),
            }
        }
        Ok(result)
    }

    fn count(&mut self, KeyWrite { key, value, replaced, .. }: &KeyWrite) {
        let size = |value: &Option<Slice>| {
            CHANGE_BYTES + key.len() + value.as_ref().map_or(0, |value| value.len())
        };
        self.bytes = self.bytes + size(value) - replaced.as_ref().map_or(0, size);
        self.has_garbage = true;
        self.first_unseen.get_mut().get_or_insert_with(Instant::now);
        if value.is_none() {
            self.deletions += 1;
            self.first_deletion.get_or_insert_with(Instant::now);
        }
    }

    /// Gives the changes to the tree. Call it directly after a commit, or within an import.
    fn freeze(&mut self) -> io::Result<()> {
        if self.applied_position.is_none() && self.changes.is_empty() {
            return Ok(());
        }
        self.deletions = 0;
        self.first_deletion = None;
        *self.first_unseen.get_mut() = None;
        let changes = std::mem::take(&mut self.changes);
        let bytes = std::mem::take(&mut self.bytes);
        let applied_position = self.applied_position.take();
        self.tree.add(ChangeBatch {
            changes,
            bytes: bytes + applied_position.as_ref().map_or(0, |position| position.len()),
            applied_position,
        })
    }

    /// Whether the changes have waited long enough with deletions, or with much shorter values.
    fn would_free_space(&self) -> bool {
        if self.first_unseen.lock().take_if(|at| at.elapsed() >= DELETION_DELAY).is_some() {
            self.tree.preview(self.changes.clone());
        }
        self.first_deletion.is_some_and(|at| at.elapsed() >= DELETION_DELAY)
            || self.tree.wants_batch()
    }

    /// Bounds the memory while a new store is filled.
    fn freeze_if_large(&mut self) -> io::Result<()> {
        if self.bytes >= BATCH_BYTES {
            self.tree.await_durable()?;
            self.freeze()?;
        }
        Ok(())
    }

    /// `None` if the rule denies the query.
    fn answer(
        reader: &KvReader,
        context: &QueryContext,
        query: S::Query,
    ) -> Result<Option<S::Answer>, ServiceRefusal> {
        let allows = context.ask_rule(|caller| S::allows(reader, caller, Access::Query(&query)))?;
        allows.then(|| S::query(reader, context, query)).transpose()
    }
}

impl<S: KvService> DiskStateMachine for KvStore<S> {
    const NAME: &'static str = S::NAME;
    const VERSION: u32 = S::VERSION;
    const ENCODING: Encoding = S::ENCODING;
    const ACTOR: Option<&'static ActorTable> = S::ACTOR;
    /// For an export and a compaction.
    const SPARE_COPIES: u64 = 2;
    const DIGESTS_ALL_WRITES: bool = true;
    type Config = KvConfig;
    type View = KvView;
    type Command = S::Command;
    type Reply = S::Reply;
    type Query = S::Query;
    type Answer = S::Answer;

    fn open(config: &KvConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        let (tree, applied_position) = Tree::open(&folder.join(TREE), config.cache_bytes)?;
        Ok((Self::new(config, Arc::new(tree)), applied_position))
    }

    fn open_scratch(space: &mut ScratchSpace) -> io::Result<(Self, Option<Vec<u8>>)> {
        let tree = space.memory::<MemoryTree>();
        let applied_position = tree.applied_position();
        Ok((Self::new(&KvConfig::default(), tree), applied_position))
    }

    fn apply(&mut self, context: &mut Context<'_>, command: S::Command) -> io::Result<S::Reply> {
        let reply = self.run(context, |transaction, context| {
            ServiceRefusal::unless_error_reply(S::ACTOR, S::apply(transaction, context, command)?)
        })?;
        Ok(reply.or_else(ServiceRefusal::into_error_reply)?)
    }

    fn query(&self, query: S::Query) -> io::Result<S::Answer> {
        self.query_at(Time(0), query)
    }

    fn query_at(&self, now: Time, query: S::Query) -> io::Result<S::Answer> {
        self.query_for(AccessContext::new("", S::VERSION), now, query)
    }

    fn query_for(
        &self,
        caller: AccessContext<'_>,
        now: Time,
        query: S::Query,
    ) -> io::Result<S::Answer> {
        let context = QueryContext::new(now, self.queries.time).with_caller(caller);
        let reader = KvReader::new(self.state(), Some(context.clone()));
        Ok(reader.outcome(S::query(&reader, &context, query))??)
    }

    fn allows(
        &self,
        caller: AccessContext<'_>,
        access: Access<'_, S::Command, S::Query>,
    ) -> io::Result<bool> {
        let reader = KvReader::new(self.state(), limit_of_rule(self.queries, access));
        Ok(ServiceRefusal::logged("allows", reader.outcome(S::allows(&reader, caller, access))?))
    }

    fn read_gauges(&self) -> io::Result<Vec<f64>> {
        let reader = KvReader::new(self.state(), Some(limit_between_commands(self.queries)));
        Ok(ServiceRefusal::logged("a gauge", reader.outcome(S::read_gauges(&reader))?))
    }

    fn reader(&self) -> Option<DatabaseReader<S::Query, S::Answer>> {
        let state = self.state();
        Some(DatabaseReader::with_rule(self.queries, move |context, query| {
            let reader = KvReader::new(state.clone(), Some(context.clone()));
            Ok(reader.outcome(Self::answer(&reader, context, query))??)
        }))
    }

    fn commit(&mut self, applied_position: &[u8]) -> io::Result<()> {
        self.applied_position = Some(applied_position.into());
        self.freeze()?;
        self.tree.await_durable()
    }

    fn commit_unsynced(&mut self, _: Slot, applied_position: &[u8]) -> io::Result<bool> {
        self.applied_position = Some(applied_position.into());
        let committed = if self.wants_commit() { self.freeze() } else { self.tree.check() };
        committed.map(|()| true)
    }

    fn sync(&mut self, done: SyncCallback) {
        match self.freeze() {
            Ok(()) => self.tree.when_durable(done),
            Err(error) => done(Err(error)),
        }
    }

    fn wants_commit(&self) -> bool {
        // The commit reports the fault of a thread, also on an idle node.
        self.bytes >= BATCH_BYTES
            || self.tree.check().is_err()
            || self.would_free_space() && self.tree.takes_deletions(self.deletions)
    }

    fn lasting_files(&self) -> &'static [&'static str] {
        &[TREE]
    }

    fn bytes(&self) -> Option<u64> {
        Some(self.tree.bytes() + self.bytes as u64)
    }

    fn reclaim(&mut self) -> io::Result<()> {
        if self.has_garbage && self.tree.takes_deletions(self.deletions) {
            self.has_garbage = false;
            self.freeze()?;
            self.tree.request_rewrite();
        }
        Ok(())
    }

    fn view(&self) -> io::Result<KvView> {
        Ok(KvView(self.state()))
    }

    fn export(view: KvView, _version: u32, to: &mut dyn Write) -> io::Result<()> {
        view.export(to).map(drop)
    }

    fn export_and_hash(
        view: KvView,
        _version: u32,
        to: &mut dyn Write,
    ) -> io::Result<Option<ContentHash>> {
        view.export(to).map(Some)
    }

    fn readable_data(&self) -> io::Result<Option<serde_json::Value>> {
        self.view()?.to_json().map(Some)
    }

    fn import(&mut self, _version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        while let Some((key, value)) = read_entry(from)? {
            let replaced = self.changes.insert(ChangedKey::new(key.clone()), Some(value.clone()));
            self.count(&KeyWrite { key, value: Some(value), content: None, replaced });
            self.freeze_if_large()?;
        }
        Ok(())
    }

    fn adds_data(command: &S::Command) -> bool {
        S::adds_data(command)
    }

    fn introduced_in(command: &S::Command) -> u32 {
        S::introduced_in(command)
    }

    fn next_deadline(&self) -> io::Result<Option<Time>> {
        self.read(|reader| Ok(ServiceRefusal::logged("next_deadline", S::next_deadline(reader))))
    }

    fn on_timer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.run(context, S::on_timer).map(|result| ServiceRefusal::logged("on_timer", result))
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, session: SessionId) -> io::Result<()> {
        self.run(context, |transaction, context| S::on_session_end(transaction, context, session))
            .map(|result| ServiceRefusal::logged("on_session_end", result))
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.run(context, S::on_leader_change)
            .map(|result| ServiceRefusal::logged("on_leader_change", result))
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) -> io::Result<()> {
        self.run(context, |transaction, context| S::on_upgrade(transaction, context, to))?
            .map_err(|refusal| refusal.of_upgrade(to))
    }

    fn on_restore(&mut self, first_number: u64) -> io::Result<()> {
        Ok(self.write(|transaction| S::on_restore(transaction, first_number))?.0?)
    }
}
