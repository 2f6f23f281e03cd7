//! Turns a database file or a dump of another program into a snapshot for `restore`.

use std::fs::File;
use std::io::{self, Cursor, ErrorKind, IsTerminal, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use paxos_actors::internal::{PlainFileCounts, read_plain_file};
use paxos_core::StateMachine;
use paxos_core::internal::ClusterId;

use super::archive::{HEADER_BYTES, is_archive, is_part_of_backup};
use super::files::CheckedBackup;
use crate::cli::exit::{Exit, Fault};

/// As an argument: read stdin.
const STDIN: &str = "-";

/// In the header of SQLite, this follows the size of a page.
const WAL_MODE: u8 = 2;

/// What an argument of `restore` means to a service with plain files.
pub(super) enum RestoreInput {
    PlainFile(PathBuf),
    /// An archive in a pipe, which cannot be opened again without losing its first bytes.
    Archive(Box<dyn Read>),
    /// Any other backup, or a mistake.
    Other,
}

/// Finds out what an argument means. A plain file in a pipe is copied into the folder `scratch`.
pub(super) fn find(argument: &Path, scratch: &Path) -> Result<RestoreInput, Fault> {
    let find = || {
        if argument.as_os_str() == STDIN {
            if io::stdin().is_terminal() {
                return Ok(RestoreInput::Other);
            }
            return find_in_pipe(io::stdin(), scratch);
        }
        if argument.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
            return find_in_pipe(File::open(argument)?, scratch);
        }
        let is_plain = argument.is_file()
            && !is_part_of_backup(argument)
            && !is_archive(&read_start(File::open(argument)?)?);
        Ok(if is_plain {
            RestoreInput::PlainFile(argument.to_owned())
        } else {
            RestoreInput::Other
        })
    };
    find().map_err(|error| {
        Fault::new(exit_of(&error), format!("cannot read {}: {error}", name_of(argument).display()))
    })
}

/// How messages name an argument.
pub(super) fn name_of(argument: &Path) -> &Path {
    if argument.as_os_str() == STDIN { Path::new("stdin") } else { argument }
}

/// `version` is the schema version of the file, and `name` stands for it in errors.
pub(super) fn read<S: StateMachine>(
    file: &Path,
    name: &Path,
    version: Option<u32>,
    scratch: &Path,
) -> Result<(CheckedBackup, Option<PlainFileCounts>), Fault> {
    let cluster = ClusterId(0);
    let read = read_plain_file::<S>(cluster, file, version, scratch);
    let (snapshot, counts) = read.map_err(|error| {
        let text = format!("no cluster was created from {}: {error}", name.display());
        Fault::new(exit_of(&error), text)
    })?;
    if let Some(PlainFileCounts { tables: 0, .. }) = counts {
        return Err(Fault::usage(format!(
            "{} has no table, like the dump of a file that does not exist: check its name, or \
             create an empty cluster with `init`",
            name.display()
        )));
    }
    Ok((CheckedBackup::of_snapshot(cluster, &snapshot)?, counts))
}

/// What a cluster has taken from a plain file, in words.
pub(super) fn describe(counts: Option<PlainFileCounts>) -> String {
    let contents = "the contents of the database";
    let Some(PlainFileCounts { tables, rows }) = counts else { return contents.to_owned() };
    let plural = |count| if count == 1 { "" } else { "s" };
    format!("{contents}: {tables} table{} with {rows} row{}", plural(tables), plural(rows))
}

fn exit_of(error: &io::Error) -> Exit {
    if error.kind() == ErrorKind::InvalidInput { Exit::Usage } else { Exit::Disk }
}

fn find_in_pipe(mut pipe: impl Read + 'static, scratch: &Path) -> io::Result<RestoreInput> {
    let start = read_start(&mut pipe)?;
    if is_archive(&start) {
        return Ok(RestoreInput::Archive(Box::new(Cursor::new(start).chain(pipe))));
    }
    if let Some([_, _, WAL_MODE, ..]) = start.strip_prefix(b"SQLite format 3\0") {
        return Err(io::Error::new(
            ErrorKind::InvalidInput,
            "the newest rows of a database in WAL mode can be in another file, which no pipe \
             carries: name the database, or pipe its dump",
        ));
    }
    let copy = scratch.join("piped");
    io::copy(&mut start.chain(pipe), &mut File::create(&copy)?)?;
    Ok(RestoreInput::PlainFile(copy))
}

/// Enough bytes to recognize an archive. One read of a pipe may return fewer.
fn read_start(from: impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    from.take(HEADER_BYTES).read_to_end(&mut start)?;
    Ok(start)
}
