//! The hosts, commands and clusters of one state, and the steps between states.

use paxos_core::NodeId;
use paxos_core::internal::FoundingRounds;

use super::FormationRule;

pub(super) const HOSTS_MAX: usize = 5;
const COMMANDS: usize = 2;

/// The index of the clone among the hosts. It has the variables of a listed host, but no listed
/// address leads to it.
pub(super) const CLONE: usize = HOSTS_MAX;

/// An index into [`State::clusters`].
pub(super) type ClusterIndex = u8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) hosts: [Host; HOSTS_MAX + 1],
    pub(super) commands: [Command; COMMANDS],
    pub(super) clusters: Vec<Cluster>,
    /// The folder that the late host does not see: its volume, or the mount point below that.
    pub(super) hidden: Folder,
    pub(super) is_volume_missing: bool,
    /// Whether any disk has been lost or late. Only the rules read it.
    pub(super) has_lost_disk: bool,
    /// The first rule that the last step has violated.
    pub(super) violated: Option<FormationRule>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Host {
    pub(super) folder: Folder,
    pub(super) process: Process,
}

/// The default is an empty folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Folder {
    /// The cluster that the generated `cluster.toml` names.
    pub(super) cluster_file: Option<ClusterIndex>,
    pub(super) data: Option<Data>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Data {
    Intact(Life),
    Damaged(ClusterIndex),
}

/// A life of the host's node. It has no number, so that any number of rejoins fits in a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Life {
    pub(super) cluster: ClusterIndex,
    /// Whether the leader has granted a later life.
    pub(super) is_former: bool,
}

/// A host that is down is one that takes no step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Process {
    /// Only in this state does the host take an order, or answer that it is empty.
    #[default]
    Waiting,
    /// It has written its cluster file, and closed its endpoint to ask for a life.
    Asking(ClusterIndex),
    /// It has a life, and has yet to format it.
    Granted(Life),
    Running(Life),
}

/// One run of `init` or `restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Command {
    pub(super) has_begun: bool,
    pub(super) is_connected: bool,
    pub(super) has_founded: bool,
    pub(super) order: Option<Order>,
}

/// An order that a host has taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Order {
    pub(super) founder: usize,
    pub(super) is_uploaded: bool,
    pub(super) nonces: [Nonce; HOSTS_MAX],
    pub(super) rounds: FoundingRounds,
    /// The answers of the present round.
    pub(super) round: Vec<u64>,
    pub(super) is_confirmed: bool,
    /// Whether all listed hosts were empty at one moment since the upload. Only the rules read it.
    pub(super) were_all_empty: bool,
}

/// The nonce of a host, as one founder sees it. The founder compares each answer only with the one
/// before it, so two values stand for any number of draws.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Nonce {
    value: bool,
    is_known: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub(super) founder: usize,
    pub(super) membership: u32,
    /// The founder has seen the state on this many learners, in their order.
    pub(super) caught_up: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    TakeOrder { command: usize, host: usize },
    Upload { command: usize },
    AnswerEmpty { command: usize },
    Publish { command: usize },
    WriteClusterFile { host: usize, cluster: ClusterIndex },
    GetLife { host: usize },
    Format { host: usize },
    SeeState { cluster: ClusterIndex },
    PromoteAll { cluster: ClusterIndex },
    CommandDies { command: usize },
    Restart { host: usize },
    LoseDisk { host: usize },
    DamageDisk { host: usize },
    StartWithoutVolume { host: usize },
    MountVolume { host: usize },
}

impl State {
    pub(super) fn cluster(&self, index: ClusterIndex) -> &Cluster {
        &self.clusters[usize::from(index)]
    }

    pub(super) fn cluster_indexes(&self) -> impl Iterator<Item = ClusterIndex> + use<> {
        0..self.clusters.len() as ClusterIndex
    }

    pub(super) fn has_order(&self, host: usize) -> bool {
        let mut orders = self.commands.iter().filter_map(|command| command.order.as_ref());
        orders.any(|order| order.founder == host)
    }

    /// Notes a violation of `rule`, unless `holds`.
    pub(super) fn check(&mut self, rule: FormationRule, holds: bool) {
        if !holds {
            self.violated.get_or_insert(rule);
        }
    }
}

impl Host {
    /// A host that runs on a new data directory.
    pub(super) fn running(life: Life) -> Self {
        let folder = Folder { cluster_file: Some(life.cluster), data: Some(Data::Intact(life)) };
        Host { folder, process: Process::Running(life) }
    }
}

impl Folder {
    pub(super) fn is_empty(self) -> bool {
        self == Folder::default()
    }

    pub(super) fn life(self) -> Option<Life> {
        match self.data {
            Some(Data::Intact(life)) => Some(life),
            _ => None,
        }
    }
}

impl Data {
    pub(super) fn cluster(self) -> ClusterIndex {
        match self {
            Data::Intact(life) => life.cluster,
            Data::Damaged(cluster) => cluster,
        }
    }
}

impl Life {
    pub(super) fn present(cluster: ClusterIndex) -> Self {
        Life { cluster, is_former: false }
    }
}

impl Command {
    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.order = None;
    }
}

impl Nonce {
    pub(super) fn answer(&mut self) -> u64 {
        self.is_known = true;
        self.value.into()
    }

    pub(super) fn draw(&mut self) {
        if self.is_known {
            *self = Nonce { value: !self.value, is_known: false };
        }
    }
}

impl Cluster {
    /// The founder is node 1, and the other ids follow the list.
    pub(super) fn node_of(&self, host: usize, hosts: usize) -> NodeId {
        NodeId(((host + hosts - self.founder) % hosts) as u64 + 1)
    }
}
