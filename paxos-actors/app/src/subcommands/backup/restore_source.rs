//! Turns each kind of argument of `restore` into a checked snapshot.

use std::io::Read;
use std::path::{Path, PathBuf};

use paxos_actors::config::StartError;
use paxos_actors::internal::{LockError, OpenError, StoppedNode, has_database};
use paxos_core::internal::service_of_snapshot;
use paxos_core::{Slot, StateMachine};

use super::archive::{StoredBackup, read_archive};
use super::files::{CheckedBackup, Counted};
use super::folder::BackupFolder;
use super::moment::LogMoment;
use super::place::BackupPlace;
use super::rewind::{ReplayOptions, check_version, state_at};
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::progress::Progress;

/// What an argument of `restore` names.
pub(super) enum RestoreSource {
    Backup(StoredBackup),
    DataDirectory(PathBuf),
    /// A snapshot file, and its data directory.
    Snapshot(PathBuf, PathBuf),
}

/// Reads the state at `path`, and warns about all that it may lack. Temporary files go into the
/// folder `scratch`.
pub(super) fn read_state<S: StateMachine>(
    path: &Path,
    replay: ReplayOptions,
    scratch: &Path,
    output: &Output,
) -> anyhow::Result<CheckedBackup> {
    RestoreSource::open(path, scratch, output)?.read::<S>(replay, scratch, output)
}

impl RestoreSource {
    pub(super) fn open(path: &Path, scratch: &Path, output: &Output) -> anyhow::Result<Self> {
        if !BackupFolder::is_at(path)
            && let Some(data) = StoppedNode::find(path)
        {
            return Ok(Self::DataDirectory(data));
        }
        if path.extension().is_some_and(|extension| extension == "snap")
            && let Some(data) = std::path::absolute(path)?.parent().and_then(StoppedNode::find)
        {
            return Ok(Self::Snapshot(path.to_owned(), data));
        }
        let progress = Progress::start(output, "reading the backup".to_owned(), None);
        Ok(Self::Backup(BackupPlace::of(path).read(scratch, &|bytes| progress.add(bytes))?))
    }

    /// Reads an archive that is already open.
    pub(super) fn of_archive(
        name: &Path,
        archive: impl Read,
        scratch: &Path,
        output: &Output,
    ) -> Result<Self, Fault> {
        let progress = Progress::start(output, "reading the backup".to_owned(), None);
        read_archive(name, Counted(archive, &|bytes| progress.add(bytes)), scratch)
            .map(Self::Backup)
    }

    pub(super) fn has_database(&self) -> bool {
        match self {
            Self::Backup(StoredBackup::Single(backup)) => backup.content.export_offset.is_some(),
            Self::Backup(StoredBackup::Continuous(folder)) => {
                let intact = folder.bases.iter().find_map(|end| folder.read_base(*end).ok());
                intact.is_none_or(|(_, base)| base.content.export_offset.is_some())
            }
            Self::DataDirectory(data) | Self::Snapshot(_, data) => has_database(data),
        }
    }

    pub(super) fn read<S: StateMachine>(
        self,
        replay: ReplayOptions,
        scratch: &Path,
        output: &Output,
    ) -> anyhow::Result<CheckedBackup> {
        let _progress = Progress::start(output, "reading the log".to_owned(), None);
        let warn = |text: &str| output.message(format_args!("warning: {text}"));
        match (self, replay.until) {
            (Self::Backup(StoredBackup::Continuous(folder)), _) => {
                let snapshot = state_at::<S>(&folder, replay, scratch, &warn)?;
                Ok(CheckedBackup::of_snapshot(folder.label.cluster, &snapshot)?)
            }
            (Self::Backup(StoredBackup::Single(backup)), None) => {
                if let Ok((service, version)) = service_of_snapshot(&backup.content.state)
                    && service == S::NAME
                {
                    check_version::<S>(version)?;
                }
                backup.manifest.warning().inspect(|text| warn(text));
                Ok(backup)
            }
            (Self::DataDirectory(data), None) => {
                salvage(open_node::<S>(&data)?, &data, None, replay, scratch, &warn)
            }
            (Self::DataDirectory(data), Some(LogMoment::Slot(last))) => {
                salvage(open_node::<S>(&data)?, &data, Some(Slot(last)), replay, scratch, &warn)
            }
            (Self::Snapshot(file, data), None) => {
                let cluster = open_node::<S>(&data)?.identity().cluster;
                let backup = CheckedBackup::of_snapshot(cluster, &file)?;
                warn("later commands may be missing: name the data directory to apply its log too");
                Ok(backup)
            }
            (_, Some(_)) => {
                let needs = "a folder of `backup --follow`, or a slot of a data directory";
                Err(Fault::usage(format!("--until needs {needs}")).into())
            }
        }
    }
}

/// The errors of a start advise on how the node can serve again, which does not help a restore.
fn open_node<S: StateMachine>(data: &Path) -> anyhow::Result<StoppedNode> {
    const ADVICE: &str = "`restore` needs it: use the directory of another node, or a backup";
    StoppedNode::open::<S>(data).map_err(|error| {
        let text = match &error {
            StartError::Lock(LockError::Held { .. }) => format!(
                "another process is using {}: stop its node, or copy the state of the running \
                 node with `backup`",
                data.display()
            ),
            StartError::Open(OpenError::DamagedIdentity { path, reason }) => {
                format!("{} is damaged: {reason}. {ADVICE}", path.display())
            }
            StartError::Open(OpenError::NoIdentity { .. } | OpenError::MissingData { .. }) => {
                format!("{} has no identity.json. {ADVICE}", data.display())
            }
            _ => return error.into(),
        };
        Fault::new(Exit::of_code(error.exit_code()), text).into()
    })
}

fn salvage(
    mut node: StoppedNode,
    path: &Path,
    last: Option<Slot>,
    replay: ReplayOptions,
    scratch: &Path,
    warn: &dyn Fn(&str),
) -> anyhow::Result<CheckedBackup> {
    if replay.allows_differences {
        node.allow_differences();
    }
    let salvaged = node.salvage(last, scratch).map_err(|error| {
        let exit = Exit::of_code(error.exit_code());
        Fault::new(exit, format!("cannot restore {}: {error}", path.display()))
    })?;
    for text in &salvaged.damage {
        warn(text);
    }
    if let Some(database) = &salvaged.database {
        warn(&format!(
            "the state comes from {}, which is newer than the last export with its log. Changed \
             bytes go unnoticed in a database without checksums, such as SQLite. After a fault of \
             the disk, prefer a backup, or move that folder away to get the older state",
            database.display()
        ));
    }
    let backup = CheckedBackup::of_snapshot(node.identity().cluster, &salvaged.snapshot)?;
    let slot = backup.manifest.slot;
    let known = salvaged.last_known.0;
    match last {
        Some(Slot(last)) if last == slot => return Ok(backup),
        Some(_) => {
            let text = format!("the log in {} reaches only slot {slot}", path.display());
            return Err(Fault::usage(text).into());
        }
        None => {}
    }
    if known > slot {
        warn(&format!(
            "slots {} to {known} are left out: the first is unreadable, is not known to be \
             chosen, or waits for the verdict on a failed command",
            slot + 1
        ));
    }
    warn(&format!(
        "only node {} was read: commands acknowledged after slot {slot} may be missing",
        node.identity().node.0
    ));
    Ok(backup)
}
