//! What nodes send to the `backup` of an older release, which decodes snapshots and log values.
//! `tests/releases/upgrade` runs the real programs.

use std::fs;
use std::io::Write;

use counter::{Answer, CounterService, Query};
use paxos_actors::NodeSettings;
use paxos_actors::log::Snapshots;
use paxos_core::{
    ExtendedEntry, FrameworkVersion, Life, NodeId, Replica, Slot, StateMachine, Value,
};
use paxos_net::protocol::{Call, ClientRequest, Response};
use paxos_tests::processes::raw::RawClient;
use paxos_tests::processes::{Cluster, until};
use ring::digest::{SHA256, digest};

use crate::backup_faults::{files, restore_hits};
use crate::backup_follow::{folder, follow, stop, verify};
use crate::lock_answers::hold_before_switch;

/// Calls node 1 as an administrator with a program of this version.
fn as_release<T>(
    cluster: &Cluster,
    version: FrameworkVersion,
    call: impl AsyncFnOnce(RawClient) -> T,
) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        call(RawClient::connect_as(cluster, "admin", 1, version.protocol()).await).await
    })
}

fn await_switch(cluster: &Cluster) {
    until("the cluster switches", || {
        let format = &cluster.node_status(1)["versions"]["data_format"];
        (*format == FrameworkVersion::LATEST.data_format()).then_some(())
    });
}

#[test]
fn only_the_snapshot_for_release_0_2_lacks_the_lives() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 7);
    cluster.kill(2);
    fs::remove_dir_all(cluster.node_folder(2).join("data")).unwrap();
    fs::write(cluster.node_folder(2).join(NodeSettings::FILE), "rejoin = true").unwrap();
    cluster.start(2);
    until("the rejoin is complete", || cluster.run(&["status", "--check"]).ok());
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();

    for version in FrameworkVersion::supported().skip(1) {
        let call = Call::SnapshotChunk { end: None, offset: 0 };
        let request = [ClientRequest { id: 1, timeout_ms: 60_000, call }];
        let mut responses =
            as_release(&cluster, version, async |mut client| client.send_all(&request).await);
        let response = responses.remove(0).response;
        let Response::SnapshotChunk { bytes, .. } = response else { panic!("{response:?}") };
        let id = cluster.client_config().cluster;
        let (_, state) = Snapshots::state_of(id, bytes.to_vec()).unwrap();
        let replica = Replica::<CounterService>::restore_verified(&state).unwrap();
        assert_eq!(replica.framework_version(), version);
        let life = replica.configurations().newest_life(NodeId(2));
        assert_eq!(life == Life::FIRST, version == FrameworkVersion::V2, "version {version}");
        let answer = replica.machine().query(Query::Get { name: "hits".to_owned() });
        assert_eq!(answer, Answer::Value(7));
    }
}

#[test]
fn a_folder_that_release_0_3_has_filled_up_to_the_switch_is_continued_and_restored() {
    let mut cluster = Cluster::init();
    hold_before_switch(&cluster);
    cluster.start_all();
    let follower = follow(&cluster, &[]);
    cluster.incr("hits", 1);
    stop(&cluster, follower);
    cluster.incr("hits", 1);
    for node in 1..=3 {
        fs::remove_file(cluster.node_folder(node).join(NodeSettings::FILE)).unwrap();
        cluster.kill(node);
        cluster.start(node);
    }
    await_switch(&cluster);
    cluster.incr("hits", 1);

    let open_file = files(&folder(&cluster), "open").remove(0);
    let name = open_file.file_stem().unwrap().to_str().unwrap();
    let first = Slot(name.strip_prefix("log-").unwrap().parse().unwrap());
    let (switch, values) = until("node 1 sends the switch", || {
        let read = async |mut client: RawClient| client.read_log(first).await;
        up_to_switch(as_release(&cluster, FrameworkVersion::V3, read))
    });
    assert_eq!(switch, FrameworkVersion::V3);
    let mut file = fs::File::options().append(true).open(open_file).unwrap();
    file.write_all(&frame(first, &values)).unwrap();
    assert_eq!(restore_hits(&folder(&cluster), &[]).1, Some(2));

    // The follower compares the last value with the cluster's, and the hash with a new base.
    stop(&cluster, follow(&cluster, &[]));
    assert_eq!(restore_hits(&folder(&cluster), &[]).1, Some(3));
    let mut follower = follow(&cluster, &["--base-every", "0s"]);
    follower.wait_for_line("base after");
    stop(&cluster, follower);
    verify(&folder(&cluster)).0.assert_ok();
}

/// The version of the first switch among these values, and the values that end with it.
fn up_to_switch(values: Vec<Value>) -> Option<(FrameworkVersion, Vec<Value>)> {
    for (index, value) in values.iter().enumerate() {
        if let Value::Commands(batch) = value
            && let Some(ExtendedEntry::Upgrade(version)) = ExtendedEntry::decode(&batch.bytes)
        {
            return Some((version, values[..=index].to_vec()));
        }
    }
    None
}

/// A frame in the log of a continuous backup, as in `docs/reference/storage-format.md`.
fn frame(first: Slot, values: &[Value]) -> Vec<u8> {
    let body = postcard::to_stdvec(&(first, values)).unwrap();
    let mut frame = (body.len() as u32).to_le_bytes().to_vec();
    frame.extend(&digest(&SHA256, &body).as_ref()[..16]);
    frame.extend(crc32c::crc32c(&frame).to_le_bytes());
    frame.extend(body);
    frame
}
