//! Converts the data directory of one node.
//!
//! A pure function converts each record and snapshot, so votes that were equal remain equal. It
//! marks each batch as `ClusterEntry::Migrated`. Replicas apply those by the old rules, and reach
//! the state of the converted snapshots, at whichever slot they had stopped.

use std::fs;
use std::path::{Path, PathBuf};

use paxos_core::FrameworkVersion;
use paxos_core::{NodeId, Slot, StateMachine};
use serde::Serialize;

use super::error::MigrationError;
use super::exchange::{Exchange, failed};
use super::old_keys;
use super::records::{self, ValueConverter};
use super::service::MigratedService;
use super::{identity, snapshot};
use crate::config::cluster_file::ClusterFile;
use crate::config::folders::{DATA, node_folder};
use crate::config::start_error::StartError;
use crate::log::{
    self, DataIdentity, Directory, DirectoryLock, Disk, DiskOperation, FormatHeader, IDENTITY,
    Inspection, Log, LogOptions, OpenError, SNAPSHOTS, SnapshotError, SnapshotReport, Snapshots,
};

/// The records of this many bytes of an old segment are appended and synced together.
const GROUP_BYTES: u64 = 1 << 20;

/// Converts the data directory of a node of release 24bdc03. All nodes of its cluster must be
/// stopped, because that release cannot connect to this one.
///
/// Old data does not name its service. It becomes version 1 of the service [`StateMachine::NAME`],
/// so choose that name first. If the types of the service have changed, implement
/// [`StateMachine::migrate`]. Replicas apply the end of the old log again, so a command must keep
/// its old effect while [`Context::is_migrated`](crate::Context::is_migrated) is true.
///
/// Cluster files need no edit. A node with `leads = false` in its cluster file does not lead, even
/// after a promotion, until its settings have `leads = true`. A read replica is listed as a
/// learner.
///
/// A migration that is interrupted loses nothing, and the next one finishes it. A directory that
/// needs no migration stays unchanged, so a program can run this before every start:
///
/// ```no_run
/// # use paxos_actors::node::Migration;
/// # use paxos_actors::{Node, NodeId, StateMachine};
/// # async fn start<S: StateMachine>() -> Result<(), Box<dyn std::error::Error>> {
/// Migration::new("my-cluster/cluster.toml", NodeId(1)).run::<S>()?;
/// let node = Node::<S>::builder("my-cluster/cluster.toml", NodeId(1)).spawn().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Migration {
    cluster_file: PathBuf,
    node: NodeId,
    /// `None`: the data directory in `node-N` beside the cluster file.
    data: Option<PathBuf>,
    allow_foreign_commands: bool,
}

/// The result of a [`Migration`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MigrationReport {
    /// The data directory.
    pub data: PathBuf,
    /// The folder with the old files; `None` if the directory needed no migration.
    pub kept: Option<PathBuf>,
}

impl Migration {
    /// The migration of a node whose folder is `node-N` beside the cluster file.
    pub fn new(cluster_file: impl AsRef<Path>, node: NodeId) -> Self {
        let cluster_file = cluster_file.as_ref().to_owned();
        Migration { cluster_file, node, data: None, allow_foreign_commands: false }
    }

    /// Uses another folder with the data directory of the node.
    pub fn folder(self, folder: impl Into<PathBuf>) -> Self {
        self.data_dir(folder.into().join(DATA))
    }

    /// Uses this data directory, which can be outside the folder of the node.
    pub fn data_dir(self, data: impl Into<PathBuf>) -> Self {
        Migration { data: Some(data.into()), ..self }
    }

    /// Treats commands that the service cannot decode as rejected, as release 24bdc03 did. By
    /// default they stop the migration, because the likelier cause is the wrong program.
    pub fn allow_foreign_commands(self, allow_foreign_commands: bool) -> Self {
        Migration { allow_foreign_commands, ..self }
    }

    /// Converts the data of the service `S`. It blocks until all files are synced.
    ///
    /// # Errors
    /// See [`MigrationError`].
    pub fn run<S: StateMachine>(&self) -> Result<MigrationReport, MigrationError> {
        self.migrate(&MigratedService::of::<S>())
    }

