//! Creates a new cluster: the cluster file, the certificates, and the formatted data directory of
//! every node.

pub(crate) mod restore;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use paxos_core::internal::{ClusterId, MembershipError, Quorums, format_duration};
use paxos_core::{
    ElectionOptions, ElectionPolicy, FrameworkVersion, Member, MemberRole, Membership, NodeId,
    RestoreError, SessionLimits, StateMachine,
};
use paxos_net::CertsError;
use paxos_net::internal::{
    Authority, GIT_IGNORE, HostName, Identity, IdentityRole, KEY_PATTERNS, LEAF_LIFE,
    keep_out_of_git,
};
use thiserror::Error;

use crate::config::cluster_file::{ClusterFile, ClusterFileError};
use crate::config::gateway_options::GatewayOptions;
pub(crate) use crate::config::setting_ranges::LEASE_LIMITS;
use crate::config::settings::NodeSettings;
use crate::log::{
    self, DataIdentity, Directory, DiskError, FormatError, LogError, LogOptions, OpenError,
    SnapshotError, SnapshotOptions, Staging,
};

/// The folder of the authority, beside the cluster file.
#[doc(hidden)]
pub const AUTHORITY_FOLDER: &str = "ca";

pub use self::restore::{init_from, init_from_with};
pub use crate::config::folders::CLUSTER_FILE;
pub(crate) use crate::config::folders::{DATA, node_folder};

/// The options of a new cluster.
#[derive(Clone, Debug, Default)]
pub struct InitOptions {
    /// The folder for the files of the cluster. It is created if necessary, and must not contain a
    /// cluster.
    pub folder: PathBuf,
    /// `host:port` of each voter. A voter votes and stores the state. The nodes get the ids 1, 2,
    /// ... in this order, continued in the lists below.
    pub addresses: Vec<String>,
    /// `host:port` of each witness. A witness votes, but stores no state.
    pub witnesses: Vec<String>,
    /// `host:port` of each learner. A learner stores the state and can lead, but does not vote.
    pub learners: Vec<String>,
    /// `host:port` of each read replica. A read replica stores the state, but neither votes nor
    /// leads.
    pub read_replicas: Vec<String>,
    /// The defaults of the service.
    pub preset: Preset,
}

/// Further options of a new cluster, for [`init_with`] and [`init_from_with`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExtendedInitOptions {
    /// The [`NodeSettings::priority`] of voters and learners. Default: 0.
    pub priorities: BTreeMap<NodeId, u8>,
    /// The number of votes of voters and witnesses. Default: 1.
    pub weights: BTreeMap<NodeId, u32>,
    /// The votes that elect a leader. Default: the fewest that intersect with `phase2`, or a
    /// majority if that is not set either.
    pub phase1: Option<u64>,
    /// The votes that choose a value. The default follows from `phase1` in the same way.
    pub phase2: Option<u64>,
    /// Whether [`Preset::lease`] applies even to a state from a cluster without leases. By default
    /// leases stay disabled, because they may be unsafe on the machines of that cluster.
    pub overrides_lease: bool,
}

/// The defaults of a service for new clusters. [`init`] writes them into the cluster file and into
/// the first membership. Options that the operator sets take precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preset {
    /// How a failed leader is detected and replaced. Default: the policy `heartbeat-ranked`.
    pub election: ElectionOptions,
    /// The log files.
    pub log: LogOptions,
    /// When snapshots are created, and how many are kept.
    pub snapshots: SnapshotOptions,
    /// How commands are combined into batches.
    pub gateway: GatewayOptions,
    /// Maximum number of slots that are proposed and not chosen yet. `None` selects the default.
    pub window: Option<u64>,
    /// Initial length of a leader lease; a slow network raises it. Zero disables leases, `None`
    /// selects the default. See [`LEASE_LIMITS`] for the permitted values.
    pub lease: Option<Duration>,
    /// How many client sessions are kept, and for how long.
    pub sessions: SessionLimits,
}

impl InitOptions {
    /// A cluster in this folder with these voters, and defaults for everything else.
    pub fn new(folder: impl Into<PathBuf>, addresses: Vec<String>) -> Self {
        InitOptions { folder: folder.into(), addresses, ..InitOptions::default() }
    }

