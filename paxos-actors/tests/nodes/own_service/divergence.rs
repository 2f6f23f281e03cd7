//! Replicas that differ raise an alarm or stop, and the order of a `HashMap` causes neither.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use paxos_core::internal::{DivergenceCheck, KeepProgress, Replica, SnapshotSchedule};
use paxos_core::{Context, Encoding, NodeId, RestoreError, Slot, StateMachine};
use paxos_net::internal::KeepCall;
use serde::{Deserialize, Serialize};

use super::fixtures::jobs::{Command, Jobs};
use super::fixtures::{Cluster, Driver, Steps, assert_says};
use crate::support::until;

/// A service with hashed collections in its state and in its replies.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Index<const IS_DESCRIBED: bool> {
    tags: HashMap<u8, HashSet<u8>>,
    listed: Vec<u8>,
}

#[derive(Clone, Serialize, Deserialize)]
enum IndexCommand {
    Fill(u8),
    /// Iterates over the map.
    List,
}

impl<const IS_DESCRIBED: bool> StateMachine for Index<IS_DESCRIBED> {
    const NAME: &'static str = "service";
    const ENCODING: Encoding =
        if IS_DESCRIBED { Encoding::SelfDescribing } else { Encoding::Compact };
    type Command = IndexCommand;
    type Reply = Self;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, command: IndexCommand) -> Self {
        match command {
            IndexCommand::Fill(keys) => {
                self.tags.extend((0..keys).map(|key| (key, (0..key).collect())));
            }
            IndexCommand::List => self.listed = self.tags.keys().copied().collect(),
        }
        self.clone()
    }

    fn query(&self, (): ()) {}
}

/// A service that encodes its own snapshots.
#[derive(Default, Serialize, Deserialize)]
struct JsonSet(HashSet<u8>);

impl StateMachine for JsonSet {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u8;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, keys: u8) {
        self.0.extend(0..keys);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self, _: u32) -> Vec<u8> {
        serde_json::to_vec(self).unwrap()
    }

    fn restore(snapshot: &[u8], _: u32) -> Result<Self, RestoreError> {
        serde_json::from_slice(snapshot).map_err(|error| RestoreError(error.to_string()))
    }
}

/// The check of a node that runs these commands from slot 2 on. It makes a snapshot and a report
/// after each of them.
fn check_of<S: StateMachine<Command: Clone>>(node: u64, log: &[S::Command]) -> DivergenceCheck {
    let mut driver = Driver::<S>::new();
    let mut check = DivergenceCheck::new(NodeId(node), 1, Replica::<S>::family());
    check.on_restored(driver.replica.log_digest());
    for command in log {
        driver.run(command.clone());
        check.on_applied(driver.replica.log_digest());
        let stored = Replica::<S>::restore_verified(&driver.replica.snapshot()).unwrap();
        check.on_snapshot(stored.state_digest());
        check.report();
    }
    check
}

/// The alarms of node 1 after one report of node 2.
fn alarms<S: StateMachine<Command: Clone>>(own: &[S::Command], peer: &[S::Command]) -> Vec<String> {
    let report = check_of::<S>(2, peer).report().unwrap();
    check_of::<S>(1, own).on_report(NodeId(2), &report).iter().map(ToString::to_string).collect()
}

fn slots_in(alarm: &str) -> RangeInclusive<u64> {
    let range = alarm.split_once("slots ").unwrap().1.split_once('.').unwrap().0;
    let (first, last) = range.split_once(" to ").unwrap();
    first.parse().unwrap()..=last.parse().unwrap()
}

#[test]
fn hash_maps_and_hash_sets_in_states_and_replies_raise_no_alarm() {
    let log = [IndexCommand::Fill(30), IndexCommand::Fill(50)];
    assert_eq!(alarms::<Index<false>>(&log, &log), [""; 0]);
    assert_eq!(alarms::<Index<true>>(&log, &log), [""; 0]);
}

#[test]
fn an_alarm_says_if_order_cannot_be_told_from_content_and_advises_no_replacement() {
    let log = [IndexCommand::Fill(50), IndexCommand::List];
    let [replies, states] = alarms::<Index<false>>(&log, &log).try_into().unwrap();
    assert_says(&replies, &["replies of node 1 and node 2", "slots 3 to 3"]);
    assert_says(&states, &["states of node 1 and node 2", "slots 3 to 3"]);
    let [own_form] = alarms::<JsonSet>(&[50], &[50]).try_into().unwrap();
    assert_says(&own_form, &["its own snapshots"]);
    for alarm in [replies, states, own_form] {
        assert_says(&alarm, &["order cannot be told from content"]);
        assert!(!alarm.to_lowercase().contains("replace"), "{alarm}");
    }
}

