//! The files, the retention and the dates of a backup, while clocks jump. The cluster is one
//! replica with the announcer of its leader.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs::{self, File};

use jiff::Timestamp;
use paxos_actors::internal::{Directory, Snapshots};
use paxos_actors::node::bootstrap::InitError;
use paxos_core::internal::{Announcer, ClusterEntry, LogCursor, Origin, Reconfigure, Replica};
use paxos_core::{
    Ballot, Configurations, Context, Encoding, FrameworkVersion, LocalMessage, Membership, NodeId,
    Proposal, Random, StateMachine, Time, Value,
};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::*;
use crate::subcommands::backup::dates::DatePlace;
use crate::subcommands::backup::moment::LogMoment;
use crate::subcommands::backup::rewind::{ReplayOptions, state_at};
use crate::subcommands::backup::slot_file::SlotReceipt;
use crate::subcommands::backup::walk::LogWalk;

const CLUSTER: ClusterId = ClusterId(7);
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const KEEP: Duration = Duration::from_secs(12 * HOUR);

#[derive(Default, Serialize, Deserialize)]
struct NoState;

impl StateMachine for NoState {
    const NAME: &'static str = "none";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (): ()) {}

    fn query(&self, (): ()) {}
}

/// All times are in seconds.
struct BackedUpCluster {
    now: u64,
    nodes_ahead: i64,
    backup_ahead: i64,
    replica: Replica<NoState>,
    announcer: Announcer,
    ballot: Ballot,
    /// The stamp of the last batch, and the true time from which the leader continues it.
    stamp: (Time, u64),
    /// Each value with its true time.
    log: BTreeMap<Slot, (u64, Value)>,
    folder: TempDir,
    /// `None` after a kill.
    running: Option<(FolderWriter, Staging)>,
}

impl BackedUpCluster {
    fn new() -> Self {
        let members = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
        let members = members.with_service(NoState::NAME, NoState::VERSION);
        let now = 1_800_000_000;
        let mut cluster = BackedUpCluster {
            now,
            nodes_ahead: 0,
            backup_ahead: 0,
            replica: Replica::new(Configurations::genesis(members)),
            announcer: Announcer::new(Replica::<NoState>::types()),
            ballot: Ballot { round: 1, node: NodeId(1), incarnation: 1 },
            stamp: (Time(0), now),
            log: BTreeMap::new(),
            folder: tempfile::tempdir().unwrap(),
            running: None,
        };
        cluster
            .choose(Proposal::Commands(ClusterEntry::Upgrade(FrameworkVersion::LATEST).encode()));
        cluster.command_after(0);
        let (staging, folder) = claim(cluster.folder.path(), CLUSTER).unwrap();
        fs::rename(cluster.save(&staging), folder.base_path(cluster.replica.next())).unwrap();
        drop(staging);
        cluster.restart_backup();
        cluster
    }

    fn clock(&self, ahead: i64) -> Duration {
        Duration::from_secs(self.now.saturating_add_signed(ahead))
    }

    fn choose(&mut self, proposal: Proposal) {
        let (stamp, since) = self.stamp;
        self.stamp = (stamp.after(Duration::from_secs(self.now - since)), self.now);
        let value = proposal.stamped(self.stamp.0, self.ballot);
        let slot = self.replica.next();
        self.replica.apply(slot, &value).unwrap();
        self.log.insert(slot, (self.now, value));
        self.store_log(Some(POLL_INTERVAL));
    }

    fn command_after(&mut self, seconds: u64) {
        self.now += seconds;
        let now = Time(0).after(self.clock(0));
        let due = self.announcer.propose(now, self.ballot, self.clock(self.nodes_ahead), 1);
        if let Some(LocalMessage::Propose { proposal, .. }) = due {
            self.choose(proposal);
        }
        self.choose(Proposal::Commands(Default::default()));
    }

    fn outage(&mut self, seconds: u64) {
        self.now += seconds;
        self.stamp.1 = self.now;
        self.ballot.round += 1;
    }

    fn store_log(&mut self, age_max: Option<Duration>) {
        let receipt = SlotReceipt { clock: self.clock(self.backup_ahead), age_max };
        if let Some((writer, _)) = &mut self.running {
            let values = self.log.range(writer.next..).map(|(_, (_, value))| value.clone());
            writer.append(values.collect(), receipt, true).unwrap();
        }
    }

    fn restart_backup(&mut self) {
        self.running = None;
        let (staging, folder) = claim(self.folder.path(), CLUSTER).unwrap();
        let oldest = retention::oldest_at_start(&folder, KEEP, self.clock(self.backup_ahead));
        let output = Output { quiet: true, ..Output::default() };
        let writer = FolderWriter::resume(folder, staging.path(), oldest, &output).unwrap();
        self.running = Some((writer, staging));
        self.store_log(None);
    }

