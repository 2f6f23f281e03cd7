//! Creates the data directory of the founder, from a backup or from the empty state.
//!
//! Both are a restore. So the slots, sessions and fencing numbers of a new cluster exceed those of
//! a lost one, as long as the clock of the founder is right.

use std::fs::{self, File};
use std::io::{self, Read, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use paxos_core::{ClusterId, MemberRole, NodeId, StateMachine};

use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::log::{self, DataIdentity, Directory, IDENTITY, SnapshotContent, Staging};
use crate::node::admin::backup::{MANIFEST, STATE};
use crate::node::admin::manifest::BackupManifest;
use crate::node::admin::spool::Spool;
use crate::node::bootstrap::InitError;
use crate::node::bootstrap::restore::{ExportSource, FirstState, NewCluster};
use crate::node::replay::LogReplay;
use crate::node::transfer::empty_replica;
use crate::runtime::service::AnyService;

/// The purpose of the [`Staging`] in the data directory.
pub(super) const STAGING: &str = "founding";

/// Reads the backup at the first path. It may keep files in the folder at the second one.
pub type BackupReader =
    Arc<dyn Fn(&Path, &Path) -> Result<(SnapshotContent, Spool), String> + Send + Sync>;

/// [`found`] for some service.
pub(super) type Founder = fn(Founding) -> Result<(), StartError>;

/// All that a founding needs.
pub(super) struct Founding {
    pub(super) id: ClusterId,
    pub(super) cluster: NewCluster,
    pub(super) data: PathBuf,
    pub(super) backup: Option<(PathBuf, BackupReader)>,
    pub(super) opener: Option<Opener>,
}

/// Invariant: the identity appears last. After a crash, the next claim removes all other files.
pub(super) fn found<S: StateMachine>(founding: Founding) -> Result<(), StartError> {
    let Founding { id, cluster, data, backup, opener } = founding;
    let unwritable = |error: io::Error| {
        StartError::PeerFiles(format!("cannot found a cluster in {}: {error}", data.display()))
    };
    let staging = Staging::claim(&data, STAGING).map_err(unwritable)?;
    let scratch = Staging::claim(staging.path(), "scratch").map_err(unwritable)?;
    let (content, mut file) = match &backup {
        Some((path, read)) => read(path, scratch.path())
            .map_err(|why| StartError::PeerFiles(format!("PAXOS_RESTORE: {why}")))?,
        None => empty_state(AnyService::newest_of::<S>(), S::VERSION, opener, scratch.path())
            .map_err(unwritable)?,
    };
    let first = FirstState::new::<S>(&content.state, content.export_offset.is_some(), cluster);
    let first = first.map_err(failure)?;
    // The file stays open, and only an empty directory can be formatted.
    drop(scratch);
    let genesis = first.genesis.clone();
    let identity = DataIdentity { cluster: id, node: NodeId(1), genesis, role: MemberRole::Voter };
    write(&first, &identity, staging.path(), content.export_offset, &mut file).map_err(failure)?;
    staging.publish(IDENTITY).map_err(unwritable)
}

fn write(
    first: &FirstState,
    identity: &DataIdentity,
    folder: &Path,
    export_offset: Option<u64>,
    file: &mut Spool,
) -> Result<(), InitError> {
    log::format_for_new_cluster(&mut Directory::new(folder), identity)?;
    let mut copy = |to: &mut dyn Write| {
        let file = file.rewound()?;
        file.seek(SeekFrom::Start(export_offset.unwrap_or_default()))?;
        io::copy(file, to).map(drop)
    };
    let export: ExportSource<'_> = &mut copy;
    first.write(identity, folder, &mut export_offset.map(|_| export))
}

/// Reads the folder that `backup` or [`NodeHandle::backup`](crate::NodeHandle::backup) has written.
pub(super) fn read_backup_folder(
    folder: &Path,
    _: &Path,
) -> Result<(SnapshotContent, Spool), String> {
    if folder.exists() && !folder.join(MANIFEST).exists() {
        return Err(needs_program(&format!("{}, which has no {MANIFEST}", folder.display())));
    }
    let read = || {
        let manifest = File::open(folder.join(MANIFEST))?.take(1 << 20);
        let manifest: BackupManifest = serde_json::from_reader(manifest)?;
        read_snapshot(manifest.cluster, &folder.join(STATE))
    };
    read().map_err(|error| format!("{} is no intact folder of a backup: {error}", folder.display()))
}

pub(super) fn needs_program(what: &str) -> String {
    format!(
        "an embedded node restores only the whole folder of a single backup. For {what}, start \
         this host with `serve` of a program of the service"
    )
}

fn empty_state(
    service: AnyService,
    version: u32,
    opener: Option<Opener>,
    scratch: &Path,
) -> io::Result<(SnapshotContent, Spool)> {
    let cluster = ClusterId(0);
    let mut replica = empty_replica(&service, version)?;
    let replay = if replica.database().is_some() {
        LogReplay::with_new_database(replica, opener.as_ref(), cluster, scratch)?
    } else {
        LogReplay::new(replica, cluster, tempfile::tempdir_in(scratch)?)
    };
    let folder = scratch.join("empty");
    fs::create_dir(&folder)?;
    read_snapshot(cluster, &replay.save(&folder).map_err(io::Error::other)?)
}

fn read_snapshot(cluster: ClusterId, path: &Path) -> io::Result<(SnapshotContent, Spool)> {
    let mut file = Spool::Stored(File::open(path)?);
    let content = SnapshotContent::read(cluster, file.rewound()?)?.map_err(io::Error::other)?;
    Ok((content, file))
}

fn failure(error: InitError) -> StartError {
    let text = format!("cannot found the cluster: {error}");
    if error.exit_code() == 74 { StartError::PeerFiles(text) } else { StartError::Peers(text) }
}
