//! Moves a node from redb to the ready store. Both give the same replies and the same exports.
//!
//! Nodes compare those, but not each change, because nodes on redb could not take part.

use std::io::{self, BufRead, Write};
use std::path::Path;

use paxos_actors::database::{DatabaseReader, SyncCallback};
use paxos_actors::service::Slot;
use paxos_actors::{Context, DiskStateMachine, Encoding};
use paxos_kv::{KvConfig, KvStore, KvView};

use crate::entries::Entries;
use crate::messages::{StoreCommand, StoreQuery, StoreReply};
use crate::on_redb::{self, Store, StoreConfig};

type ReadyStore = KvStore<Entries>;

/// The database that the folder of a node has. Once the cluster has switched, a new one is the
/// ready store.
#[non_exhaustive]
pub enum EitherStore {
    Redb(Box<Store>),
    Ready(Box<ReadyStore>),
}

#[non_exhaustive]
pub enum EitherView {
    Redb(Box<redb::ReadTransaction>),
    Ready(KvView),
}

/// Evaluates an expression with the store of either kind.
macro_rules! either {
    ($either:expr, $store:ident => $call:expr) => {
        match $either {
            EitherStore::Redb($store) => $call,
            EitherStore::Ready($store) => $call,
        }
    };
}

impl EitherStore {
    /// Release 0.2.0 may have left an empty file of redb beside a ready store.
    fn open_as(
        is_redb: bool,
        config: &KvConfig,
        folder: &Path,
    ) -> io::Result<(Self, Option<Vec<u8>>)> {
        if is_redb && !ReadyStore::is_in(folder) {
            let config = StoreConfig { cache_bytes: config.cache_bytes as usize };
            return Store::open(&config, folder)
                .map(|(store, position)| (Self::Redb(store.into()), position));
        }
        ReadyStore::open(config, folder)
            .map(|(store, position)| (Self::Ready(store.into()), position))
    }
}

impl DiskStateMachine for EitherStore {
    const NAME: &'static str = Store::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = Store::VERSION;
    const SPARE_COPIES: u64 = ReadyStore::SPARE_COPIES;
    type Config = KvConfig;
    type View = EitherView;
    type Command = StoreCommand;
    type Reply = StoreReply;
    type Query = StoreQuery;
    type Answer = Vec<(String, String)>;

    fn open(config: &KvConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        Self::open_as(folder.join(on_redb::FILE).try_exists()?, config, folder)
    }

    fn open_outdated(config: &KvConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        Self::open_as(true, config, folder)
    }

    fn is_outdated(&self) -> bool {
        matches!(self, Self::Redb(_))
    }

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: StoreCommand,
    ) -> io::Result<StoreReply> {
        // Peers on redb add nothing to the digest, and the service has no events.
        let savepoint = context.savepoint();
        let reply = either!(self, store => store.apply(context, command));
        context.roll_back(savepoint);
        reply
    }

    fn query(&self, query: StoreQuery) -> io::Result<Self::Answer> {
        either!(self, store => store.query(query))
    }

    fn reader(&self) -> Option<DatabaseReader<StoreQuery, Self::Answer>> {
        either!(self, store => store.reader())
    }

    fn adds_data(command: &StoreCommand) -> bool {
        command.adds_data()
    }

    fn commit(&mut self, position: &[u8]) -> io::Result<()> {
        either!(self, store => store.commit(position))
    }

    fn commit_unsynced(&mut self, next: Slot, position: &[u8]) -> io::Result<bool> {
        either!(self, store => store.commit_unsynced(next, position))
    }

    fn sync(&mut self, done: SyncCallback) {
        either!(self, store => store.sync(done));
    }

    fn wants_commit(&self) -> bool {
        either!(self, store => store.wants_commit())
    }

    fn reclaim(&mut self) -> io::Result<()> {
        either!(self, store => store.reclaim())
    }

    fn lasting_files(&self) -> &'static [&'static str] {
        either!(self, store => store.lasting_files())
    }

    fn bytes(&self) -> Option<u64> {
        either!(self, store => store.bytes())
    }

    fn view(&self) -> io::Result<EitherView> {
        match self {
            Self::Redb(store) => store.view().map(|view| EitherView::Redb(view.into())),
            Self::Ready(store) => store.view().map(EitherView::Ready),
        }
    }

    fn export(view: EitherView, version: u32, to: &mut dyn Write) -> io::Result<()> {
        match view {
            EitherView::Redb(view) => Store::export(*view, version, to),
            EitherView::Ready(view) => ReadyStore::export(view, version, to),
        }
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        either!(self, store => store.import(version, from))
    }
}
