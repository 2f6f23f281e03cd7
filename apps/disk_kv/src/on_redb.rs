//! The same service on redb, as release 0.2.0 has it. It shows how to implement
//! [`DiskStateMachine`] for a database of your choice.

use std::io::{self, BufRead, Write};
use std::ops::Bound;
use std::path::Path;

use paxos_actors::database::DatabaseDamage;
use paxos_actors::{Context, DiskStateMachine, Encoding};
use redb::{ReadTransaction, ReadableDatabase, ReadableTable, Table, TableDefinition};

use crate::messages::{ENTRY_MAX, StoreCommand, StoreQuery, StoreReply, VERSION};

pub(crate) const FILE: &str = "store.redb";

/// Each value has a checksum, because redb verifies its own only in a scan of the whole file.
const ENTRIES: TableDefinition<&str, (u32, &[u8])> = TableDefinition::new("entries");
const APPLIED_POSITION: TableDefinition<(), &[u8]> = TableDefinition::new("mark");

type Entries<'a> = Table<'a, &'static str, (u32, &'static [u8])>;

pub struct StoreConfig {
    pub cache_bytes: usize,
}

impl Default for StoreConfig {
    fn default() -> Self {
        StoreConfig { cache_bytes: 64 << 20 }
    }
}

pub struct Store {
    /// Has all changes since the last commit. It is dropped before the database.
    open: Option<redb::WriteTransaction>,
    database: redb::Database,
}

impl Store {
    pub fn get(&self, key: &str) -> io::Result<Option<String>> {
        let entries = self.entries()?;
        let stored = entries.get(key).map_err(in_command)?;
        stored.map(|stored| verified(key, stored.value()).map(str::to_owned)).transpose()
    }

    pub fn set(&mut self, key: &str, value: Option<&str>) -> io::Result<StoreReply> {
        match value {
            Some(value) if key.len() + value.len() > ENTRY_MAX => return Ok(StoreReply::TooLarge),
            Some(value) => insert(&mut self.entries()?, key, value)?,
            None => drop(self.entries()?.remove(key).map_err(in_command)?),
        }
        Ok(StoreReply::Done)
    }

    fn entries(&self) -> io::Result<Entries<'_>> {
        let open = self.open.as_ref().ok_or_else(|| failed("a commit has failed"))?;
        open.open_table(ENTRIES).map_err(in_command)
    }
}

impl DiskStateMachine for Store {
    const NAME: &'static str = "disk_kv";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = VERSION;
    type Config = StoreConfig;
    type View = ReadTransaction;
    type Command = StoreCommand;
    type Reply = StoreReply;
    type Query = StoreQuery;
    type Answer = Vec<(String, String)>;

    fn open(config: &StoreConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        let mut builder = redb::Builder::new();
        let database = builder.set_cache_size(config.cache_bytes).create(folder.join(FILE));
        let database = database.map_err(failed)?;
        let open = database.begin_write().map_err(failed)?;
        let table = open.open_table(APPLIED_POSITION).map_err(failed)?;
        let position = table.get(()).map_err(failed)?.map(|position| position.value().to_vec());
        drop(table);
        open.open_table(ENTRIES).map_err(failed)?;
        Ok((Store { open: Some(open), database }, position))
    }

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: StoreCommand,
    ) -> io::Result<StoreReply> {
        let reply = match command {
            StoreCommand::Put { key, value } => self.set(&key, Some(&value)),
            StoreCommand::Append { key, value } => {
                self.set(&key, Some(&(self.get(&key)?.unwrap_or_default() + &value)))
            }
            StoreCommand::Delete { key } => self.set(&key, None),
            StoreCommand::CompareAndSet { key, expected, value } => match self.get(&key)? {
                present if present == expected => self.set(&key, value.as_deref()),
                present => Ok(StoreReply::Differs { present }),
            },
        }?;
        Ok(reply.in_version(context.version)?)
    }

    fn adds_data(command: &StoreCommand) -> bool {
        command.adds_data()
    }

    fn query(&self, query: StoreQuery) -> io::Result<Vec<(String, String)>> {
        let (from, to, limit) = match &query {
            StoreQuery::Get { key } => (key, Bound::Included(key.as_str()), 1),
            StoreQuery::Range { from, to, limit } => {
                (from, to.as_deref().map_or(Bound::Unbounded, Bound::Excluded), *limit)
            }
        };
        let entries = self.entries()?;
        let mut found = Vec::new();
        let mut bytes = 0;
        for entry in entries.range((Bound::Included(from.as_str()), to)).map_err(failed)? {
            if found.len() == limit || bytes >= ENTRY_MAX {
                break;
            }
            let (key, value) = entry.map_err(failed)?;
            let key = key.value();
            let value = verified(key, value.value())?;
            bytes += key.len() + value.len() + 8;
            found.push((key.to_owned(), value.to_owned()));
        }
        Ok(found)
    }

    fn commit(&mut self, position: &[u8]) -> io::Result<()> {
        let mut open = self.open.take().ok_or_else(|| failed("a commit has failed"))?;
        open.open_table(APPLIED_POSITION).map_err(failed)?.insert((), position).map_err(failed)?;
        // Otherwise redb would read the whole file after a crash.
        open.set_quick_repair(true);
        open.commit().map_err(failed)?;
        self.open = Some(self.database.begin_write().map_err(failed)?);
        Ok(())
    }

    fn lasting_files(&self) -> &'static [&'static str] {
        &[FILE]
    }

    fn view(&self) -> io::Result<ReadTransaction> {
        self.database.begin_read().map_err(failed)
    }

    fn export(view: ReadTransaction, _version: u32, to: &mut dyn Write) -> io::Result<()> {
        for entry in view.open_table(ENTRIES).map_err(failed)?.iter().map_err(failed)? {
            let (key, value) = entry.map_err(failed)?;
            for text in [key.value(), verified(key.value(), value.value())?] {
                to.write_all(&(text.len() as u32).to_le_bytes())?;
                to.write_all(text.as_bytes())?;
            }
        }
        Ok(())
    }

    fn import(&mut self, _version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        let mut entries = self.entries()?;
        while !from.fill_buf()?.is_empty() {
            insert(&mut entries, &read_text(from)?, &read_text(from)?)?;
        }
        Ok(())
    }
}

fn insert(entries: &mut Entries<'_>, key: &str, value: &str) -> io::Result<()> {
    let value = value.as_bytes();
    entries.insert(key, (checksum(key, value), value)).map(drop).map_err(in_command)
}

fn verified<'a>(key: &str, (sum, value): (u32, &'a [u8])) -> io::Result<&'a str> {
    match str::from_utf8(value) {
        Ok(text) if sum == checksum(key, value) => Ok(text),
        _ => Err(DatabaseDamage::new(format!("the entry {key:?} is damaged")).into()),
    }
}

fn checksum(key: &str, value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key.as_bytes()), value)
}

fn read_text(from: &mut dyn BufRead) -> io::Result<String> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
    from.read_exact(&mut bytes)?;
    String::from_utf8(bytes).map_err(failed)
}

/// The node must recognise a fault of the disk, or it would blame the command.
fn in_command(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        error @ redb::Error::Corrupted(_) => DatabaseDamage::new(error).into(),
        error => failed(error),
    }
}

fn failed(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}
