//! The kinds of faults, which the simulator shares.

/// A kind of fault, or an action of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A node loses everything that is not synced to its disk, and restarts.
    Crash,
    /// The process of a node is killed and restarts. The operating system keeps running.
    Kill,
    /// All nodes crash at the same time, repeatedly.
    CrashAll,
    /// A node is suspended while its clock keeps running.
    Pause,
    /// A virtual machine is suspended together with its clock.
    Freeze,
    /// Some links are cut; see [`crate::partitions::Shape`].
    Partition,
    /// The links from one node fail for about the length of an election.
    LinkFlap,
    /// A sync fails, and the node stops.
    SyncError,
    /// A disk has no space for new files for a while. The node accepts no new values.
    DiskFull,
    /// The state machine of a node is slow to process a command or query.
    SlowStateMachine,
    /// A bit of a stopped node's disk is flipped. The node must refuse to start from then on.
    BitFlip,
    /// A sector of a stopped node's log overwrites another. The node must refuse to start from then
    /// on.
    MisdirectedWrite,
    /// A disk is erased. The node must refuse to start from then on.
    DiskLost,
    /// A clock jumps forward.
    ClockJump,
    /// The membership changes, if the cluster can still make progress afterwards.
    MembershipChange,
    /// An operator transfers leadership to another node.
    LeadershipTransfer,
    /// A backup makes one node take a snapshot between two regular ones.
    Backup,
    /// No client sends a command for more than an hour.
    QuietHours,
}

impl FaultKind {
    /// Whether the node is lost permanently.
    pub fn is_permanent(self) -> bool {
        matches!(self, FaultKind::BitFlip | FaultKind::MisdirectedWrite | FaultKind::DiskLost)
    }

    /// Whether a run is valid even if this planned fault never occurs, because the cluster could
    /// not make progress after it, or never becomes idle.
    pub fn may_not_occur(self) -> bool {
        self.is_permanent() || matches!(self, FaultKind::MembershipChange | FaultKind::QuietHours)
    }
}

/// All kinds, in the order in which plans draw them.
pub const FAULT_KINDS: [FaultKind; 18] = [
    FaultKind::Crash,
    FaultKind::Kill,
    FaultKind::CrashAll,
    FaultKind::Pause,
    FaultKind::Freeze,
    FaultKind::Partition,
    FaultKind::LinkFlap,
    FaultKind::SyncError,
    FaultKind::DiskFull,
    FaultKind::SlowStateMachine,
    FaultKind::BitFlip,
    FaultKind::MisdirectedWrite,
    FaultKind::DiskLost,
    FaultKind::ClockJump,
    FaultKind::MembershipChange,
    FaultKind::LeadershipTransfer,
    FaultKind::Backup,
    FaultKind::QuietHours,
];