    fn members(&self) -> BTreeMap<NodeId, Member> {
        let roles = [
            (&self.addresses, MemberRole::Voter),
            (&self.witnesses, MemberRole::Witness),
            (&self.learners, MemberRole::Learner),
            (&self.read_replicas, MemberRole::ReadReplica),
        ];
        let members = roles.into_iter().flat_map(|(addresses, role)| {
            addresses.iter().map(move |address| Member { role, address: address.clone() })
        });
        (1..).map(NodeId).zip(members).collect()
    }

    /// The first membership of the cluster.
    ///
    /// # Errors
    /// See [`InitError`].
    pub fn membership(&self) -> Result<Membership, InitError> {
        if self.addresses.is_empty() && self.learners.is_empty() {
            return Err(InitError::NoCandidate);
        }
        self.preset.membership(self.members())
    }
}

impl ExtendedInitOptions {
    /// Checks these options against a membership, and gives it the selected quorums.
    #[doc(hidden)]
    pub fn apply(&self, membership: Membership) -> Result<Membership, InitError> {
        let can_lead = |node: NodeId| membership.candidates().any(|candidate| candidate == node);
        if let Some(&node) = self.priorities.keys().find(|node| !can_lead(**node)) {
            return Err(InitError::Priority { node });
        }
        if let Some(&node) = self.weights.keys().find(|node| !membership.quorums.contains(**node)) {
            return Err(InitError::Weight { node });
        }
        let weight = |node| (node, self.weights.get(&node).copied().map_or(1, u64::from));
        let weights: BTreeMap<_, _> = membership.quorums.acceptors().map(weight).collect();
        let total: u64 = weights.values().sum();
        // The result is valid even if `other` is not, so that an error names the given number.
        let complement = |other: u64| total.saturating_sub(other.max(1)) + 1;
        let majority = total / 2 + 1;
        let phase1 = self.phase1.or(self.phase2.map(complement)).unwrap_or(majority);
        let phase2 = self.phase2.or(self.phase1.map(complement)).unwrap_or(majority);
        let quorums = Quorums::weighted(weights, phase1, phase2).map_err(MembershipError::from)?;
        Ok(Membership { quorums, ..membership })
    }
}

impl Default for Preset {
    fn default() -> Self {
        // A cluster file without a policy still means `heartbeat`, as in earlier releases.
        let policy = ElectionPolicy::Fixed;
        Preset {
            election: ElectionOptions { policy, ..ElectionOptions::default() },
            log: LogOptions::default(),
            snapshots: SnapshotOptions::default(),
            gateway: GatewayOptions::default(),
            window: None,
            lease: None,
            sessions: SessionLimits::default(),
        }
    }
}

impl Preset {
    /// The first membership with these members.
    fn membership(&self, members: BTreeMap<NodeId, Member>) -> Result<Membership, InitError> {
        let sessions = self.sessions;
        let mut membership = Membership { sessions, ..Membership::of(members)? };
        if let Some(lease) = self.lease {
            if !lease.is_zero() && !LEASE_LIMITS.contains(&lease) {
                return Err(InitError::Lease { lease });
            }
            membership.lease = lease;
        }
        match self.window {
            Some(window) => Ok(membership.with_alpha(window)?),
            None => Ok(membership),
        }
    }
}

