//! The calls that a database gets from its node.

use std::assert_matches;
use std::fs;
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::{Context, DiskStateMachine, NodeHandle, NodeId, OnDisk};
use paxos_core::{Position, ReadLevel, Rejection, SessionId, Slot, TopicFilter};
use paxos_net::{Client, ClientError, Watched};

use crate::support::{Cluster, until};

const NODE: NodeId = NodeId(1);

/// This note needs version 2.
const NEW_NOTE: &str = "new";

/// Notes in one file. The hooks add notes too.
struct Notes<const VERSION: u32> {
    file: PathBuf,
    notes: Vec<String>,
    probe: Probe,
}

#[derive(Clone, Default)]
struct Probe {
    /// The version of each import.
    imports: Arc<Mutex<Vec<u32>>>,
    /// The number of exports that have begun.
    exports: Arc<Mutex<u32>>,
    /// An export waits for this lock before its first byte.
    export_gate: Arc<tokio::sync::Mutex<()>>,
}

impl<const VERSION: u32> DiskStateMachine for Notes<VERSION> {
    const NAME: &'static str = "notes";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    const VERSION: u32 = VERSION;
    type Config = Probe;
    type View = (Vec<String>, Probe);
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = Vec<String>;

    fn open(probe: &Probe, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        let file = folder.join("notes");
        let stored = fs::read(&file).map(|bytes| postcard::from_bytes(&bytes).unwrap());
        let (notes, mark) = stored.unwrap_or_default();
        Ok((Notes { file, notes, probe: probe.clone() }, mark))
    }

    fn introduced_in(note: &String) -> u32 {
        if note == NEW_NOTE { 2 } else { 1 }
    }

    fn apply(&mut self, context: &mut Context<'_>, note: String) -> io::Result<()> {
        context.publish("notes", &note);
        self.notes.push(note);
        Ok(())
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.apply(context, "leader".to_owned())
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, _: SessionId) -> io::Result<()> {
        self.apply(context, "session".to_owned())
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) -> io::Result<()> {
        self.apply(context, format!("version {to}"))
    }

    fn query(&self, (): ()) -> io::Result<Vec<String>> {
        Ok(self.notes.clone())
    }

    fn commit(&mut self, mark: &[u8]) -> io::Result<()> {
        fs::write(&self.file, postcard::to_stdvec(&(&self.notes, Some(mark))).unwrap())
    }

    fn view(&self) -> io::Result<Self::View> {
        Ok((self.notes.clone(), self.probe.clone()))
    }

    fn export((notes, probe): Self::View, version: u32, to: &mut dyn Write) -> io::Result<()> {
        *probe.exports.lock() += 1;
        drop(probe.export_gate.blocking_lock());
        writeln!(to, "{version}\n{}", notes.join("\n"))
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.notes = from.lines().collect::<Result<_, _>>()?;
        assert_eq!(self.notes.remove(0), version.to_string());
        self.probe.imports.lock().push(version);
        Ok(())
    }
}

type Old = OnDisk<Notes<1>>;
type New = OnDisk<Notes<2>>;

/// Starts the only node, and waits until it leads.
async fn start<const VERSION: u32>(cluster: &Cluster, probe: &Probe) -> NodeHandle {
    let builder = cluster.builder::<OnDisk<Notes<VERSION>>>(NODE.0);
    let node = builder.database(probe.clone()).spawn().await.unwrap();
    until("the node leads", async || cluster.admin.read_index().await.is_ok()).await;
    node
}

async fn export(admin: &Client) -> Slot {
    let needed = admin.read_index().await.unwrap();
    admin.take_snapshot(NODE).await.unwrap();
    let newest = async || admin.snapshot_chunk(NODE, None, 0).await.map(|chunk| chunk.0.end).ok();
    until("the export is stored", async || newest().await >= Some(needed)).await;
    newest().await.unwrap()
}

async fn notes(client: &Client) -> Vec<String> {
    client.query_as::<Old>(&(), ReadLevel::Linearizable).await.unwrap().answer
}

#[tokio::test]
async fn a_database_gets_the_hooks_and_publishes_events() {
    let (cluster, probe) = (Cluster::init::<Old>(1), Probe::default());
    let (node, client) = (start::<1>(&cluster, &probe).await, &cluster.admin);
    client.execute_as::<Old>(&"one".to_owned()).await.unwrap();
    until("the session has ended", async || {
        client.close_sessions().await;
        notes(client).await.contains(&"session".to_owned())
    })
    .await;
    let notes = notes(client).await;
    assert_eq!(notes[..3], ["leader", "one", "session"]);
    let topics = vec![TopicFilter::Exact("notes".to_owned())];
    let mut watcher = client.watch(topics, Position::default());
    for note in &notes {
        let watched = watcher.next_as::<String>().await.unwrap();
        assert_matches!(&watched, Watched::Event { event, .. } if event == note);
    }
    node.stop().await;
}

#[tokio::test]
async fn exports_and_imports_have_the_version_of_their_slot() {
    let (cluster, probe) = (Cluster::init::<Old>(1), Probe::default());
    let (node, admin) = (start::<1>(&cluster, &probe).await, &cluster.admin);
    admin.execute_as::<Old>(&"old".to_owned()).await.unwrap();
    let new_note = async |client: &Client| client.execute_as::<New>(&NEW_NOTE.to_owned()).await;
    let too_new = ClientError::Rejected(Rejection::TooNew { needs: 2, runs: 1 });
    assert_eq!(new_note(admin).await, Err(too_new));
    export(admin).await;
    node.stop().await;

    fs::remove_dir_all(cluster.folder(1).join("data/database")).unwrap();
    let node = start::<2>(&cluster, &probe).await;
    let is_converted = async || notes(admin).await.contains(&"version 2".to_owned());
    until("a query sees version 2 without a command", is_converted).await;
    until("the cluster accepts the new note", async || new_note(admin).await.is_ok()).await;
    export(admin).await;
    node.stop().await;

    fs::remove_dir_all(cluster.folder(1).join("data/database")).unwrap();
    let node = start::<2>(&cluster, &probe).await;
    assert_eq!(*probe.imports.lock(), [1, 2]);
    let mut notes = notes(admin).await;
    notes.retain(|note| note != "leader" && note != "session");
    assert_eq!(notes, ["old", "version 2", NEW_NOTE]);
    node.stop().await;
}

#[tokio::test]
async fn an_export_can_be_downloaded_while_the_next_one_runs() {
    let (cluster, probe) = (Cluster::init::<Old>(1), Probe::default());
    let (node, admin) = (start::<1>(&cluster, &probe).await, &cluster.admin);
    admin.execute_as::<Old>(&"one".to_owned()).await.unwrap();
    let end = export(admin).await;

    let gate = probe.export_gate.lock().await;
    admin.execute_as::<Old>(&"two".to_owned()).await.unwrap();
    admin.take_snapshot(NODE).await.unwrap();
    until("the second export has begun", async || *probe.exports.lock() == 2).await;
    let (snapshot, bytes) = admin.snapshot_chunk(NODE, None, 0).await.unwrap();
    assert!(snapshot.end == end && bytes.ends_with(b"\none\n"), "{bytes:?}");
    drop(gate);
    node.stop().await;
}
