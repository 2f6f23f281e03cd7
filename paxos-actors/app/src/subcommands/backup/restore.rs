//! `restore`: creates a new cluster from a backup.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use paxos_actors::config::ClusterFile;
use paxos_actors::internal::{PlainFileCounts, claim_folder, private_folder};
use paxos_actors::node::bootstrap::{InitOptions, Preset};
use paxos_core::internal::ClusterId;
use paxos_core::{NodeId, StateMachine};
use paxos_net::internal::{Authority, Identity};
use paxos_net::{Client, ClientConfig, ClientError, Credentials, Variables};
use serde::Serialize;

use super::conversion::StateConversion;
use super::files::CheckedBackup;
use super::moment::{DatedSlot, LogMoment};
use super::plain_file::{self, RestoreInput};
use super::restore_source::RestoreSource;
use super::rewind::ReplayOptions;
use super::trial;
use crate::cli::app::block_on;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::cli::stderr;
use crate::subcommands::founding::{self, FoundingOptions};
use crate::subcommands::init::{CreatedFiles, LeaseOption};
use crate::subcommands::quorums::{QuorumOptions, tolerance};

/// The arguments of `restore`.
#[derive(Args, Debug)]
pub struct RestoreCommand {
    /// The folder of the backup, its .tar or .tar.gz file, or - to read that archive from stdin
    ///
    /// Also the data directory of a stopped node, up to its last intact slot. A service on SQLite
    /// also takes a SQLite file, or the text of `sqlite3 FILE .dump`, even from a pipe. The source
    /// is not changed.
    ///
    /// Keep the -wal or -journal file beside a SQLite file. A pipe cannot carry it, so a database
    /// in WAL mode is refused there. A dump has the row ids of a table without INTEGER PRIMARY KEY
    /// only with `.dump --preserve-rowids`. The statistics of ANALYZE are left out.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,

    /// The last slot to restore, or a date such as 2027-01-05T14:30:00Z [default: the newest]
    ///
    /// For a folder of `backup --follow`. A data directory takes only a slot. A date is refused if
    /// the clocks of the nodes and of the backup disagree around it, or have jumped; the error
    /// names the slots in question. An error that all clocks share goes unnoticed.
    #[arg(long, value_name = "SLOT|DATE")]
    until: Option<LogMoment>,

    /// Continue even if this program changes the results of commands in the log
    #[arg(long)]
    allow_differences: bool,

    /// For a SQLite file or a dump: the version of the service whose schema it has
    #[arg(long, value_name = "N", conflicts_with = "until")]
    schema_version: Option<u32>,

    /// Create files for these nodes, numbered from 1 in this order [default: found the cluster on
    /// the hosts of PAXOS_PEERS]
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    #[arg(value_parser = ClusterFile::check_address)]
    nodes: Vec<String>,

    /// The folder for the files of the new cluster [default: .]. Without --nodes, that for
    /// temporary files [default: $TMPDIR]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    #[command(flatten)]
    lease: LeaseOption,

    #[command(flatten)]
    quorums: QuorumOptions,

    #[command(flatten)]
    founding: FoundingOptions,
}

#[derive(Serialize)]
struct RestoredCluster<C> {
    #[serde(flatten)]
    created: C,
    #[serde(flatten)]
    origin: StateOrigin,
}

/// Where the first state of the new cluster comes from.
#[derive(Serialize)]
#[serde(untagged)]
enum StateOrigin {
    /// The place in the old cluster.
    Backup(DatedSlot),
    /// A user's own store has no counts.
    PlainFile {
        #[serde(flatten)]
        counts: Option<PlainFileCounts>,
    },
}

impl RestoreCommand {
    /// Founds a cluster with the state of the backup on the waiting hosts. With `--nodes`, it
    /// creates the files of one, with the default settings of its service.
    pub(crate) fn run<S: StateMachine>(
        &self,
        preset: Preset,
        conversion: Option<&StateConversion>,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        if self.nodes.is_empty() {
            return self.restore_on_hosts::<S>(conversion, output);
        }
        let dir = self.dir.as_deref().unwrap_or(Path::new("."));
        let mut extended = self.quorums.extended()?;
        extended.overrides_lease = self.lease.is_given();
        let scratch = claim_folder(dir, "restore")?;
        let (mut backup, origin) = self.read::<S>(conversion, scratch.path(), output)?;
        block_on(check_addresses_unused(&self.nodes))?;
        let progress = Progress::start(output, "testing the import".to_owned(), None);
        let untested = trial::import::<S>(&mut backup, &self.backup, scratch.path())?;
        drop(progress);
        let CheckedBackup { content, mut snapshot, manifest } = backup;
        let preset = self.lease.apply(preset);
        let options = InitOptions { preset, ..InitOptions::new(dir, self.nodes.clone()) };
        let step = format!("checking the state and writing it for {} nodes", self.nodes.len());
        let progress = Progress::start(output, step, None);
        let (cluster, membership) = paxos_actors::internal::init_from_file::<S>(
            &options,
            &extended,
            &content,
            snapshot.rewound()?,
        )?;
        drop(progress);
        if let Some(warning) = untested {
            output.message(format_args!("warning: {warning}"));
        }
        for line in tolerance(&membership.quorums) {
            output.message(line);
        }
        if membership.lease.is_zero() && options.preset.lease != Some(Duration::ZERO) {
            output.message("leases stay disabled, as in the old cluster; --lease overrides that");
        } else if let Some(warning) = LeaseOption::warning(&options.preset) {
            output.message(warning);
        }
        origin.report::<S>(manifest.cluster, output);
        let created = CreatedFiles::of(dir, &cluster);
        output.result(created.text(), &RestoredCluster { created, origin })?;
        Ok(Exit::Done)
    }