#[test]
fn one_report_of_a_lagging_peer_shows_another_chosen_value_and_its_slot() {
    let own = [1, 2, 3, 4].map(IndexCommand::Fill);
    assert_eq!(alarms::<Index<false>>(&own, &own[..3]), [""; 0]);
    let peer = [1, 0, 3].map(IndexCommand::Fill);
    let [alarm] = alarms::<Index<false>>(&own, &peer).try_into().unwrap();
    assert_says(alarm, &["chosen values of node 1 and node 2", "slots 3 to 3"]);
}

#[test]
fn a_backup_does_not_shift_the_slots_of_regular_snapshots() {
    let regular_slots = |backup: Option<Slot>| {
        let mut jobs = Driver::<Jobs>::new();
        let mut schedule = SnapshotSchedule::new(10_000, 0);
        let mut slots = Vec::new();
        for _ in 0..40 {
            jobs.run(Command::Pad("x".repeat(1000)));
            let (slot, value) = jobs.log.last().unwrap();
            schedule.add(*slot, value, jobs.replica.configurations());
            schedule.align(jobs.replica.log_bytes());
            if backup == Some(*slot) {
                schedule.request();
                assert!(schedule.due().is_some());
            } else if schedule.due().is_some() {
                slots.push(*slot);
            }
            schedule.on_stored(100);
        }
        slots
    };
    assert_eq!(regular_slots(None).len(), 4);
    assert_eq!(regular_slots(Some(Slot(5))), regular_slots(None));
}

/// Runs a command, and returns the slots that it may have.
async fn run<S: StateMachine>(cluster: &Cluster, command: S::Command) -> RangeInclusive<u64> {
    let first = cluster.admin.read_index().await.unwrap().0;
    cluster.run::<S>(1, command).await;
    first..=cluster.admin.read_index().await.unwrap().0 - 1
}

#[actix_rt::test]
async fn the_system_time_in_a_reply_raises_an_alarm_without_a_snapshot() {
    let cluster = Cluster::started::<Jobs>(3).await;
    cluster.run::<Jobs>(1, Command::Add).await;
    let mut slots = run::<Jobs>(&cluster, Command::ReturnSystemTime).await;
    let alarm = cluster.alarm("the replies of node").await;
    assert_says(&alarm, &["not deterministic"]);
    assert!(slots.any(|slot| slots_in(&alarm).contains(&slot)), "{alarm}");
    cluster.stop_all().await;
}

/// Its replicas differ in an order, which stops none of them. Any other difference in a small state
/// could stop them before their next snapshot.
#[derive(Default, Serialize, Deserialize)]
struct Shuffled(Vec<u32>);

impl StateMachine for Shuffled {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    /// How many numbers to add, and a padding.
    type Command = (u32, String);
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (count, _): (u32, String)) {
        self.0.extend(HashSet::<u32>::from_iter(0..count));
    }

    fn query(&self, (): ()) {}
}

#[actix_rt::test]
async fn an_order_in_the_state_raises_an_alarm_at_the_next_regular_snapshot() {
    let mut cluster = Cluster::started::<Shuffled>(3).await;
    let pad = async |cluster: &Cluster, kilobytes| {
        for _ in 0..kilobytes {
            cluster.run::<Shuffled>(1, (0, "x".repeat(1000))).await;
            // A node that lags would fetch the next snapshot instead of making its own.
            cluster.catch_up().await;
        }
    };
    // Two nodes make snapshots for backups, at different slots.
    for node in [2, 3] {
        pad(&cluster, 4).await;
        cluster.snapshot(node).await;
    }
    cluster.restart::<Shuffled>(3).await;
    let mut slots = run::<Shuffled>(&cluster, (50, String::new())).await;
    // The log passes 20 kB.
    pad(&cluster, 12).await;
    let alarm = cluster.alarm("the states of node 2 and node 3").await;
    assert_says(&alarm, &["Only the order within a sequence differs"]);
    assert!(slots.any(|slot| slots_in(&alarm).contains(&slot)), "{alarm}");
    cluster.stop_all().await;
}

/// A large state with a field that its snapshots lack.
#[derive(Default, Serialize, Deserialize)]
struct Forgetful {
    padding: String,
    sum: u64,
    #[serde(skip)]
    bonus: u64,
}

