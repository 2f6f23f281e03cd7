//! Turns a database file or a dump of another program into a snapshot for `restore`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, IsTerminal};
use std::path::{Path, PathBuf};

use paxos_actors::internal::read_plain_file;
use paxos_core::{ClusterId, StateMachine};

use super::archive::{is_archive, is_part_of_backup};
use super::files::CheckedBackup;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;

/// In the header of SQLite, this follows the size of a page.
const WAL_MODE: u8 = 2;

/// The plain file that an argument of `restore` means; `None` if it means a backup. The content of
/// stdin is copied into the folder `scratch`.
pub(super) fn find(
    argument: &Path,
    scratch: &Path,
    output: &Output,
) -> Result<Option<PathBuf>, Fault> {
    let find = || -> io::Result<_> {
        if argument.as_os_str() != "-" {
            let is_plain = argument.is_file()
                && !is_part_of_backup(argument)
                && !is_archive(BufReader::new(File::open(argument)?).fill_buf()?);
            return Ok(is_plain.then(|| argument.to_owned()));
        }
        let mut stdin = io::stdin().lock();
        if stdin.is_terminal() || is_archive(stdin.fill_buf()?) {
            return Ok(None);
        }
        if let Some([_, _, WAL_MODE, ..]) = stdin.fill_buf()?.strip_prefix(b"SQLite format 3\0") {
            output.message(
                "warning: if this database has a file that ends with -wal, its newest rows are \
                 missing: name the database instead of -",
            );
        }
        let copy = scratch.join("stdin");
        io::copy(&mut stdin, &mut File::create(&copy)?)?;
        Ok(Some(copy))
    };
    find().map_err(|error| {
        Fault::new(Exit::Disk, format!("cannot read {}: {error}", argument.display()))
    })
}

/// `version` is the schema version of the file.
pub(super) fn read<S: StateMachine>(
    file: &Path,
    version: Option<u32>,
    scratch: &Path,
) -> Result<CheckedBackup, Fault> {
    let cluster = ClusterId(0);
    let snapshot = read_plain_file::<S>(cluster, file, version, scratch).map_err(|error| {
        let exit = if error.kind() == ErrorKind::InvalidInput { Exit::Usage } else { Exit::Disk };
        let name = file.strip_prefix(scratch).unwrap_or(file).display();
        Fault::new(exit, format!("no cluster was created from {name}: {error}"))
    })?;
    CheckedBackup::of_snapshot(cluster, &snapshot)
}
