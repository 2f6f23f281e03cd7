//! Nodes stream a large state to and from their files, and have at most two copies of it.

use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};
use std::{fmt, fs};

use paxos_core::{Context, Encoding, NodeId, ReadLevel, StateMachine};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::fixtures::Cluster;
use crate::support::until;

/// The number of states on the node that counts them.
static COPIES: AtomicUsize = AtomicUsize::new(0);

/// Makes a state large. It knows the thread that has created it.
struct Ballast<const COUNTS: bool>(ThreadId);

#[derive(Default, Serialize, Deserialize)]
struct Heavy<const COUNTS: bool> {
    ballast: Option<Ballast<COUNTS>>,
    commands: u64,
}

impl<const COUNTS: bool> StateMachine for Heavy<COUNTS> {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = String;
    type Reply = ();
    type Query = ();
    /// The number of commands, and whether the thread of the state machine has created the state.
    type Answer = (u64, bool);

    fn apply(&mut self, _: &mut Context<'_>, _: String) {
        self.ballast.get_or_insert_with(Ballast::new);
        self.commands += 1;
    }

    fn query(&self, (): ()) -> (u64, bool) {
        (self.commands, self.ballast.as_ref().unwrap().0 == thread::current().id())
    }
}

impl<const COUNTS: bool> Ballast<COUNTS> {
    fn new() -> Self {
        assert!(!COUNTS || COPIES.fetch_add(1, Ordering::SeqCst) < 2, "a third state");
        Ballast(thread::current().id())
    }
}

impl<const COUNTS: bool> Drop for Ballast<COUNTS> {
    fn drop(&mut self) {
        COPIES.fetch_sub(usize::from(COUNTS), Ordering::SeqCst);
    }
}

impl<const COUNTS: bool> Serialize for Ballast<COUNTS> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&vec![0; 9 << 20])
    }
}

impl<'de, const COUNTS: bool> Deserialize<'de> for Ballast<COUNTS> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_bytes(OnlyStreamed).map(|()| Ballast::new())
    }
}

/// Refuses bytes that come from a whole encoding in memory.
struct OnlyStreamed;

impl<'de> Visitor<'de> for OnlyStreamed {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<(), E> {
        // The check of types decodes a sample, which is no state.
        if bytes.len() < 1 << 20 { Err(E::custom("too short")) } else { Ok(()) }
    }

    fn visit_borrowed_bytes<E: Error>(self, _: &'de [u8]) -> Result<(), E> {
        Err(E::custom("the whole encoding is in memory"))
    }
}

/// The program of the nodes on which no states are counted.
type Uncounted = Heavy<false>;

async fn run_and_save(cluster: &Cluster, nodes: &[u64]) {
    cluster.run::<Uncounted>(1, "x".repeat(150_000)).await;
    cluster.catch_up().await;
    for node in nodes {
        cluster.snapshot(*node).await;
    }
}

#[actix_rt::test]
#[ignore = "slow"]
async fn a_node_creates_starts_with_and_installs_a_large_snapshot_as_a_stream() {
    let mut cluster = Cluster::init::<Uncounted>(3);
    for node in [1, 2] {
        fs::write(cluster.folder(node).join("settings.toml"), "catch_up_bytes = 0").unwrap();
        cluster.restart::<Uncounted>(node).await;
    }
    cluster.restart::<Heavy<true>>(3).await;
    run_and_save(&cluster, &[1, 2, 3]).await;
    cluster.stop(3).await;
    for _ in 0..5 {
        run_and_save(&cluster, &[1, 2]).await;
    }
    cluster.restart::<Heavy<true>>(3).await;
    cluster.catch_up().await;
    let installed = cluster.via(3).query_as::<Uncounted>(&(), ReadLevel::Stale).await.unwrap();
    assert_eq!(installed.answer, (6, true));
    run_and_save(&cluster, &[3]).await;
    assert_eq!(cluster.alarms().await, [""; 0]);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_damaged_large_snapshot_is_replaced_by_the_live_state() {
    let mut cluster = Cluster::started::<Uncounted>(1).await;
    run_and_save(&cluster, &[1]).await;
    // No further snapshot is being written after a restart.
    cluster.restart::<Uncounted>(1).await;
    let files = fs::read_dir(cluster.folder(1).join("data/snapshots")).unwrap();
    let newest = files.map(|file| file.unwrap().path()).max().unwrap();
    let file = fs::File::options().write(true).open(&newest).unwrap();
    file.write_all_at(b"damage", 5 << 20).unwrap();
    run_and_save(&cluster, &[1]).await;
    assert!(!newest.exists());
    cluster.restart::<Uncounted>(1).await;
    assert_eq!(cluster.read::<Uncounted>(1, ()).await.0, 2);
    cluster.stop_all().await;
}

/// The segment of node 1 that contains this text, and the offset in it.
fn find_in_log(cluster: &Cluster, text: &str) -> Option<(fs::File, u64)> {
    let files = fs::read_dir(cluster.folder(1).join("data")).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "seg")).find_map(|path| {
        let bytes = fs::read(&path).ok()?;
        let offset = bytes.windows(text.len()).position(|part| part == text.as_bytes())?;
        Some((fs::File::options().write(true).open(path).unwrap(), offset as u64))
    })
}

#[actix_rt::test]
async fn the_live_state_is_saved_if_the_log_cannot_be_replayed() {
    let mut cluster = Cluster::init::<Uncounted>(1);
    fs::write(cluster.folder(1).join("settings.toml"), "log_memory_bytes = 0").unwrap();
    cluster.restart::<Uncounted>(1).await;
    run_and_save(&cluster, &[1]).await;
    // No further snapshot is being written after a restart.
    cluster.restart::<Uncounted>(1).await;
    for number in 2..=9 {
        cluster.run::<Uncounted>(1, format!("command {number:<5000}")).await;
    }
    let (segment, offset) = find_in_log(&cluster, "command 4").unwrap();
    segment.write_all_at(b"damaged", offset).unwrap();
    cluster.snapshot(1).await;
    until("the node reports its log", async || {
        let details = cluster.admin.statuses().await.remove(&NodeId(1)).unwrap();
        let findings = details.map(|details| details.findings).unwrap_or_default();
        findings.iter().any(|finding| finding.text.contains(".seg for a snapshot"))
    })
    .await;

    // A start checks the whole log, but takes these commands from the snapshot.
    cluster.stop(1).await;
    segment.write_all_at(b"command", offset).unwrap();
    cluster.restart::<Uncounted>(1).await;
    assert_eq!(cluster.read::<Uncounted>(1, ()).await.0, 9);
    cluster.stop_all().await;
}
