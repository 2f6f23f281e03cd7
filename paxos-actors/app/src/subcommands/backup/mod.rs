//! `backup` copies the state of a running cluster; `restore` creates a new cluster from the copy.
//! `export` writes the state as a plain file.

mod archive;
mod archive_file;
mod conversion;
mod dates;
mod export;
mod files;
mod folder;
mod follow;
mod listing;
mod moment;
mod place;
mod plain_file;
mod restore;
mod restore_source;
mod rewind;
mod show;
pub(crate) mod slot_file;
mod trial;
mod verify;
mod walk;

use std::env::temp_dir;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use paxos_actors::internal::SnapshotDownload;
use paxos_core::{NodeId, RestoreError, StateMachine};

use self::archive::StoredBackup;
use self::archive_file::ArchiveFile;
pub(crate) use self::conversion::StateConversion;
pub(crate) use self::export::ExportCommand;
use self::follow::{FollowOptions, forget_stopped};
use self::moment::LogMoment;
use self::place::BackupPlace;
pub use self::restore::RestoreCommand;
pub(crate) use self::show::show_state;
pub(crate) use self::trial::require_fitting_types;
use self::trial::{StateTrial, decode_state};
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::{Common, require_own_service};
use crate::cli::output::Output;
use crate::cli::progress::Progress;

type DecodeState = fn(&[u8]) -> Result<(), RestoreError>;

/// The arguments of `backup`.
#[derive(Args, Debug)]
pub struct BackupCommand {
    /// A new or empty folder, a file that ends with .tar or .tar.gz, or - for a tar archive on
    /// stdout
    ///
    /// A file replaces an earlier backup of the same cluster, once the new one is complete. A
    /// shell empties the target of > before the command runs, so with -, write to a new file, and
    /// rename that after a success.
    #[arg(value_name = "DIR", required_unless_present = "forget_stopped")]
    dir: Option<PathBuf>,

    /// Copy only from this node [default: any node that is up to date, preferably a follower]
    #[arg(long, value_name = "N")]
    node: Option<u64>,

    /// If the quorum is lost: copy the newest state that can be reached
    ///
    /// Commands that were acknowledged later may be missing. The output and backup.json report
    /// after which slot.
    #[arg(long)]
    without_quorum: bool,

    /// Keep the backup in DIR current until a signal arrives, or continue an earlier run
    ///
    /// Stores a base, then every chosen command, and a new base from time to time. With those,
    /// `restore --until` can return to any moment. At SIGTERM or SIGINT, it first stores all
    /// acknowledged commands. It exits with 78 if the cluster has another history than DIR.
    #[arg(long, conflicts_with_all = ["node", "without_quorum", "verify", "commands"])]
    follow: bool,

    #[command(flatten)]
    follow_options: FollowOptions,

    /// Check every file of the backup in DIR, and print the slots that can be restored
    ///
    /// It needs no cluster, and exits with 74 if a file is damaged or the log has a gap. A database
    /// is imported on trial, in $TMPDIR. No command is run: only a restore tests those.
    #[arg(long, conflicts_with_all = ["node", "without_quorum", "commands", "keep", "base_every"])]
    verify: bool,

    /// List the commands that --follow has stored in DIR, with slot, date and identity
    ///
    /// Dropped commands are marked. Refused commands, and repeats that had no effect, look like
    /// executed ones. Long commands are shortened, except with -o json.
    #[arg(long, conflicts_with_all = ["node", "without_quorum", "keep", "base_every"])]
    commands: bool,

    /// End the findings about continuous backups that no longer run. It changes no backup
    #[arg(long, conflicts_with_all = ["dir", "follow", "verify", "commands"])]
    #[arg(conflicts_with_all = ["node", "without_quorum", "keep", "base_every", "from", "until"])]
    forget_stopped: bool,

    /// With --commands: the first slot, or a date such as 2027-01-05T14:30:00Z
    #[arg(long, value_name = "SLOT|DATE", requires = "commands")]
    #[arg(conflicts_with_all = ["follow", "verify", "node", "without_quorum"])]
    from: Option<LogMoment>,

    /// With --commands: the last slot or date
    #[arg(long, value_name = "SLOT|DATE", requires = "commands")]
    #[arg(conflicts_with_all = ["follow", "verify", "node", "without_quorum"])]
    until: Option<LogMoment>,

    #[command(flatten)]
    common: Common,
}

impl BackupCommand {
    /// Copies a snapshot that contains every command acknowledged before, or with
    /// `--without-quorum` the newest state that can be reached. Fails if no quorum answers, if the
    /// folder is not empty, or if the service `S` cannot decode the copy.
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        if self.commands {
            if self.from.zip(self.until).is_some_and(|(from, until)| from.is_after(until)) {
                return Err(Fault::usage("--from is after --until: swap them").into());
            }
            let stored = BackupPlace::of(self.dir()).read(&temp_dir(), &|_| ())?;
            let StoredBackup::Continuous(folder) = stored else {
                let text = "a single backup has no commands: only `backup --follow` stores them";
                return Err(Fault::usage(text).into());
            };
            return listing::list_commands::<S>(&folder, self.from, self.until, output);
        }
        let decode: DecodeState = decode_state::<S>;
        let trial: StateTrial = trial::load::<S>;
        if self.forget_stopped {
            return self.common.with_client(async |client| forget_stopped(client, output).await);
        }
        if self.verify {
            return verify::verify(self.dir(), trial, output);
        }
        if self.follow {
            if ArchiveFile::is_meant(self.dir()) {
                return Err(Fault::usage("--follow writes a folder, and no archive").into());
            }
            return self.follow_options.run(
                self.dir(),
                &self.common,
                self.download(output, decode)?,
                output,
            );
        }
        let place = BackupPlace::of(self.dir());
        let target = place.claim()?;
        let download = self.download(output, decode)?;
        let (manifest, snapshot) = self
            .common
            .with_client(async |client| Ok(download.run(client, &|| target.spool()).await?))?;
        target.check_fits(&manifest)?;
        let progress = Progress::start(output, "writing the backup".to_owned(), None);
        target
            .write(&manifest, snapshot)
            .with_context(|| format!("cannot write the backup to {place}"))?;
        drop(progress);
        let mut text =
            format!("{place}: everything up to slot {}, {} bytes", manifest.slot, manifest.bytes);
        if let Some(warning) = manifest.warning() {
            text.push_str(&format!("\nwarning: {warning}"));
        }
        match place {
            BackupPlace::Stream => output.message(text),
            BackupPlace::Path(_) => output.result(text, &manifest)?,
        }
        Ok(Exit::Done)
    }

    fn dir(&self) -> &Path {
        self.dir.as_deref().expect("only --forget-stopped needs none")
    }

    fn download(&self, output: &Output, decode: DecodeState) -> anyhow::Result<SnapshotDownload> {
        Ok(SnapshotDownload {
            only: self.node.map(NodeId),
            without_quorum: self.without_quorum,
            ..download_of(&self.common, decode, output)?
        })
    }
}

/// A download of every acknowledged command, from any node.
fn download_of(
    common: &Common,
    decode: DecodeState,
    output: &Output,
) -> anyhow::Result<SnapshotDownload> {
    let config = common.client_config()?;
    // A job may have inherited the variables of another cluster, such as that of its lock.
    require_own_service(&config)?;
    Ok(SnapshotDownload {
        cluster: config.cluster,
        only: None,
        without_quorum: false,
        timeout: common.timeout,
        decode: Arc::new(decode),
        listener: Arc::new(output.clone()),
    })
}
