//! Creates a new cluster from the snapshot of another one.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Record, Replica, service_of_snapshot};
use paxos_core::{Configurations, Context, Membership, RestoreError, Slot, StateMachine};

use super::{ExtendedInitOptions, InitError, InitOptions, create, plan};
use crate::config::cluster_file::ClusterFile;
use crate::database::Database;
use crate::legacy;
use crate::log::{
    DataIdentity, Directory, Log, LogOptions, SNAPSHOTS, SnapshotContent, Snapshots, split_export,
};
use crate::runtime::clock::Clock;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::restore";

/// The year 2001 in microseconds since 1970. A clock that shows less has never been set.
const FIRST_NUMBER_MIN: u64 = 1_000_000_000_000_000;

/// A day in microseconds. A restore leaves this many numbers to the cluster of a backup from the
/// future, which may have continued after the backup.
const FUTURE_MARGIN: u64 = 24 * 3600 * 1_000_000;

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
    /// For the operator, if the backup is later than the clock of this host.
    pub(crate) warning: Option<String>,
    next: Slot,
    state: Bytes,
}

/// The cluster that a state moves to.
pub(crate) struct NewCluster {
    /// Its first membership. The version of the service becomes that of the state.
    pub(crate) genesis: Membership,
    /// See [`ExtendedInitOptions::overrides_lease`].
    pub(crate) overrides_lease: bool,
    /// Whether its state comes from a backup or a file, and is not the empty one.
    pub(crate) is_restored: bool,
    pub(crate) clock: Clock,
}

fn restore<S: StateMachine>(
    options: &InitOptions,
    extended: &ExtendedInitOptions,
    state: &[u8],
    mut export: Option<ExportSource<'_>>,
) -> Result<(ClusterFile, Membership), InitError> {
    let genesis = extended.apply(options.membership()?)?;
    let cluster = NewCluster {
        genesis,
        overrides_lease: extended.overrides_lease,
        is_restored: true,
        clock: Clock::Machine,
    };
    let first = FirstState::new::<S>(state, export.is_some(), cluster)?;
    if let Some(warning) = &first.warning {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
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
        let supports = S::VERSION;
        if version > supports {
            return Err(InitError::OldProgram { version, supports });
        }
        let mut replica = Replica::<S>::restore_verified(state)?;
        if Database::of(&mut replica).is_some() != has_export {
            return Err(RestoreError("only one of the programs has a database".to_owned()).into());
        }
        if let Some(conflict) = replica.type_conflict() {
            return Err(InitError::Types(conflict));
        }
        let mut genesis = cluster.genesis.with_service(S::NAME, version);
        let old_lease = replica.lease().length.unwrap_or(replica.configurations().newest().1.lease);
        if old_lease.is_zero() && !cluster.overrides_lease {
            genesis.lease = Duration::ZERO;
        }
        let (first_number, warning) =
            first_number(cluster.clock.date(), replica.next(), replica.date())?;
        replica.begin_cluster(Configurations::genesis(genesis.clone()), first_number);
        if cluster.is_restored {
            replica.pause_outboxes();
        }
        replica.verify_encoding()?;
        let next = replica.next();
        let state = replica.into_snapshot();
        Replica::<S>::restore_verified(&state)?;
        Ok(FirstState { genesis, warning, next, state })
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

/// The first slot, session and token of a restored cluster, and a warning if it is not the time
/// `now` in microseconds. No cluster uses a million numbers in every second, so that time exceeds
/// all numbers of all earlier clusters with right clocks.
///
/// `next` and `date` are those of the backup. Tokens follow the date, and a restore resets it.
fn first_number(
    now: Duration,
    next: Slot,
    date: Option<Duration>,
) -> Result<(u64, Option<String>), InitError> {
    let now = Context::number_of_date(now)
        .filter(|now| *now >= FIRST_NUMBER_MIN)
        .ok_or(InitError::Clock)?;
    let latest = next.0.max(date.and_then(Context::number_of_date).unwrap_or_default());
    if latest < now {
        return Ok((now, None));
    }
    let ahead_s = (latest - now).div_ceil(1_000_000);
    let warning = format!(
        "the backup is {ahead_s} s ahead of the clock of this host, so that clock or those of the \
         old cluster are wrong. Tokens and sessions continue one day above the backup. They can \
         repeat if the old cluster ran for longer after it, or if it was restored before"
    );
    Ok((latest.saturating_add(FUTURE_MARGIN), Some(warning)))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const DAY: Duration = Duration::from_hours(24);

    fn micros(date: Duration) -> u64 {
        date.as_micros() as u64
    }

    #[test]
    fn a_backup_from_the_past_continues_at_the_present_time() {
        let beyond_2112 = NOW * 3;
        for date in [None, Some(NOW - DAY), Some(beyond_2112)] {
            let first = first_number(NOW, Slot(micros(NOW - DAY)), date).unwrap();
            assert_eq!(first, (micros(NOW), None), "{date:?}");
        }
    }

    #[test]
    fn a_backup_from_the_future_continues_one_day_above_its_slot_and_its_date() {
        let future = NOW + 30 * DAY;
        for (next, date) in
            [(micros(future), None), (micros(future), Some(NOW + DAY)), (7, Some(future))]
        {
            let (first, warning) = first_number(NOW, Slot(next), date).unwrap();
            assert_eq!(first, micros(future + DAY));
            assert!(warning.unwrap().contains("2592000 s ahead of the clock"));
        }
    }

    #[test]
    fn a_clock_that_was_never_set_gives_no_number() {
        assert_matches!(first_number(DAY, Slot(7), None), Err(InitError::Clock));
    }
}
