//! The service `counter` on the store of `disk_kv`, so that the clients and the tests of the
//! counter can use a node with a database. An increment must not run twice.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::Command;
use counter::machine::PAGE_MAX;
use counter::{Answer, CounterError, CounterService, Query};
use disk_kv::{Store, StoreConfig, StoreQuery};
use paxos_actors::{Context, DiskStateMachine, Encoding, StateMachine, Time};

use crate::ballast::ballast_of;
use crate::failures::fail_at;

/// A second after this counter was incremented, it is set to 0.
pub const TIMER: &str = "timer";

/// This counter gets the first number of a restored cluster.
pub const FIRST_NUMBER: &str = "first number";

/// A database with this mark reports none.
pub const NO_MARK: &[u8] = b"";

/// It sorts before all names of counters.
const DEADLINE: &str = "\0deadline";

/// Counters in a database.
pub struct DiskCounters {
    store: Store,
    mark: Option<Vec<u8>>,
    faults: DatabaseFaults,
}

/// What goes wrong in a database.
#[derive(Clone, Debug, Default)]
pub struct DatabaseFaults {
    /// While it is set, reads fail.
    pub fails: Arc<AtomicBool>,
    /// A planted bug: the data is committed before its position.
    pub commits_apart: bool,
    /// A planted bug: the data has an entry that no reply shows.
    pub has_extra_entry: bool,
}

impl DiskCounters {
    fn value(&self, name: &str) -> io::Result<u64> {
        if self.faults.fails.load(Ordering::Relaxed) {
            return Err(io::Error::other("an injected fault"));
        }
        self.store.get(name)?.map_or(Ok(0), |text| text.parse().map_err(io::Error::other))
    }

    fn set(&mut self, name: &str, value: u64) -> io::Result<()> {
        self.store.set(name, Some(&value.to_string())).map(drop)
    }
}

impl DiskStateMachine for DiskCounters {
    const NAME: &'static str = CounterService::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    type Config = DatabaseFaults;
    type View = <Store as DiskStateMachine>::View;
    type Command = Command;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn open(faults: &DatabaseFaults, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        let (mut store, mark) = Store::open(&StoreConfig::default(), folder)?;
        let mark = mark.filter(|mark| mark != NO_MARK);
        if faults.has_extra_entry {
            store.set("\0extra", Some("1"))?;
        }
        Ok((DiskCounters { store, mark: mark.clone(), faults: faults.clone() }, mark))
    }

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> io::Result<Self::Reply> {
        for (key, value) in ballast_of(context, &command) {
            self.store.set(&key, Some(&value))?;
        }
        let (name, value) = match command {
            Command::Incr { name, by } => (name.clone(), self.value(&name)?.wrapping_add(by)),
            Command::Set { name, value, if_value } => match self.value(&name)? {
                present if if_value.is_none_or(|expected| expected == present) => (name, value),
                present => return Ok(Err(CounterError::Differs { present })),
            },
        };
        if name == TIMER {
            self.set(DEADLINE, context.time.after(Duration::from_secs(1)).0)?;
        }
        self.set(&name, value)?;
        context.publish(&name, &value);
        fail_at(&name)?;
        Ok(Ok(value))
    }

    fn query(&self, query: Query) -> io::Result<Answer> {
        let after = match query {
            Query::Get { name } => return self.value(&name).map(Answer::Value),
            Query::List { after } => after.unwrap_or_else(|| "\u{1}".to_owned()),
        };
        let range = StoreQuery::Range { from: after + "\0", to: None, limit: PAGE_MAX };
        let counter = |(name, _): (String, _)| self.value(&name).map(|value| (name, value));
        self.store
            .query(range)?
            .into_iter()
            .map(counter)
            .collect::<Result<_, _>>()
            .map(Answer::Page)
    }

    fn next_deadline(&self) -> io::Result<Option<Time>> {
        Ok(self.store.get(DEADLINE)?.and_then(|text| text.parse().ok()).map(Time))
    }

    fn on_timer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.store.set(DEADLINE, None)?;
        context.publish(TIMER, &0u64);
        self.set(TIMER, 0)
    }

    fn on_restore(&mut self, first_number: u64) -> io::Result<()> {
        self.set(FIRST_NUMBER, first_number)
    }

    fn commit(&mut self, mark: &[u8]) -> io::Result<()> {
        if let Some(old) = self.mark.replace(mark.to_vec()).filter(|_| self.faults.commits_apart) {
            self.store.commit(&old)?;
        }
        self.store.commit(mark)
    }

    fn view(&self) -> io::Result<Self::View> {
        self.store.view()
    }

    fn export(view: Self::View, version: u32, to: &mut dyn Write) -> io::Result<()> {
        Store::export(view, version, to)
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.store.import(version, from)
    }
}
