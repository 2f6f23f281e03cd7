//! `export`: writes the state of a cluster or of a backup as a plain database file.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use paxos_actors::internal::{Spool, claim_folder, write_plain_file};
use paxos_core::StateMachine;
use paxos_core::internal::service_of_snapshot;
use serde::Serialize;
use tempfile::TempPath;

use super::download_of;
use super::files::{CheckedBackup, keep_file_out_of_git};
use super::moment::LogMoment;
use super::restore_source::read_state;
use super::rewind::ReplayOptions;
use super::trial::decode_state;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::progress::Progress;

/// The arguments of `export`.
#[derive(Args, Debug)]
pub(crate) struct ExportCommand {
    /// The new file
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Read a backup or the data directory of a stopped node, instead of the running cluster
    #[arg(long, value_name = "BACKUP")]
    from: Option<PathBuf>,

    /// With --from: the last slot, or a date such as 2027-01-05T14:30:00Z [default: the newest]
    #[arg(long, value_name = "SLOT|DATE", requires = "from")]
    until: Option<LogMoment>,

    /// Continue even if this program changes the results of commands in the log
    #[arg(long, requires = "from")]
    allow_differences: bool,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct WrittenFile {
    slot: u64,
    bytes: u64,
    schema_version: u32,
}

impl ExportCommand {
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let folder = self.folder_of_new_file()?;
        let staging = claim_folder(&folder, "export")?;
        let scratch = staging.path();
        let replay =
            ReplayOptions { until: self.until, allows_differences: self.allow_differences };
        let CheckedBackup { manifest, content, mut snapshot } = match &self.from {
            Some(backup) => read_state::<S>(backup, replay, scratch, output)?,
            None => self.download::<S>(scratch, output)?,
        };
        if content.export_offset.is_none() {
            let text =
                "the backup has a state in memory: restore it first, and export that cluster";
            return Err(Fault::usage(text).into());
        }
        let (_, schema_version) = service_of_snapshot(&content.state)?;
        let name = self.file.display();
        let progress = Progress::start(output, format!("writing {name}"), None);
        let unfinished = scratch.join("plain");
        let bytes = write_plain_file::<S>(&content, snapshot.rewound()?, scratch, &unfinished)
            .map_err(io::Error::other)
            .and_then(|()| self.publish(&unfinished, &folder))
            .map_err(|error| Fault::new(Exit::Disk, format!("cannot write {name}: {error}")))?;
        drop(progress);
        let slot = manifest.slot;
        let text = format!(
            "{name}: everything up to slot {slot}, {bytes} bytes, schema version {schema_version}"
        );
        output.result(text, &WrittenFile { slot, bytes, schema_version })?;
        Ok(Exit::Done)
    }

    fn folder_of_new_file(&self) -> anyhow::Result<PathBuf> {
        if self.file.as_os_str() == "-" {
            return Err(Fault::usage("export cannot write to stdout: name a new file").into());
        }
        // SQLite would apply the journal of an earlier file with this name to the new one.
        for suffix in ["", "-wal", "-journal"] {
            let mut path = self.file.clone().into_os_string();
            path.push(suffix);
            if fs::symlink_metadata(&path).is_ok() {
                let text = format!("{} exists already: name a new file", path.display());
                return Err(Fault::usage(text).into());
            }
        }
        let mut folder = std::path::absolute(&self.file)?;
        folder.pop();
        Ok(folder)
    }

    fn download<S: StateMachine>(
        &self,
        scratch: &Path,
        output: &Output,
    ) -> anyhow::Result<CheckedBackup> {
        let download = download_of(&self.common, decode_state::<S>, output)?;
        let path = scratch.join("download");
        let spool = || Spool::create(&path);
        self.common.with_client(async |client| Ok(download.run(client, &spool).await?))?;
        Ok(CheckedBackup::of_snapshot(download.cluster, &path)?)
    }

    /// Gives the complete file its name, durably. Returns its size.
    fn publish(&self, unfinished: &Path, folder: &Path) -> io::Result<u64> {
        let file = File::open(unfinished)?;
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.sync_all()?;
        TempPath::try_from_path(unfinished)?.persist_noclobber(&self.file)?;
        keep_file_out_of_git(folder, &self.file);
        File::open(folder)?.sync_all()?;
        Ok(file.metadata()?.len())
    }
}