    fn save(&self, staging: &Staging) -> PathBuf {
        let disk = Box::new(Directory::new(staging.path()));
        let mut snapshots = Snapshots::open(disk, CLUSTER, 1).unwrap();
        snapshots.save(self.replica.next(), &self.replica.snapshot()).unwrap();
        let mut paths = staging.path().read_dir().unwrap().map(|entry| entry.unwrap().path());
        paths.find(|path| path.extension().is_some_and(|kind| kind == "snap")).unwrap()
    }

    fn add_base(&mut self) -> anyhow::Result<()> {
        let Some((mut writer, staging)) = self.running.take() else { return Ok(()) };
        let base = LogCursor::after_snapshot(&self.replica.snapshot())?;
        bases::check_history(&writer.folder, writer.history.as_ref(), &base)?;
        let now = self.clock(self.backup_ahead);
        let oldest = retention::oldest_needed(&writer.folder, &base, KEEP, now);
        writer.add_base(&self.save(&staging), base, oldest)?;
        self.running = Some((writer, staging));
        Ok(())
    }

    /// Continues with a copy that has lost the times of its files.
    fn move_to_copy(&mut self) {
        self.running = None;
        let copy = tempfile::tempdir().unwrap();
        for entry in self.folder.path().read_dir().unwrap().map(Result::unwrap) {
            let path = copy.path().join(entry.file_name());
            fs::copy(entry.path(), &path).unwrap();
            File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        self.folder = copy;
    }

    fn true_slot(&self, date: u64) -> Option<u64> {
        self.log.iter().rfind(|(_, (time, _))| *time <= date).map(|(slot, _)| slot.0)
    }

    fn find(&self, date: u64) -> DatePlace {
        let folder = BackupFolder::open(self.folder.path()).unwrap();
        let date = Timestamp::from_second(date as i64).unwrap();
        DatePlace::find(&folder, date, self.clock(self.backup_ahead))
    }

    fn found_slot(&self, date: u64) -> Result<u64, String> {
        self.find(date).last_slot().map_err(|refusal| refusal.to_string())
    }

    /// Checks that the oldest base leads to the state of the cluster. Returns its last slot.
    fn first_restorable(&self) -> u64 {
        let folder = BackupFolder::open(self.folder.path()).unwrap();
        let oldest = *folder.bases.first().unwrap();
        let mut walk = LogWalk::new(&folder, folder.read_base(oldest).unwrap().0);
        walk.advance_to(Slot(u64::MAX)).unwrap();
        assert_eq!(walk.cursor.values_hash(), self.replica.log_digest().values());
        oldest.0 - 1
    }

    /// At most one of the two clocks is wrong. The nodes' clocks jump under a leader, or during an
    /// outage that the backup sees: a backup that is down has no clock that could be right.
    fn random_step(&mut self, random: &mut Random) {
        let limit = random.pick([HOUR, DAY, 400 * DAY]).unwrap();
        let error = (120 + random.below(limit)) as i64 * random.pick([-1, 1]).unwrap();
        match random.below(16) {
            0 if self.backup_ahead == 0 => self.nodes_ahead = error,
            1 if self.nodes_ahead == 0 => self.backup_ahead = error,
            2 | 3 => {
                self.nodes_ahead = 0;
                self.backup_ahead = 0;
            }
            4 => self.running = None,
            5 => self.move_to_copy(),
            6..9 => self.restart_backup(),
            9 => self.outage(random.below(3 * HOUR)),
            10 if self.running.is_some() && self.backup_ahead == 0 => {
                self.outage(random.below(3 * HOUR));
                self.nodes_ahead = error;
            }
            11..14 => self.add_base().unwrap(),
            _ => {}
        }
        self.command_after(1 + random.below(HOUR));
    }
}

fn sweep(seeds: std::ops::Range<u64>) {
    let mut resolved = 0;
    let mut refused = 0;
    let mut expiries = 0;
    for seed in seeds {
        let mut random = Random::new(seed);
        let mut cluster = BackedUpCluster::new();
        let first_base = cluster.first_restorable();
        for step in 0..80 {
            cluster.random_step(&mut random);
            if cluster.running.is_none() {
                continue;
            }
            let needed = cluster.true_slot(cluster.now - KEEP.as_secs()).unwrap_or(first_base);
            assert!(cluster.first_restorable() <= needed, "seed {seed}, step {step}");
            let date = cluster.now - random.below(KEEP.as_secs() * 5 / 4);
            match cluster.found_slot(date) {
                Ok(slot) => {
                    assert_eq!(Some(slot), cluster.true_slot(date), "seed {seed}, step {step}");
                    resolved += 1;
                }
                Err(_) => refused += 1,
            }
        }
        cluster.restart_backup();
        expiries += u32::from(cluster.first_restorable() > first_base);
    }
    println!("{resolved} dates resolved, {refused} refused; files expired in {expiries} runs");
    assert!(refused > 0 && 4 * resolved > refused && expiries > 0);
}

#[test]
fn jumping_clocks_cost_no_slot_and_select_no_wrong_one() {
    sweep(0..10);
}

#[test]
#[ignore = "slow"]
fn jumping_clocks_in_many_runs() {
    sweep(10..1000);
}

#[test]
fn only_the_dates_within_a_jump_are_refused_even_if_the_backup_shares_or_misses_it() {
    for error in [-1, 1].map(|sign| sign * DAY as i64) {
        for backup_ahead in [Some(0), Some(error), None] {
            let mut cluster = BackedUpCluster::new();
            let began = cluster.now;
            cluster.running.take_if(|_| backup_ahead.is_none());
            for is_wrong in [false, false, true, true, false, false] {
                cluster.nodes_ahead = if is_wrong { error } else { 0 };
                cluster.backup_ahead = if is_wrong { backup_ahead.unwrap_or(0) } else { 0 };
                cluster.command_after(100);
            }
            cluster.restart_backup();
            for date in [50, 150, 550, 650].map(|seconds| began + seconds) {
                assert_eq!(cluster.found_slot(date).ok(), cluster.true_slot(date));
            }
            assert!(cluster.found_slot(began + 350).unwrap_err().starts_with("slots 6 to 8 "));
        }
    }
}

#[test]
fn a_jump_of_all_clocks_is_refused_by_a_host_with_a_right_one_and_later_gets_a_warning() {
    let mut cluster = BackedUpCluster::new();
    cluster.command_after(100);
    cluster.nodes_ahead = DAY as i64;
    cluster.backup_ahead = DAY as i64;
    cluster.command_after(100);
    cluster.backup_ahead = 0;
    let date = cluster.now;
    assert!(cluster.found_slot(date).is_err());
    cluster.now += 2 * DAY;
    assert!(cluster.find(date).caveat.unwrap().contains("jumped by 86400 s"));
}

#[test]
fn nothing_expires_if_all_wall_clocks_jump_or_only_the_monotonic_ones_do() {
    for is_monotonic in [false, true] {
        let mut cluster = BackedUpCluster::new();
        let first_base = cluster.first_restorable();
        for _ in 0..4 {
            if is_monotonic {
                cluster.stamp.1 -= DAY;
            } else {
                cluster.nodes_ahead += DAY as i64;
                cluster.backup_ahead += DAY as i64;
            }
            cluster.command_after(100);
            cluster.add_base().unwrap();
        }
        assert_eq!(cluster.first_restorable(), first_base);
    }
}

#[test]
fn a_base_after_a_gap_must_continue_the_log() {
    for has_forked in [false, true] {
        let mut cluster = BackedUpCluster::new();
        let old_disk = cluster.replica.snapshot();
        cluster.command_after(1);
        cluster.restart_backup();
        let paused = cluster.running.take();
        if has_forked {
            cluster.replica = Replica::restore(&old_disk).unwrap();
        }
        cluster.outage(1);
        (0..5).for_each(|_| cluster.command_after(1));
        cluster.running = paused;
        assert_eq!(cluster.add_base().is_err(), has_forked);
    }
}

#[test]
fn an_old_program_restores_a_log_only_up_to_the_upgrade_of_its_service() {
    let mut cluster = BackedUpCluster::new();
    let (base, membership) = cluster.replica.configurations().newest().clone();
    let upgraded = cluster.replica.next().plus(membership.alpha);
    cluster.choose(Proposal::Reconfigure(Box::new(Reconfigure {
        base,
        membership: membership.with_service(NoState::NAME, 2),
        origin: Origin { node: NodeId(1), incarnation: 1, number: 1 },
        by: Reconfigure::BY_CLUSTER.to_owned(),
    })));
    for slot in cluster.replica.next().0..upgraded.0 {
        cluster.log.insert(Slot(slot), (cluster.now, Value::Noop));
    }
    cluster.store_log(None);

    let folder = BackupFolder::open(cluster.folder.path()).unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let restore = |until| {
        let replay = ReplayOptions { until, allows_differences: false };
        state_at::<NoState>(&folder, replay, scratch.path(), &|_| {})
    };
    let error = restore(None).unwrap_err().downcast::<InitError>().unwrap();
    assert_matches!(error, InitError::OldProgram { version: 2, supports: 1 }, "{error}");
    restore(Some(LogMoment::Slot(upgraded.0 - 2))).unwrap();
}
