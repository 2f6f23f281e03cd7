//! The machine of a simulated node: its disk and its clock, which outlast its processes.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_actors::internal::{
    DataIdentity, Disk, LogOptions, MemoryDisk, OpenedGate, Snapshots, format, open_log,
};
use paxos_core::internal::{
    ClusterId, Fork, GateOptions, Life, Recovered, Replica, Seed, ServiceTypes, UpkeepOptions,
};
use paxos_core::{FrameworkVersion, MemberRole, NodeId, Time};

use super::clock::Clock;
use super::node::Running;
use super::plan::Plan;
use super::planted_bug::PlantedBug;
use super::services::Services;

/// The id of the simulated cluster.
pub const CLUSTER: ClusterId = ClusterId(7);
const SEGMENT: u64 = 32 << 10;

/// Computed once, because it traces all types of the services.
static TYPES: LazyLock<ServiceTypes> = LazyLock::new(Replica::<Services>::types);

/// A call into the service counts as blocked after this time. It is short, so that some do.
pub(super) const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// The parts of a node that survive a restart.
#[derive(Debug)]
pub struct Host {
    /// The node.
    pub me: NodeId,
    /// The role with which it was added.
    pub role: MemberRole,
    /// The life of its disk.
    pub life: Life,
    /// Its disk.
    pub disk: Arc<Mutex<MemoryDisk>>,
    /// Its clock.
    pub clock: Clock,
    /// The state that follows from all records synced so far.
    pub durable: Recovered,
    /// The length of leases that its acceptor has stored, if any.
    pub stored_lease: Option<Duration>,
    /// The forks that it has stored.
    pub forks: Vec<Fork>,
    /// The highest version of the service that its program supports; 0 before the first start.
    pub service_version: u32,
    /// The highest version of the framework that its program supports.
    pub release: FrameworkVersion,
    /// The version that its data directory names.
    pub format: FrameworkVersion,
    /// Whether its disk was damaged or erased. The node must then refuse to start.
    pub damaged: bool,
    /// Whether the node has stopped permanently, unless it rejoins.
    pub lost: bool,
    /// Whether a power loss, a disk fault or an old release may have cost its gate the note.
    pub may_lack_note: bool,
    /// The number of the program of its last start, which determines the calls at which it fails.
    pub program: u64,
    /// The end of its current pause.
    pub paused_until: Time,
}

impl Host {
    /// A host with a formatted disk, for a member of this role.
    pub fn new(me: NodeId, role: MemberRole, plan: &Plan, clock: Clock) -> Self {
        let genesis = &plan.membership;
        let mut disk = MemoryDisk::new().shared();
        let identity = DataIdentity { cluster: CLUSTER, node: me, genesis: genesis.clone(), role };
        // Node 2 keeps the frames of earlier releases.
        let version =
            if me == NodeId(2) { FrameworkVersion::OLDEST_DATA } else { FrameworkVersion::LATEST };
        format(&mut disk, &identity, version).expect("a new disk has no faults");
        let durable = Recovered::default();
        Host {
            me,
            role,
            life: Life::FIRST,
            disk,
            clock,
            durable,
            stored_lease: None,
            forks: Vec::new(),
            service_version: 0,
            release: FrameworkVersion::V1,
            format: FrameworkVersion::V1,
            damaged: false,
            lost: false,
            may_lack_note: false,
            program: 0,
            paused_until: Time(0),
        }
    }

    /// Its disk, to inject faults.
    pub fn disk(&self) -> MutexGuard<'_, MemoryDisk> {
        self.disk.lock()
    }

    pub(super) fn upkeep_options(&self, incarnation: u64, plan: &Plan) -> UpkeepOptions {
        let is_first = self.release == FrameworkVersion::V1;
        let words = [self.me.0, incarnation, plan.adaptation.seed, 0].map(u64::to_le_bytes);
        let secret = Seed(words.as_flattened().try_into().expect("four words have 32 bytes"));
        let mut options = UpkeepOptions::new(self.me, incarnation, TYPES.clone(), secret);
        options.stored = self.format;
        options.offered = self.release;
        options.initial_lease = plan.membership.lease;
        options.priority = if is_first { 0 } else { plan.adaptation.priority(self.me) };
        options.has_fixed_timers = is_first || !plan.adaptation.measures();
        options.suspect_after = plan.settings.election.suspect_after;
        options.blocked_after = BLOCKED_AFTER;
        options
    }

    /// A witness and the programs of old releases have a gate without a disk.
    pub(super) fn open_gate(
        &self,
        incarnation: u64,
        plan: &Plan,
        bug: &mut dyn PlantedBug,
    ) -> Result<OpenedGate, String> {
        let mut options = GateOptions::new(self.me, incarnation);
        options.consents = plan.consents(self.me);
        if let Some(failing) = plan.failing_commands {
            options.retry_after = failing.retry_after;
        }
        let has_files = self.role.learns() && self.release >= FrameworkVersion::V4;
        let disk = if has_files { bug.disk(self.me, &self.disk).for_replica() } else { None };
        OpenedGate::open(disk, options, plan.hook_options(self.program))
            .map_err(|error| error.to_string())
    }

    /// A witness and the programs of old releases record no results.
    pub(super) fn disk_for_results(
        &self,
        bug: &mut dyn PlantedBug,
    ) -> Option<Box<dyn Disk + Send>> {
        let has_files = self.role.learns() && self.release == FrameworkVersion::LATEST;
        if has_files { bug.disk(self.me, &self.disk).for_replica() } else { None }
    }

    /// Starts the node from its disk. Its replica has not replayed the log yet.
    ///
    /// # Errors
    /// If the log or the snapshots cannot be recovered.
    pub fn start(
        &self,
        plan: &Plan,
        seed: u64,
        now: Time,
        bug: &mut dyn PlantedBug,
    ) -> Result<(Running, Recovered), String> {
        // Small segments let a short run retain several.
        let segment_bytes = plan.retains_for_state.map_or(SEGMENT, |_| SEGMENT / 4);
        let options = LogOptions { segment_bytes, ..LogOptions::default() };
        let disk = bug.disk(self.me, &self.disk);
        let memory_bytes =
            if self.release > FrameworkVersion::V1 { plan.log_memory_bytes } else { None };
        let (log, mut recovered, _) = open_log(disk, CLUSTER, self.me, options, memory_bytes)
            .map_err(|error| error.to_string())?;
        let snapshot_disk = bug.disk(self.me, &self.disk);
        let snapshots = Snapshots::open(snapshot_disk, CLUSTER, plan.settings.snapshots.keep)
            .map_err(|error| error.to_string())?;
        bug.recovered(self.me, &mut recovered);
        let now = self.clock.time_at(now);
        let stored = (log, snapshots, &recovered);
        let mut running = Running::new(self, stored, plan, seed, now, bug)?;
        if let Some(eviction) = &mut running.eviction {
            recovered = eviction.with_values(recovered).map_err(|error| error.to_string())?;
        }
        Ok((running, recovered))
    }
}