/// Why a cluster could not be created.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum InitError {
    /// The folder already contains a cluster.
    #[error(
        "{} exists already. Choose another folder, or remove this one if its cluster is no longer \
         needed",
        path.display()
    )]
    Exists {
        /// The existing cluster file.
        path: PathBuf,
    },
    /// The folder of the node exists already.
    #[error(
        "{} exists already. If it remains from a failed attempt to create this node, remove it and \
         try again",
        path.display()
    )]
    Folder {
        /// The folder.
        path: PathBuf,
    },
    /// None of the nodes can lead.
    #[error("none of these nodes can lead: add voters or learners")]
    NoCandidate,
    /// The lease is too short or too long.
    #[error(
        "a leader lease of {} is outside the limits: choose one from {} to {}, or none",
        format_duration(*lease),
        format_duration(*LEASE_LIMITS.start()),
        format_duration(*LEASE_LIMITS.end())
    )]
    Lease {
        /// The length asked for.
        lease: Duration,
    },
    /// The addresses are invalid.
    #[error(transparent)]
    Addresses(#[from] ClusterFileError),
    /// The membership is invalid.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The certificates could not be created.
    #[error(transparent)]
    Certificates(#[from] CertsError),
    /// A data directory could not be formatted.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// A file could not be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A directory could not be created.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The given state is not a valid snapshot.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The given state belongs to another service.
    #[error("the state belongs to the service {runs}, not to {program}: use the program of {runs}")]
    OtherService {
        /// The service that has written the state.
        runs: String,
        /// The service of this program.
        program: &'static str,
    },
    /// The given state belongs to a newer version of the service.
    #[error(
        "the state belongs to version {version} of the service, and this program supports only \
         version {supports}: use the new program"
    )]
    OldProgram {
        /// The version of the state.
        version: u32,
        /// The highest version that this program supports.
        supports: u32,
    },
    /// This program would misread the commands of the given state, for this reason.
    #[error("the types of this program do not fit the state: {0}")]
    Types(String),
    /// The snapshot could not be written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The log could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log could not be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The system provides no random numbers.
    #[error("the system provides no random numbers: {0}")]
    Random(getrandom::Error),
    /// The clock of this machine is before 2001 or after 2112.
    #[error(
        "the clock of this machine is wrong: it is before 2001 or after 2112. A restored cluster \
         takes its first token from it: set the clock, and try again"
    )]
    Clock,
    /// A priority names a node that cannot lead.
    #[error("node {} is no voter or learner of this cluster: remove its priority", node.0)]
    Priority {
        /// The node.
        node: NodeId,
    },
    /// A weight names a node that does not vote.
    #[error("node {} is no voter or witness of this cluster: remove its weight", node.0)]
    Weight {
        /// The node.
        node: NodeId,
    },
    /// Another process is creating a cluster in the same folder.
    #[error("another process is creating a cluster in {}: wait until it ends", path.display())]
    Busy {
        /// The folder.
        path: PathBuf,
    },
}

impl InitError {
    /// The exit code for this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            InitError::Write { .. }
            | InitError::Disk(_)
            | InitError::Format(_)
            | InitError::Restore(_)
            | InitError::Snapshot(_)
            | InitError::Open(_)
            | InitError::Log(_) => 74,
            InitError::Random(_) => 70,
            InitError::Busy { .. } => 75,
            InitError::NoCandidate
            | InitError::Lease { .. }
            | InitError::Priority { .. }
            | InitError::Weight { .. }
            | InitError::Addresses(_)
            | InitError::Membership(_) => 64,
            _ => 78,
        }
    }
}

/// Creates a cluster for the service `S`. Each host needs `cluster.toml` and the folder of its
/// node. The folders `client` and `admin` contain credentials for users. Do not store `ca` on the
/// nodes.
///
/// # Errors
/// See [`InitError`].
pub fn init<S: StateMachine>(options: &InitOptions) -> Result<ClusterFile, InitError> {
    init_with::<S>(options, &ExtendedInitOptions::default()).map(|(file, _)| file)
}

/// Like [`init`], with further options. Also returns the first membership.
///
/// # Errors
/// See [`InitError`].
pub fn init_with<S: StateMachine>(
    options: &InitOptions,
    extended: &ExtendedInitOptions,
) -> Result<(ClusterFile, Membership), InitError> {
    create(options, plan(options, extended, S::NAME, S::VERSION)?, |_, _| Ok(()))
}

/// A cluster with valid options, of which no file exists yet.
struct Plan {
    file: ClusterFile,
    text: String,
    genesis: Membership,
    priorities: BTreeMap<NodeId, u8>,
}

fn plan(
    options: &InitOptions,
    extended: &ExtendedInitOptions,
    service: &str,
    version: u32,
) -> Result<Plan, InitError> {
    let cluster = ClusterId(u128::from_le_bytes(random()?));
    let members = options.members();
    let nodes = members.iter().map(|(node, member)| (*node, member.address.clone())).collect();
    let Preset { election, log, snapshots, gateway, .. } = options.preset.clone();
    let file = ClusterFile::new(cluster, service, nodes);
    let text = ClusterFile { service_version: version, election, log, snapshots, gateway, ..file }
        .to_toml();
    let file = ClusterFile::parse(&text, CLUSTER_FILE)?;
    let genesis = extended.apply(options.membership()?)?.with_service(service, version);
    Ok(Plan { file, text, genesis, priorities: extended.priorities.clone() })
}

