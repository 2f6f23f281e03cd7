//! The identity of a data directory: the cluster and the node that it belongs to.

use std::path::PathBuf;
use std::time::Duration;

use paxos_core::internal::{ClusterId, Fork, Life, Record, RunAncestry};
use paxos_core::{Ballot, FrameworkVersion, MemberRole, Membership, NodeId, Slot};
use paxos_net::internal::GIT_IGNORE;
use serde::{Deserialize, Serialize};

use super::checksum::{Checksum, ChecksumSecret, FrameKey};
use super::disk::{Disk, DiskError};
use super::drop_files;
use super::error::{FormatError, OpenError};
use super::frame::{self, Header};
use super::lock::LOCK;
use super::own_files::IDENTITY;
use super::segment;
use super::snapshots::SNAPSHOTS;

/// The identity file while it is written.
const TEMPORARY: &str = "identity.tmp";

/// The file with the commands of each version of the service.
pub(super) const COMMANDS: &str = "commands";
pub(super) const NEXT_COMMANDS: &str = "commands.tmp";

/// The names of the methods of an actor, and the file for their next content.
pub(super) const METHODS: &str = "methods";
pub(super) const NEXT_METHODS: &str = "methods.tmp";

/// The files with the first results of the replica.
pub(super) const RESULTS: &str = "results";
pub(super) const OLD_RESULTS: &str = "results.old";
pub(super) const NEXT_RESULTS: &str = "results.tmp";

/// The file that exists while the state of the replica differs from others.
pub(super) const DIFFERENCE: &str = "difference";
pub(super) const NEXT_DIFFERENCE: &str = "difference.tmp";

/// The size of the first segment in bytes. It can be small, since the first start may switch to a
/// segment of full size.
const FIRST_SEGMENT: u64 = 4096;

/// The cluster and the node that a data directory belongs to. It is written once and never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataIdentity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The membership that the cluster was bootstrapped with.
    pub genesis: Membership,
    /// The role with which the node was added. Voters and learners can exchange their roles later.
    /// The other roles are permanent: a witness cannot recover the slots that it has trimmed from
    /// its log.
    pub role: MemberRole,
}

/// The parts of the identity file that change.
#[derive(Clone, Debug)]
pub(crate) struct DirectoryState {
    /// The directory has the format of this version.
    pub(crate) version: FrameworkVersion,
    /// See [`Effect::StoreLease`](paxos_core::Effect::StoreLease).
    pub(crate) lease: Option<Duration>,
    /// Formats before that of [`FrameworkVersion::V3`] leave this out.
    pub(crate) ancestry: StoredAncestry,
    /// Formats before that of [`FrameworkVersion::V3`] have none.
    pub(crate) key: Option<FrameKey>,
    /// The numbers of continuous backups. Empty before [`FrameworkVersion::V4`].
    pub(crate) backups: Vec<u64>,
}

/// What a node remembers about old disks: its own runs, and the forks that such disks have caused.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredAncestry {
    pub(crate) runs: RunAncestry,
    pub(crate) forks: Vec<Fork>,
}

impl DirectoryState {
    /// The ancestry, if the format has it.
    pub(super) fn stored_ancestry(&self) -> Option<&StoredAncestry> {
        (self.version >= FrameworkVersion::V3).then_some(&self.ancestry)
    }
}

impl DataIdentity {
    /// Checks that the directory at `path`, which has this identity, is that of the expected node.
    pub(crate) fn check_owner(
        &self,
        path: PathBuf,
        cluster: ClusterId,
        node: NodeId,
    ) -> Result<(), OpenError> {
        if self.cluster != cluster {
            let found = self.cluster;
            return Err(OpenError::OtherCluster { path, found, expected: cluster });
        }
        if self.node != node {
            return Err(OpenError::OtherNode { path, found: self.node, expected: node });
        }
        Ok(())
    }
}

/// Turns an empty directory into the data directory of a node, durably. It gets the format of
/// `version`: the latest one in a new cluster, and that of the oldest peer in a running one.
///
/// The identity is written last, so a directory with an identity also has a log. A lost log is
/// therefore never mistaken for a new one.
///
/// # Errors
/// See [`FormatError`].
pub fn format(
    disk: &mut dyn Disk,
    identity: &DataIdentity,
    version: FrameworkVersion,
) -> Result<(), FormatError> {
    if let Some(found) = disk.list()?.into_iter().find(|name| name != LOCK && name != GIT_IGNORE) {
        return Err(FormatError::NotEmpty { path: disk.path().to_owned(), found });
    }
    write_first_files(disk, identity, Life::FIRST, version)
}

