//! A store without a node, so that a test decides when it commits, crashes and imports.
#![allow(clippy::unwrap_used, clippy::new_without_default, missing_docs, reason = "a fixture")]

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use paxos_actors::database::QueryContext;
use paxos_actors::service::{Event, SessionId, Slot};
use paxos_actors::{AccessContext, Context, DiskStateMachine, ServiceRefusal, Time};
use paxos_core::FrameworkVersion;
use paxos_sqlite::SqlStore;
use sql::{SqlCommand, SqlQuery, SqlReply, SqlText};
use tempfile::TempDir;

/// 2030-01-02 03:04:05.678 in UTC.
const DATE: Duration = Duration::from_millis(1_893_553_445_678);

pub type BareSql = BareStore<SqlStore<SqlText>>;

pub struct BareStore<D> {
    store: Option<D>,
    pub folder: TempDir,
    pub slot: u64,
    pub version: u32,
    pub framework: FrameworkVersion,
    /// `None` as in a slot of release 0.5.0.
    pub seed: Option<[u8; 32]>,
    pub identity: &'static str,
    pub events: Vec<Event>,
    /// Shows the digest of the last call.
    pub digest: String,
}

impl<D: DiskStateMachine> BareStore<D> {
    pub fn new() -> Self {
        let mut new = Self::empty();
        new.call(D::on_leader_change).unwrap();
        new
    }

    pub fn empty() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Some(D::open(&Default::default(), folder.path()).unwrap().0);
        BareStore {
            store,
            folder,
            slot: 0,
            version: 1,
            framework: FrameworkVersion::LATEST,
            seed: Some([7; 32]),
            identity: "client/ada",
            events: Vec::new(),
            digest: String::new(),
        }
    }

    pub fn store(&mut self) -> &mut D {
        self.store.as_mut().unwrap()
    }

    pub fn call<T>(&mut self, call: impl FnOnce(&mut D, &mut Context<'_>) -> T) -> T {
        self.slot += 1;
        let slot = Slot(self.slot);
        let time = Time(self.slot);
        let context = Context::new(slot, time, SessionId(1), self.identity, &mut self.events);
        let mut context = context.with_date(DATE).with_framework_version(self.framework);
        context.version = self.version;
        if let Some(seed) = self.seed {
            context = context.with_seed(seed);
        }
        let result = call(self.store.as_mut().unwrap(), &mut context);
        let savepoint = format!("{:?}", context.savepoint());
        self.digest = savepoint.split(", ").find(|part| part.starts_with("digest")).unwrap().into();
        result
    }

    /// Panics at an error that would stop a node.
    pub fn apply(&mut self, command: D::Command) -> Result<D::Reply, String> {
        self.call(|store, context| store.apply(context, command)).map_err(refusal)
    }

    pub fn query(&mut self, query: D::Query) -> Result<D::Answer, String> {
        self.store().query(query).map_err(refusal)
    }

    /// Reads the last commit, as a thread for queries does.
    pub fn read_within(&mut self, time: Duration, query: D::Query) -> Result<D::Answer, String> {
        let caller = AccessContext::new(self.identity, self.version);
        let mut context = QueryContext::new(Time(0), time).with_caller(caller);
        self.store().reader().unwrap().answer(&mut context, query).map_err(refusal)
    }

    pub fn commit(&mut self) {
        let slot = self.slot;
        assert!(self.store().commit_unsynced(Slot(slot + 1), &slot.to_le_bytes()).unwrap());
    }

    pub fn sync(&mut self) {
        self.commit();
        let (sender, receiver) = mpsc::channel();
        self.store().sync(Box::new(move |synced| sender.send(synced).unwrap()));
        receiver.recv().unwrap().unwrap();
    }

    /// Continues at the slot of the commit that has survived.
    pub fn crash(&mut self) {
        self.store = None;
        let (store, mark) = D::open(&Default::default(), self.folder.path()).unwrap();
        self.slot = mark.map_or(0, |mark| u64::from_le_bytes(mark.try_into().unwrap()));
        self.store = Some(store);
    }

    pub fn restart(&mut self) {
        self.sync();
        self.crash();
    }

    pub fn export(&mut self) -> Vec<u8> {
        self.commit();
        let mut export = Vec::new();
        D::export(self.store().view().unwrap(), self.version, &mut export).unwrap();
        export
    }

    /// Another store with the same data, as a new node gets it.
    pub fn imported(&mut self) -> Self {
        let export = self.export();
        let mut copy = Self::empty();
        copy.slot = self.slot;
        copy.version = self.version;
        copy.digest = self.digest.clone();
        copy.framework = self.framework;
        copy.identity = self.identity;
        copy.store().import(self.version, &mut &export[..]).unwrap();
        copy.restart();
        assert!(copy.export() == export, "an import has another export");
        copy
    }

    /// The bytes of its files.
    pub fn bytes(&self) -> u64 {
        fn bytes_in(path: &std::path::Path) -> u64 {
            match path.read_dir() {
                Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
                Err(_) => path
                    .metadata()
                    .map_or(0, |metadata| std::os::unix::fs::MetadataExt::blocks(&metadata) * 512),
            }
        }
        bytes_in(self.folder.path())
    }
}

impl BareSql {
    /// A store whose cluster has not switched from release 0.3.0.
    pub fn before_switch() -> Self {
        BareStore { framework: FrameworkVersion::V3, ..Self::new() }
    }

    /// Later commands come from an administrator, after the switch.
    pub fn into_admin(self) -> Self {
        BareStore { identity: "admin/ada", version: 2, framework: FrameworkVersion::LATEST, ..self }
    }
}

impl<D> BareStore<D>
where
    D: DiskStateMachine<Command = SqlCommand, Reply = SqlReply, Query = SqlQuery>,
{
    pub fn exec(&mut self, sql: &str) -> Result<SqlReply, String> {
        self.apply(command(sql))
    }

    #[track_caller]
    pub fn ok(&mut self, sql: &str) -> String {
        shown(&self.exec(sql).unwrap().rows)
    }

    #[track_caller]
    pub fn refuses(&mut self, sql: &str, reason: &str) {
        let result = self.exec(sql);
        assert!(
            result.as_ref().is_err_and(|error| error.contains(reason)),
            "{sql:.200}: {result:?}"
        );
    }
}

pub fn command(sql: &str) -> SqlCommand {
    SqlCommand::new(sql, Vec::new())
}

pub fn query(sql: &str) -> SqlQuery {
    SqlQuery::new(sql, Vec::new(), None)
}

/// Rows in the form `1 a, 2 b`.
pub fn shown(rows: &[Vec<sql::SqlValue>]) -> String {
    let row = |row: &Vec<_>| row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    rows.iter().map(row).collect::<Vec<_>>().join(", ")
}

pub fn refusal(error: io::Error) -> String {
    ServiceRefusal::within(&error)
        .unwrap_or_else(|| panic!("a node would stop: {error}"))
        .to_string()
}

/// The beginning of a statement with the table `n`, whose column `i` counts from 1.
pub fn numbers(count: usize) -> String {
    format!("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count})")
}

/// The items for the numbers below `count`, with commas between them.
pub fn list(count: usize, item: impl FnMut(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}