    fn migrate(&self, service: &MigratedService) -> Result<MigrationReport, MigrationError> {
        let file = ClusterFile::load(&self.cluster_file).map_err(StartError::from)?;
        file.address(self.node).ok_or_else(|| StartError::no_such_node(&file, self.node))?;
        let file = file.with_default_service(service.name);
        if file.service != service.name {
            return Err(
                StartError::OtherService { runs: file.service, program: service.name }.into()
            );
        }
        let parent = self.cluster_file.parent().unwrap_or(Path::new("."));
        let data = self.data.clone().unwrap_or_else(|| node_folder(parent, self.node).join(DATA));
        let _lock = DirectoryLock::acquire(&data).map_err(StartError::from)?;
        let mut disk = Directory::new(&data);
        match log::read_identity(&mut disk, file.cluster, self.node) {
            Ok((DataIdentity { genesis, .. }, _)) if genesis.service != service.name => {
                return Err(MigrationError::OtherService { path: data, runs: genesis.service });
            }
            Ok(_) => return Ok(MigrationReport { data, kept: None }),
            Err(OpenError::NeedsMigration { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let exchange = Exchange::of(&data);
        let text = disk.read(IDENTITY)?;
        if !matches!(serde_json::from_slice(&text), Ok(FormatHeader { migrating: true, .. })) {
            let identity =
                identity::convert(&text, service.name, self.leads()?).map_err(|reason| {
                    OpenError::DamagedIdentity { path: data.join(IDENTITY), reason }
                })?;
            identity.check_owner(data.clone(), file.cluster, self.node)?;
            exchange.prepare()?;
            let conversion = Conversion { from: &data, to: &exchange.converted, identity, service };
            if let Err(error) = conversion.run(file.log, self.allow_foreign_commands) {
                // This frees a full disk. If it fails too, the next attempt removes the files.
                exchange.discard().ok();
                return Err(error);
            }
            exchange.commit(&text)?;
        }
        exchange.finish()?;
        Ok(MigrationReport { data, kept: Some(exchange.kept) })
    }

    /// Whether the cluster file allows this node to lead.
    fn leads(&self) -> Result<bool, MigrationError> {
        let path = &self.cluster_file;
        let text = fs::read_to_string(path).map_err(failed(DiskOperation::Read, path))?;
        Ok(!old_keys::read_replicas(&text).contains(&self.node))
    }
}

/// Writes a new data directory with the content of an old one, which it only reads.
struct Conversion<'a> {
    from: &'a Path,
    to: &'a Path,
    identity: DataIdentity,
    service: &'a MigratedService,
}

impl Conversion<'_> {
    fn run(&self, options: LogOptions, allow_foreign_commands: bool) -> Result<(), MigrationError> {
        let mut disk = Directory::create(self.to)?;
        log::format(&mut disk, &self.identity, FrameworkVersion::LATEST)?;
        let covered = self.snapshots()?;
        let mut values = ValueConverter::new(self.service);
        let trimmed = self.log(options, &mut values)?;
        if self.identity.role.learns() && covered < trimmed {
            return Err(SnapshotError::Missing { path: self.from.join(SNAPSHOTS), trimmed }.into());
        }
        match values.foreign.first() {
            Some(first) if !allow_foreign_commands => Err(MigrationError::ForeignCommands {
                service: self.service.name,
                count: values.foreign.len(),
                first: *first,
            }),
            _ => Ok(()),
        }
    }

    /// Converts all snapshots, and returns the first slot that the newest one does not cover.
    fn snapshots(&self) -> Result<Slot, MigrationError> {
        let cluster = self.identity.cluster;
        let folder_in = |data: &Path| Box::new(Directory::new(data.join(SNAPSHOTS)));
        let mut converted = Snapshots::open(folder_in(self.to), cluster, usize::MAX)?;
        let mut old =
            Snapshots::inspect(folder_in(self.from), cluster, false)?.into_iter().peekable();
        while let Some(SnapshotReport { path, .. }) = old.next() {
            let bytes = fs::read(&path).map_err(failed(DiskOperation::Read, &path))?;
            let (end, state) = match Snapshots::state_of(cluster, bytes) {
                Ok(snapshot) => snapshot,
                // A node needs only its newest snapshot.
                Err(reason) if old.peek().is_some() => {
                    tracing::error!(path = %path.display(), reason, "skipping a damaged snapshot");
                    continue;
                }
                Err(reason) => return Err(SnapshotError::Damaged { path, reason }.into()),
            };
            let state = snapshot::convert(&state, self.service)
                .map_err(|reason| MigrationError::State { path, reason })?;
            converted.save(end, &state)?;
        }
        Ok(converted.stored().last().map_or(Slot::FIRST, |newest| newest.end))
    }

    /// Converts all records, one segment at a time. Returns the first slot that is not trimmed.
    fn log(
        &self,
        options: LogOptions,
        values: &mut ValueConverter<'_>,
    ) -> Result<Slot, MigrationError> {
        let DataIdentity { cluster, node, .. } = self.identity;
        let disk = |data: &Path| Box::new(Directory::new(data));
        let mut old =
            Inspection::with_layout(disk(self.from), self.identity.clone(), records::decode)?;
        let (mut new, ..) = Log::open(disk(self.to), cluster, node, options)?;
        while let Some(segment) = old.next_segment()? {
            let groups =
                segment.found.chunk_by(|a, b| a.offset / GROUP_BYTES == b.offset / GROUP_BYTES);
            for group in groups {
                let records = group.iter().map(|found| values.convert(found.record.clone()));
                new.append(&records.collect::<Vec<_>>())?;
            }
        }
        new.idle()?;
        Ok(old.recovered().trimmed)
    }
}
