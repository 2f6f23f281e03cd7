//! Lets `restore` of a service with a database read the backups of a service in memory.

use std::path::Path;
use std::{fs, io};

use paxos_actors::internal::convert_state;
use paxos_actors::{DiskStateMachine, OnDisk};
use paxos_core::StateMachine;

use super::files::CheckedBackup;
use super::restore_source::RestoreSource;
use super::rewind::ReplayOptions;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::progress::Progress;

type ReadState =
    dyn Fn(RestoreSource, &Path, ReplayOptions, &Path, &Output) -> anyhow::Result<CheckedBackup>;

/// Takes the place of [`RestoreSource::read`]. The first path names the source in errors.
pub(crate) struct StateConversion {
    pub(super) read_state: Box<ReadState>,
}

impl StateConversion {
    pub(crate) fn new<Old: StateMachine, D: DiskStateMachine>(
        convert: impl Fn(Old, &mut D) -> io::Result<()> + 'static,
    ) -> Self {
        let read = move |source: RestoreSource,
                         path: &Path,
                         replay,
                         scratch: &Path,
                         output: &Output| {
            // A log must be applied by the service that has written it.
            let backup = if source.has_database() {
                source.read::<OnDisk<D>>(replay, scratch, output)?
            } else {
                source.read::<Old>(replay, scratch, output)?
            };
            if backup.content.export_offset.is_some() {
                return Ok(backup);
            }
            let progress = Progress::start(output, "converting the state".to_owned(), None);
            let cluster = backup.manifest.cluster;
            let folder = scratch.join("converted");
            let snapshot = fs::create_dir(&folder)
                .and_then(|()| convert_state(cluster, backup.content.state, &convert, &folder))
                .map_err(|error| {
                    Fault::new(Exit::Disk, format!("cannot convert {}: {error}", path.display()))
                })?;
            drop(progress);
            output.message("the state in memory was converted into a database");
            Ok(CheckedBackup::of_snapshot(cluster, &snapshot)?)
        };
        StateConversion { read_state: Box::new(read) }
    }
}