    fn restore_on_hosts<S: StateMachine>(
        &self,
        conversion: Option<&StateConversion>,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        let access = founding::access(self.lease.is_given() || self.quorums.is_given())?;
        // Without this check, the command would also restore the mistake that the operator wants to
        // undo.
        if self.until.is_none()
            && let Some(until) = Variables::ENVIRONMENT.text("PAXOS_RESTORE_UNTIL")
        {
            let text =
                format!("PAXOS_RESTORE_UNTIL has no effect: add --until {until}, or unset it");
            return Err(Fault::new(Exit::Configuration, text).into());
        }
        let parent = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        let scratch = private_folder(&parent, "restore-").map_err(|error| {
            let text = format!("no folder for temporary files: {error}. Choose one with --dir");
            Fault::new(Exit::Disk, text)
        })?;
        let (mut backup, origin) = self.read::<S>(conversion, scratch.path(), output)?;
        let progress = Progress::start(output, "testing the import".to_owned(), None);
        let untested = trial::import::<S>(&mut backup, &self.backup, scratch.path())?;
        drop(progress);
        let CheckedBackup { content, mut snapshot, manifest } = backup;
        drop(content);
        // The snapshot stays open, so that an interrupted upload leaves no file.
        drop(scratch);
        let file = snapshot.rewound()?;
        let founded = self.founding.found::<S>(access, output, async |hosts| {
            hosts.restore(manifest.cluster, file).await
        })?;
        if let Some(warning) = untested {
            output.message(format_args!("warning: {warning}"));
        }
        origin.report::<S>(manifest.cluster, output);
        output.result(founded.text(), &RestoredCluster { created: founded, origin })?;
        Ok(Exit::Done)
    }

    /// Returns the first state, and where it comes from.
    fn read<S: StateMachine>(
        &self,
        conversion: Option<&StateConversion>,
        scratch: &Path,
        output: &Output,
    ) -> anyhow::Result<(CheckedBackup, StateOrigin)> {
        let input = if S::HAS_PLAIN_FILES && self.until.is_none() {
            plain_file::find(&self.backup, scratch)?
        } else {
            RestoreInput::Other
        };
        let name = plain_file::name_of(&self.backup);
        let source = match input {
            RestoreInput::PlainFile(file) => {
                let _progress = Progress::start(output, "reading the database".to_owned(), None);
                let (backup, counts) =
                    plain_file::read::<S>(&file, name, self.schema_version, scratch)?;
                return Ok((backup, StateOrigin::PlainFile { counts }));
            }
            _ if self.schema_version.is_some() => {
                let text =
                    "--schema-version needs a service on SQLite, and a SQLite file or a dump";
                return Err(Fault::usage(text).into());
            }
            RestoreInput::Archive(archive) => {
                RestoreSource::of_archive(name, archive, scratch, output)?
            }
            RestoreInput::Other => RestoreSource::open(&self.backup, scratch, output)?,
        };
        let replay =
            ReplayOptions { until: self.until, allows_differences: self.allow_differences };
        let backup = match conversion {
            Some(conversion) => (conversion.read_state)(source, name, replay, scratch, output),
            None => source.read::<S>(replay, scratch, output),
        }?;
        let reached = backup.position();
        Ok((backup, StateOrigin::Backup(reached)))
    }
}

impl StateOrigin {
    /// Says with which state the new cluster starts. `former` has written the backup.
    fn report<S: StateMachine>(&self, former: ClusterId, output: &Output) {
        let state = match self {
            StateOrigin::PlainFile { counts } => plain_file::describe(*counts),
            StateOrigin::Backup(DatedSlot { slot, date }) => {
                let date =
                    date.map_or("without a date".to_owned(), |date| format!("dated {date:.6}"));
                format!("the state after slot {slot} of cluster {former}, {date}")
            }
        };
        output.message(format_args!("the new cluster starts with {state}"));
        if S::ACTOR.is_some_and(|actor| !actor.outboxes.is_empty()) {
            output.message(
                "its outboxes deliver nothing, so that a trial reaches no receiver. If it replaces \
                 the old cluster, run `pending resume outboxes`",
            );
        }
        // Another thread writes these lines, which could otherwise end up within the result.
        stderr::flush();
    }
}

/// Fails if a process answers at one of the addresses, because a restored cluster must not replace
/// a running one. A node of another cluster rejects the certificate, which also counts as an
/// answer.
async fn check_addresses_unused(addresses: &[String]) -> anyhow::Result<()> {
    let cluster = ClusterId(0);
    let nodes: BTreeMap<_, _> = (1..).map(NodeId).zip(addresses.iter().cloned()).collect();
    let certificate = Authority::create(cluster)?.issue(&Identity::client(cluster, "restore")?)?;
    let credentials = Credentials::of_leaf(&certificate)?;
    let client = Client::new(ClientConfig::new(cluster, nodes.clone(), credentials))?;
    let reports = client.statuses().await;
    client.close().await;
    for (node, report) in reports {
        if !matches!(report, Err(ClientError::Unreachable { .. })) {
            let address = nodes.get(&node).cloned().unwrap_or_default();
            let text = format!(
                "a process already answers at {address}: stop it, or choose another address; a \
                 restored cluster must not replace a running one"
            );
            return Err(Fault::new(Exit::Configuration, text).into());
        }
    }
    Ok(())
}