/// Like [`format()`], for a life that [`Client::rejoin`](paxos_net::Client::rejoin) has just
/// returned. Never use a life twice. The directory may have files that belong to no log.
///
/// # Errors
/// See [`format()`].
pub fn format_for_rejoin(
    disk: &mut dyn Disk,
    identity: &DataIdentity,
    life: Life,
) -> Result<(), FormatError> {
    if let Some(found) = disk.list()?.into_iter().find(|name| belongs_to_log(name)) {
        return Err(FormatError::NotEmpty { path: disk.path().to_owned(), found });
    }
    write_first_files(disk, identity, life, FrameworkVersion::OLDEST_PEER)
}

/// Whether this name in a data directory is that of the identity, a segment, the snapshots, or a
/// file of the replica.
pub(crate) fn belongs_to_log(name: &str) -> bool {
    [IDENTITY, TEMPORARY, SNAPSHOTS, COMMANDS, NEXT_COMMANDS, METHODS, NEXT_METHODS].contains(&name)
        || [RESULTS, OLD_RESULTS, NEXT_RESULTS, DIFFERENCE, NEXT_DIFFERENCE].contains(&name)
        || segment::is_log_file(name)
        || drop_files::is_about_drops(name)
}

fn write_first_files(
    disk: &mut dyn Disk,
    identity: &DataIdentity,
    life: Life,
    version: FrameworkVersion,
) -> Result<(), FormatError> {
    let secret = (version >= FrameworkVersion::V3).then(|| ChecksumSecret::draw(disk));
    let key = secret.transpose()?.map(|secret| FrameKey { secret, from: (0, 0) });
    let checksum = Checksum::new(identity.cluster, identity.node, key.as_ref());
    let mut first = vec![0; segment::FRAMES_FROM];
    first.extend(first_frame(&checksum, life));
    disk.prepare(segment::NEXT, FIRST_SEGMENT);
    publish(disk, segment::NEXT, &segment::name(1), &first)?;
    let state = DirectoryState {
        version,
        lease: None,
        ancestry: StoredAncestry::default(),
        key,
        backups: Vec::new(),
    };
    let text = encode(identity, &state);
    disk.prepare(TEMPORARY, text.len() as u64);
    publish(disk, TEMPORARY, IDENTITY, &text)?;
    Ok(())
}

/// Changes the identity file in one step, durably.
pub(super) fn set_state(
    disk: &mut dyn Disk,
    identity: &DataIdentity,
    state: &DirectoryState,
) -> Result<(), DiskError> {
    replace_identity(disk, &encode(identity, state))
}

/// Replaces the content of the identity file in one step, durably.
pub(crate) fn replace_identity(disk: &mut dyn Disk, text: &[u8]) -> Result<(), DiskError> {
    replace_file(disk, TEMPORARY, IDENTITY, text)
}

/// Replaces the content of a small file in one step, durably.
pub(crate) fn replace_file(
    disk: &mut dyn Disk,
    temporary: &str,
    name: &str,
    text: &[u8],
) -> Result<(), DiskError> {
    // A disk prepares one file at a time, and an open log may be preparing a segment.
    disk.create(temporary, text.len() as u64)?;
    write_and_rename(disk, temporary, name, text)
}

/// Reads the identity file. Checks the cluster and the node.
pub(crate) fn read(
    disk: &mut dyn Disk,
    cluster: ClusterId,
    node: NodeId,
) -> Result<(DataIdentity, DirectoryState), OpenError> {
    let (identity, state) = read_any(disk)?;
    identity.check_owner(disk.path().to_owned(), cluster, node)?;
    Ok((identity, state))
}

/// Reads the identity file of any node.
pub(crate) fn read_any(disk: &mut dyn Disk) -> Result<(DataIdentity, DirectoryState), OpenError> {
    let names = match disk.list() {
        Err(error) if error.is_not_found() => Vec::new(),
        listed => listed?,
    };
    let path = disk.path().to_owned();
    if names.iter().all(|name| [LOCK, SNAPSHOTS, GIT_IGNORE].contains(&name.as_str())) {
        return Err(OpenError::MissingData { path });
    }
    if !names.iter().any(|name| name == IDENTITY) {
        return Err(OpenError::NoIdentity { path: path.join(IDENTITY) });
    }
    let text = disk.read(IDENTITY)?;
    parse(path.join(IDENTITY), &text)
}