impl StateMachine for Forgetful {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    /// The growth of the padding, and the next bonus.
    type Command = (usize, u64);
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (padding, bonus): (usize, u64)) {
        self.padding += &"x".repeat(padding);
        self.sum += std::mem::replace(&mut self.bonus, bonus);
    }

    fn query(&self, (): ()) {}
}

async fn assert_live_difference_raises_an_alarm(padding: usize) {
    let cluster = Cluster::started::<Forgetful>(3).await;
    let has_saved_same_slot = async |padding| {
        cluster.run::<Forgetful>(1, (padding, 10)).await;
        cluster.catch_up().await;
        let end = cluster.admin.read_index().await.unwrap();
        for node in 1..=3 {
            cluster.snapshot(node).await;
        }
        cluster.admin.read_index().await.unwrap() == end
    };
    has_saved_same_slot(padding).await;
    // An election adds a slot, and only snapshots of the same slot are compared.
    for _ in 0..3 {
        if has_saved_same_slot(0).await {
            break;
        }
    }
    assert_says(cluster.alarm("the states of node").await, &["not deterministic"]);
    // Only a snapshot from a replay differs, and that stops no replica.
    assert!(!keep(&cluster, 1).await.contains(&KeepProgress::Copying));
    cluster.stop_all().await;
}

/// Keeps the state of a node. Returns all that the replicas have reported until they agree.
async fn keep(cluster: &Cluster, node: u64) -> Vec<KeepProgress> {
    let call = KeepCall::prepare(&cluster.admin, NodeId(node)).await.unwrap();
    let mut seen = Vec::new();
    until("all replicas agree", async || {
        let progress = call.send().await.unwrap();
        seen.extend(progress.iter().map(|(_, progress)| *progress));
        progress.iter().filter(|(_, progress)| *progress == KeepProgress::Agrees).count() == 3
    })
    .await;
    seen
}

/// A state that is too large for a further copy in memory, with a number that differs.
#[derive(Default, Serialize, Deserialize)]
struct Raffle {
    padding: String,
    winner: u64,
}

impl StateMachine for Raffle {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = ();
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, (): ()) -> u64 {
        self.padding = "x".repeat(9 << 20);
        self.winner = RandomState::new().hash_one(());
        self.winner
    }

    fn query(&self, (): ()) -> u64 {
        self.winner
    }
}

#[actix_rt::test]
#[ignore = "slow"]
async fn streamed_states_that_differ_stop_until_one_is_kept() {
    let cluster = Cluster::started::<Raffle>(3).await;
    cluster.run::<Raffle>(1, ()).await;
    until("all replicas have stopped", async || {
        let status = cluster.admin.status(NodeId(1)).await;
        status.is_ok_and(|status| status.differing.len() == 3)
    })
    .await;
    assert!(keep(&cluster, 1).await.contains(&KeepProgress::Copying));
    let winner = cluster.read::<Raffle>(1, ()).await;
    for node in 2..=3 {
        assert_eq!(cluster.read::<Raffle>(node, ()).await, winner);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_large_live_state_that_differs_from_its_snapshots_raises_an_alarm() {
    assert_live_difference_raises_an_alarm(300_000).await;
}

#[actix_rt::test]
#[ignore = "slow"]
async fn a_streamed_live_state_raises_that_alarm_too() {
    assert_live_difference_raises_an_alarm(65 << 20).await;
}

/// Sorts its texts when it is decoded.
#[derive(Default, Serialize, Deserialize)]
#[serde(from = "Vec<String>")]
struct SortedTexts(Vec<String>);

impl From<Vec<String>> for SortedTexts {
    fn from(mut texts: Vec<String>) -> Self {
        texts.sort();
        SortedTexts(texts)
    }
}

impl StateMachine for SortedTexts {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = usize;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, length: usize) {
        self.0.push("x".repeat(length));
    }

    fn query(&self, (): ()) {}
}

#[actix_rt::test]
#[ignore = "slow"]
async fn a_large_state_that_changes_when_it_is_decoded_raises_no_alarm() {
    let cluster = Cluster::started::<SortedTexts>(3).await;
    for length in [9 << 20, 2, 1] {
        cluster.run::<SortedTexts>(1, length).await;
        cluster.catch_up().await;
        for node in 1..=3 {
            cluster.snapshot(node).await;
        }
    }
    assert_eq!(cluster.alarms().await, [""; 0]);
    cluster.stop_all().await;
}
