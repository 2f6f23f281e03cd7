//! Creates a new cluster from the snapshot of another one.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::service::replica::service_of_snapshot;
use paxos_core::{
    Configurations, Membership, Record, Replica, RestoreError, Slot, StateMachine, newest_version,
};

use super::{ExtendedInitOptions, InitError, InitOptions, create, plan};
use crate::config::cluster_file::ClusterFile;
use crate::database::Database;
use crate::log::{
    DataIdentity, Directory, Log, LogOptions, SNAPSHOTS, SnapshotContent, Snapshots, split_export,
};
use crate::node::legacy;
use crate::runtime::clock::Clock;

/// The years 2001 to 2112 in microseconds since 1970. It leaves 2^52 numbers below 2^53, up to
/// which JSON parsers are exact.
const FIRST_NUMBERS: RangeInclusive<u64> = 1_000_000_000_000_000..=1 << 52;

/// Creates a cluster that starts with the state of another cluster's snapshot. `state` is the
/// result of [`Snapshots::state_of`]. The new cluster has a new id and new certificates, so its
/// nodes and those of the old cluster reject each other. Its slots and sessions continue above
/// all that the old cluster may have used: see [`StateMachine::on_restore`]. If the old cluster had
/// no leases, the new one has none either, unless [`Preset::lease`](super::Preset::lease) is set.
///
/// # Errors
/// See [`InitError`].
pub fn init_from<S: StateMachine>(
    options: &InitOptions,
    state: &[u8],
) -> Result<ClusterFile, InitError> {
    let overrides_lease = options.preset.lease.is_some();
    let extended = ExtendedInitOptions { overrides_lease, ..ExtendedInitOptions::default() };
    init_from_with::<S>(options, &extended, state).map(|(file, _)| file)
}

/// Like [`init_from`], with further options. Also returns the first membership.
///
/// # Errors
/// See [`InitError`].
pub fn init_from_with<S: StateMachine>(
    options: &InitOptions,
    extended: &ExtendedInitOptions,
    state: &[u8],
) -> Result<(ClusterFile, Membership), InitError> {
    match split_export(state) {
        Some((head, export)) => {
            restore::<S>(options, extended, head, Some(&mut |to| to.write_all(export)))
        }
        None => restore::<S>(options, extended, state, None),
    }
}

/// Like [`init_from_with`], for a snapshot file and what [`SnapshotContent::read`] has returned for
/// it. The export of a database is copied as a stream, and each node imports it at its first start.
///
/// # Errors
/// See [`InitError`].
pub fn init_from_file<S: StateMachine>(
    options: &InitOptions,
    extended: &ExtendedInitOptions,
    content: &SnapshotContent,
    mut file: impl Read + Seek,
) -> Result<(ClusterFile, Membership), InitError> {
    let Some(offset) = content.export_offset else {
        return restore::<S>(options, extended, &content.state, None);
    };
    let mut export = |to: &mut dyn Write| {
        file.seek(SeekFrom::Start(offset))?;
        io::copy(&mut file, to).map(drop)
    };
    restore::<S>(options, extended, &content.state, Some(&mut export))
}

/// Writes the export of a database, each time that it is called.
pub(crate) type ExportSource<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// The snapshot with which a new cluster begins.
pub(crate) struct FirstState {
    pub(crate) genesis: Membership,
    next: Slot,
    state: Bytes,
}

/// The cluster that a state moves to.
pub(crate) struct NewCluster {
    /// Its first membership. The version of the service becomes that of the state.
    pub(crate) genesis: Membership,
    /// See [`ExtendedInitOptions::overrides_lease`].
    pub(crate) overrides_lease: bool,
    pub(crate) clock: Clock,
}

fn restore<S: StateMachine>(
    options: &InitOptions,
    extended: &ExtendedInitOptions,
    state: &[u8],
    mut export: Option<ExportSource<'_>>,
) -> Result<(ClusterFile, Membership), InitError> {
    let genesis = extended.apply(options.membership()?)?;
    let cluster =
        NewCluster { genesis, overrides_lease: extended.overrides_lease, clock: Clock::Machine };
    let first = FirstState::new::<S>(state, export.is_some(), cluster)?;
    let mut plan = plan(options, extended, S::NAME, first.genesis.service_version)?;
    plan.genesis = first.genesis.clone();
    create(options, plan, |identity, data| first.write(identity, data, &mut export))
}

impl FirstState {
    /// Checks the state of a snapshot, and raises its numbers above those of all earlier clusters.
    pub(crate) fn new<S: StateMachine>(
        state: &[u8],
        has_export: bool,
        cluster: NewCluster,
    ) -> Result<Self, InitError> {
        let state = &*legacy::current_state::<S>(state)?;
        // The cluster begins with the version in which the state is encoded.
        let (runs, version) = service_of_snapshot(state)?;
        if runs != S::NAME {
            return Err(InitError::OtherService { runs, program: S::NAME });
        }
        let supports = newest_version::<S>();
        if version > supports {
            return Err(InitError::OldProgram { version, supports });
        }
        let mut replica = Replica::<S>::restore_verified(state)?;
        if Database::of(&mut replica).is_some() != has_export {
            return Err(RestoreError("only one of the programs has a database".to_owned()).into());
        }
        if let Some(conflict) = replica.type_conflict() {
            return Err(RestoreError(conflict).into());
        }
        let mut genesis = cluster.genesis.with_service(S::NAME, version);
        let old_lease = replica.lease().length.unwrap_or(replica.configurations().newest().1.lease);
        if old_lease.is_zero() && !cluster.overrides_lease {
            genesis.lease = Duration::ZERO;
        }
        let first_number = first_number(cluster.clock.date(), replica.next())?;
        replica.begin_cluster(Configurations::genesis(genesis.clone()), first_number);
        replica.verify_encoding()?;
        let next = replica.next();
        let state = replica.into_snapshot();
        Replica::<S>::restore_verified(&state)?;
        Ok(FirstState { genesis, next, state })
    }

    /// Fills a data directory that has just been formatted.
    pub(crate) fn write(
        &self,
        identity: &DataIdentity,
        data: &Path,
        export: &mut Option<ExportSource<'_>>,
    ) -> Result<(), InitError> {
        let disk = Box::new(Directory::new(data.join(SNAPSHOTS)));
        let mut snapshots = Snapshots::open(disk, identity.cluster, 1)?;
        match export {
            Some(export) => {
                Snapshots::save_export(&snapshots.into(), self.next, &self.state, export)?
            }
            None => snapshots.save(self.next, &self.state)?,
        }
        // A node that loses the snapshot must not consider the first slots of the cluster empty.
        let log = Box::new(Directory::new(data));
        let options = LogOptions::default();
        let (mut log, ..) = Log::open(log, identity.cluster, identity.node, options)?;
        log.append(&[Record::Trimmed(self.next)])?;
        log.idle()?;
        Ok(())
    }
}

/// The first slot, session and token of a restored cluster: the time in microseconds. No cluster
/// uses a million numbers in every second, so it exceeds all numbers of all earlier clusters.
fn first_number(date: Duration, next: Slot) -> Result<u64, InitError> {
    let micros = u64::try_from(date.as_micros()).unwrap_or(u64::MAX);
    let is_plausible = FIRST_NUMBERS.contains(&micros) && micros > next.0;
    is_plausible.then_some(micros).ok_or(InitError::Clock)
}