fn create(
    options: &InitOptions,
    Plan { file, text, genesis, priorities }: Plan,
    mut fill: impl FnMut(&DataIdentity, &Path) -> Result<(), InitError>,
) -> Result<(ClusterFile, Membership), InitError> {
    let target = &options.folder;
    let cluster = file.cluster;
    let path = target.join(CLUSTER_FILE);
    if path.exists() {
        return Err(InitError::Exists { path });
    }
    Directory::create(target)?;
    let unwritable = |source: std::io::Error| match source.kind() {
        ErrorKind::WouldBlock => InitError::Busy { path: target.clone() },
        _ => InitError::Write { path: target.clone(), source },
    };
    let staging = Staging::claim(target, "cluster").map_err(unwritable)?;
    // Another process may have finished just before the claim.
    if path.exists() {
        return Err(InitError::Exists { path });
    }
    let mut homes = options.members().into_keys().map(|node| node_folder(target, node));
    if let Some(path) = homes.find(|home| home.exists()) {
        return Err(InitError::Folder { path });
    }
    let folder = staging.path();
    let authority = Authority::create(cluster)?;
    authority.save(&folder.join(AUTHORITY_FOLDER))?;
    let issue = |role: IdentityRole, folder: &Path| -> Result<(), InitError> {
        Ok(authority.issue(&Identity { cluster, role })?.save(folder)?)
    };
    issue(IdentityRole::Client("client".to_owned()), &folder.join("client"))?;
    issue(IdentityRole::Admin("admin".to_owned()), &folder.join("admin"))?;
    for (node, member) in options.members() {
        let home = node_folder(folder, node);
        let genesis = genesis.clone();
        let identity = DataIdentity { cluster, node, genesis, role: member.role };
        let mut data = create_unformatted_folder(&home, &authority, &identity, &member.address)?;
        log::format(&mut data, &identity, FrameworkVersion::LATEST)?;
        fill(&identity, &home.join(DATA))?;
        if let Some(priority) = priorities.get(&node) {
            write(home.join(NodeSettings::FILE), &format!("priority = {priority}\n"))?;
        }
    }
    write(folder.join(CLUSTER_FILE), &text)?;
    // These folders may exist, and then keep their own `.gitignore`.
    for name in [AUTHORITY_FOLDER, "client", "admin"] {
        if target.join(name).join(GIT_IGNORE).exists() {
            keep_out_of_git(&target.join(name), KEY_PATTERNS).map_err(unwritable)?;
            std::fs::remove_file(folder.join(name).join(GIT_IGNORE)).map_err(unwritable)?;
        }
    }
    if let Some(path) = staging.conflict().map_err(unwritable)? {
        return Err(CertsError::Exists { path }.into());
    }
    staging.publish(CLUSTER_FILE).map_err(unwritable)?;
    Ok((file, genesis))
}

fn write(path: PathBuf, text: &str) -> Result<(), InitError> {
    let fill = |mut file: File| file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    File::create(&path).and_then(fill).map_err(|source| InitError::Write { path, source })
}

/// Creates the folder of a node that joins a running cluster. Its certificate contains the host of
/// `address`, also if the node is not in the first membership.
///
/// # Errors
/// See [`InitError`]. An existing folder is never changed.
pub(crate) fn create_node_folder_at(
    folder: &Path,
    authority: &Authority,
    identity: &DataIdentity,
    address: &str,
) -> Result<(), InitError> {
    let mut data = create_unformatted_folder(folder, authority, identity, address)?;
    Ok(log::format(&mut data, identity, FrameworkVersion::OLDEST_PEER)?)
}

/// Saves the certificate of a node, and returns its empty data directory.
fn create_unformatted_folder(
    folder: &Path,
    authority: &Authority,
    identity: &DataIdentity,
    address: &str,
) -> Result<Directory, InitError> {
    if folder.exists() {
        return Err(InitError::Folder { path: folder.to_owned() });
    }
    let peer = Identity::peer(identity.cluster, identity.node);
    let host = HostName::of_address(address);
    authority.issue_with_names(&peer, LEAF_LIFE, host.as_slice())?.save(folder)?;
    let path = folder.join(DATA);
    let data = Directory::create(&path)?;
    keep_out_of_git(&path, &["*"]).map_err(|source| InitError::Write { path, source })?;
    Ok(data)
}

fn random<const N: usize>() -> Result<[u8; N], InitError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(InitError::Random)?;
    Ok(bytes)
}
