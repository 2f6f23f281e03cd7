//! Writes the data directory of the founder, from a backup or from the empty state.
//!
//! Both are a restore. So the slots, sessions and fencing numbers of a new cluster exceed those of
//! a lost one, as long as the clock of the founder is right.

use std::fs::{self, File};
use std::io::{self, SeekFrom, Write};
use std::path::Path;

use paxos_core::internal::ClusterId;
use paxos_core::{FrameworkVersion, MemberRole, NodeId, StateMachine};

use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::log::{self, DataIdentity, Directory, SnapshotContent};
use crate::node::admin::spool::Spool;
use crate::node::bootstrap::InitError;
use crate::node::bootstrap::restore::{ExportSource, FirstState, NewCluster};
use crate::node::replay::LogReplay;
use crate::node::transfer::empty_replica;
use crate::runtime::service::AnyService;

/// The purpose of the [`Staging`](crate::log::Staging) in the data directory.
pub(super) const STAGING: &str = "founding";

/// [`prepare_directory`] for some service.
pub(crate) type Founder = fn(Founding, &Path) -> Result<Option<String>, StartError>;

/// All that the first data directory of a cluster is made of.
pub(crate) struct Founding {
    pub(super) id: ClusterId,
    pub(super) cluster: NewCluster,
    /// A snapshot file, and the cluster that has written it.
    pub(super) backup: Option<(ClusterId, File)>,
    pub(super) opener: Option<Opener>,
}

/// Fills an empty folder with the files of node 1. Returns a warning about its first state.
pub(crate) fn prepare_directory<S: StateMachine>(
    founding: Founding,
    folder: &Path,
) -> Result<Option<String>, StartError> {
    let Founding { id, cluster, backup, opener } = founding;
    let read = match backup {
        Some((former, file)) => read_snapshot(former, file),
        None => empty_state(AnyService::of::<S>(), S::VERSION, opener, folder),
    };
    let (content, mut file) = read
        .map_err(|error| StartError::PeerFiles(format!("the first state is unusable: {error}")))?;
    let first = FirstState::new::<S>(&content.state, content.export_offset.is_some(), cluster);
    let first = first.map_err(failure)?;
    let genesis = first.genesis.clone();
    let identity = DataIdentity { cluster: id, node: NodeId(1), genesis, role: MemberRole::Voter };
    write(&first, &identity, folder, content.export_offset, &mut file).map_err(failure)?;
    Ok(first.warning)
}

fn write(
    first: &FirstState,
    identity: &DataIdentity,
    folder: &Path,
    export_offset: Option<u64>,
    file: &mut Spool,
) -> Result<(), InitError> {
    log::format(&mut Directory::new(folder), identity, FrameworkVersion::LATEST)?;
    let mut copy = |to: &mut dyn Write| {
        let file = file.rewound()?;
        file.seek(SeekFrom::Start(export_offset.unwrap_or_default()))?;
        io::copy(file, to).map(drop)
    };
    let export: ExportSource<'_> = &mut copy;
    first.write(identity, folder, &mut export_offset.map(|_| export))
}

fn empty_state(
    service: AnyService,
    version: u32,
    opener: Option<Opener>,
    folder: &Path,
) -> io::Result<(SnapshotContent, Spool)> {
    // It is gone after this call, because only an empty directory can be formatted. The file stays
    // open.
    let temporary = tempfile::tempdir_in(folder)?;
    let scratch = temporary.path();
    let cluster = ClusterId(0);
    let mut replica = empty_replica(&service, version)?;
    let replay = if replica.database().is_some() {
        let mut replay = LogReplay::with_new_database(replica, opener.as_ref(), cluster, scratch)?;
        replay.create_schema()?;
        replay
    } else {
        LogReplay::new(replica, cluster, tempfile::tempdir_in(scratch)?)
    };
    let folder = scratch.join("empty");
    fs::create_dir(&folder)?;
    read_snapshot(cluster, File::open(replay.save(&folder).map_err(io::Error::other)?)?)
}

fn read_snapshot(cluster: ClusterId, file: File) -> io::Result<(SnapshotContent, Spool)> {
    let mut file = Spool::Stored(file);
    let content = SnapshotContent::read(cluster, file.rewound()?)?.map_err(io::Error::other)?;
    Ok((content, file))
}

fn failure(error: InitError) -> StartError {
    let text = format!("cannot found the cluster: {error}");
    if error.exit_code() == 74 { StartError::PeerFiles(text) } else { StartError::Peers(text) }
}
