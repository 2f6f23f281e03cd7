//! Opens the database of another program, and changes neither it nor its folder.
//!
//! Even a read-only connection creates `-wal` and `-shm` files. It cannot remove them, and they can
//! keep the owner of the database from writing. It also cannot roll back the journal of a killed
//! writer. In both cases, SQLite gets a copy.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rusqlite::ffi::SQLITE_READONLY_ROLLBACK;
use rusqlite::{Connection, OpenFlags, Result};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use super::{invalid, open, unreadable};

const JOURNAL: &str = "-journal";
const WAL: &str = "-wal";
const WAL_INDEX: &str = "-shm";

/// The place of the read version in the header of a database, and its value in WAL mode.
const READ_VERSION_OFFSET: u64 = 19;
const WAL_MODE: u8 = 2;

const WAL_HEADER_BYTES: u64 = 32;

/// How long another program may lock the database, and the pause between two attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// One commit of a database. Another program may still write to it.
pub(super) struct SourceDatabase {
    connection: Connection,
    /// Invariant: it outlives the connection. A process loses all its locks on a file when it
    /// closes any descriptor of that file.
    _file: File,
}

/// The `-wal` and `-shm` files of a database.
#[derive(PartialEq, Eq)]
enum WalState {
    /// One or both are missing, so no program shares the database in WAL mode.
    Incomplete,
    /// The `-wal` file has only this header. After a kill, SQLite cannot read that in place.
    OnlyHeader(Vec<u8>),
    MayBeInUse,
}

impl SourceDatabase {
    /// If it needs a copy, that goes into the folder `scratch`.
    pub(super) fn open(path: &Path, scratch: &Path) -> io::Result<Self> {
        // The journal is beside the target of a link.
        let path = path.canonicalize()?;
        let file = File::open(&path)?;
        let (connection, opened) = connect(&path, &file, scratch)?;
        check_length(&connection, &opened)?;
        Ok(SourceDatabase { connection, _file: file })
    }

    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }
}

impl WalState {
    fn of(database: &Path) -> io::Result<Self> {
        let wal = beside(database, WAL);
        if !wal.exists() || !beside(database, WAL_INDEX).exists() {
            return Ok(Self::Incomplete);
        }
        if wal.metadata()?.len() == WAL_HEADER_BYTES {
            return fs::read(wal).map(Self::OnlyHeader);
        }
        Ok(Self::MayBeInUse)
    }
}

/// Returns a connection, and the file that it reads.
fn connect(path: &Path, file: &File, scratch: &Path) -> io::Result<(Connection, PathBuf)> {
    let mut version = [0];
    file.read_at(&mut version, READ_VERSION_OFFSET)?;
    if version != [WAL_MODE] && !beside(path, WAL).exists() {
        match begin_in_place(path) {
            Err(error) if needs_rollback(&error) => {}
            begun => return Ok((begun.map_err(unreadable)?, path.to_owned())),
        }
    }
    // With this lock, no other program can roll back the journal or remove the files of WAL mode.
    // So a program that changes the database during the copy also changes their state.
    lock_shared(file)?;
    let before = WalState::of(path)?;
    if before != WalState::MayBeInUse {
        let copy = scratch.join("source.sqlite");
        copy_database(path, file, &copy)?;
        if WalState::of(path)? == before {
            fcntl_lock(file, FlockOperation::NonBlockingUnlock)?;
            return Ok((
                begin(&copy, OpenFlags::SQLITE_OPEN_READ_WRITE).map_err(unreadable)?,
                copy,
            ));
        }
        fs::remove_file(copy)?;
    }
    Ok((begin_in_place(path).map_err(unreadable)?, path.to_owned()))
}

fn begin_in_place(path: &Path) -> Result<Connection> {
    let bytes = path.as_os_str().as_encoded_bytes();
    let escaped: String = bytes.iter().map(|byte| format!("%{byte:02x}")).collect();
    let uri = format!("file:{escaped}?readonly_shm=1");
    begin(Path::new(&uri), OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI)
}

/// Opens a transaction, so that all reads see the same commit.
fn begin(path: &Path, flags: OpenFlags) -> Result<Connection> {
    let connection = open(path, flags)?;
    connection.execute_batch("BEGIN")?;
    connection.query_row("SELECT count(*) FROM sqlite_master", [], |_| Ok(()))?;
    Ok(connection)
}

fn needs_rollback(error: &rusqlite::Error) -> bool {
    error.sqlite_error().is_some_and(|error| error.extended_code.get() == SQLITE_READONLY_ROLLBACK)
}

/// The lock covers the bytes that a reader of SQLite locks.
fn lock_shared(file: &File) -> io::Result<()> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match fcntl_lock(file, FlockOperation::NonBlockingLockShared) {
            Err(Errno::AGAIN | Errno::ACCESS) if Instant::now() < deadline => {
                sleep(LOCK_RETRY_DELAY);
            }
            Err(Errno::AGAIN | Errno::ACCESS) => {
                return Err(io::Error::other("the database is locked: stop its program"));
            }
            locked => return Ok(locked?),
        }
    }
}

/// The copies are writable, whatever the permissions of the originals are.
fn copy_database(path: &Path, mut file: &File, copy: &Path) -> io::Result<()> {
    io::copy(&mut file, &mut File::create_new(copy)?)?;
    for suffix in [JOURNAL, WAL] {
        let original = beside(path, suffix);
        match File::open(&original) {
            Ok(mut from) => {
                io::copy(&mut from, &mut File::create_new(beside(copy, suffix))?)?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let original = original.display();
                let text = format!("{original} is a part of it, and must not be deleted: {error}");
                return Err(io::Error::new(error.kind(), text));
            }
        }
    }
    Ok(())
}

/// SQLite reads the missing end of a last page as zeros, and reports nothing.
fn check_length(connection: &Connection, path: &Path) -> io::Result<()> {
    let page_bytes: u32 =
        connection.pragma_query_value(None, "page_size", |row| row.get(0)).map_err(unreadable)?;
    if !path.metadata()?.len().is_multiple_of(page_bytes.into()) {
        return Err(invalid("the file is incomplete: it ends within a page"));
    }
    Ok(())
}

fn beside(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}