/// The content of the identity file.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u64,
    identity: DataIdentity,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease: Option<Duration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ancestry: Option<StoredAncestry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<FrameKey>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    backups: Vec<u64>,
    /// The CRC-32C of `identity`, serialized without white space. From format 9 on, it also covers
    /// the format, since one flipped bit turns 8 into 9, and then the other fields.
    crc32c: u32,
}

/// The fields of the identity file that say how to read the directory.
#[derive(Serialize, Deserialize)]
pub(crate) struct FormatHeader {
    pub(crate) format: u64,
    /// A migration is exchanging the files of the directory. The file then has no other fields.
    #[serde(default)]
    pub(crate) migrating: bool,
}

fn parse(path: PathBuf, text: &[u8]) -> Result<(DataIdentity, DirectoryState), OpenError> {
    let damaged = |reason: String| OpenError::DamagedIdentity { path: path.clone(), reason };
    let FormatHeader { format, migrating } =
        serde_json::from_slice(text).map_err(|error| damaged(error.to_string()))?;
    let has_format = |version: &FrameworkVersion| u64::from(version.data_format()) == format;
    if migrating || has_format(&FrameworkVersion::V0) {
        return Err(OpenError::NeedsMigration { path });
    }
    let Some(version) = FrameworkVersion::readable().find(has_format) else {
        let known = FrameworkVersion::LATEST.data_format().into();
        return Err(match format {
            found if found > known => OpenError::NewerFormat { path, found, known },
            found => OpenError::OlderFormat { path, found, known },
        });
    };
    let file: IdentityFile =
        serde_json::from_slice(text).map_err(|error| damaged(error.to_string()))?;
    let state = DirectoryState {
        version,
        lease: file.lease,
        backups: file.backups,
        ancestry: file.ancestry.unwrap_or_default(),
        key: file.key,
    };
    if file.crc32c != crc(&file.identity, &state) {
        return Err(damaged("its checksum is wrong".to_owned()));
    }
    Ok((file.identity, state))
}

fn encode(identity: &DataIdentity, state: &DirectoryState) -> Vec<u8> {
    let file = IdentityFile {
        format: state.version.data_format().into(),
        identity: identity.clone(),
        lease: state.lease,
        ancestry: state.stored_ancestry().cloned(),
        key: state.key.clone(),
        backups: state.backups.clone(),
        crc32c: crc(identity, state),
    };
    serde_json::to_vec_pretty(&file).expect("an identity is plain data")
}

fn crc(identity: &DataIdentity, state: &DirectoryState) -> u32 {
    let DirectoryState { version, lease, .. } = *state;
    let crc = crc32c::crc32c(&serde_json::to_vec(identity).expect("an identity is plain data"));
    let crc = match version {
        FrameworkVersion::V1 => crc,
        _ => crc32c::crc32c_append(crc, &version.data_format().to_le_bytes()),
    };
    let crc =
        lease.map_or(crc, |lease| crc32c::crc32c_append(crc, &lease.as_nanos().to_le_bytes()));
    let crc = state.stored_ancestry().map_or(crc, |ancestry| {
        let text = serde_json::to_vec(ancestry).expect("an ancestry is plain data");
        crc32c::crc32c_append(crc, &text)
    });
    let crc = state.key.as_ref().map_or(crc, |key| {
        crc32c::crc32c_append(crc, &serde_json::to_vec(key).expect("a key is plain data"))
    });
    state.backups.iter().fold(crc, |crc, backup| crc32c::crc32c_append(crc, &backup.to_le_bytes()))
}

fn first_frame(checksum: &Checksum, life: Life) -> Vec<u8> {
    let head = Record::Head {
        promised: Ballot::ZERO,
        trimmed: Slot::default(),
        incarnation: life.initial_incarnation(),
        peers: Default::default(),
    };
    let mut bytes = Vec::new();
    frame::encode(&mut bytes, Some(&head), &[]);
    let header = Header { group: 1, mark: 0, first: 1 };
    frame::finish(&mut bytes, checksum, 1, segment::FRAMES_FROM as u64, header);
    bytes
}

/// Writes a prepared file and gives it its final name, both durably.
fn publish(disk: &mut dyn Disk, from: &str, to: &str, bytes: &[u8]) -> Result<(), DiskError> {
    disk.ready(from)?;
    write_and_rename(disk, from, to, bytes)
}

fn write_and_rename(
    disk: &mut dyn Disk,
    from: &str,
    to: &str,
    bytes: &[u8],
) -> Result<(), DiskError> {
    disk.write_at(from, 0, bytes)?;
    disk.sync(from)?;
    disk.rename(from, to)?;
    disk.sync_dir()
}
