//! The backup of a service in memory becomes a cluster on a ready store.

use std::os::unix::fs::symlink;

use counter::CounterService;
use paxos_actors::OnDisk;
use paxos_core::internal::{Commands, Entry, Operation, Origin, Replica, change_service};
use paxos_core::{Ballot, Configurations, Membership, NodeId, Proposal, Slot, Time};
use paxos_kv::KvStore;
use paxos_test_stores::ready_counters::ReadyCounters;
use paxos_tests::processes::Cluster;
use paxos_tests::processes::binary::app;
use paxos_tests::processes::cluster::path_text;

fn increment(cluster: &Cluster, key: &str) -> String {
    let command = r#"{"Incr":{"name":"hits","by":1}}"#;
    let line = ["command", command, "--idempotency-key", key, "--timeout", "60s"];
    cluster.run(&line).assert_ok().replace(|character: char| !character.is_ascii_digit(), "")
}

#[test]
#[ignore = "slow"]
fn a_backup_and_a_data_directory_are_converted_with_their_keys() {
    let mut old = Cluster::started();
    assert_eq!([increment(&old, "a"), increment(&old, "b")], ["1", "2"]);
    let backup = old.folder().join("backup");
    old.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    old.await_caught_up();
    old.run_as_admin(&["snapshot", "now"]).assert_ok();
    old.kill_all();
    for (store, source) in [("keys", backup), ("sqlite", old.node_folder(1))] {
        let link = old.folder().join(store);
        symlink(app("disk-counter"), &link).unwrap();
        let program = path_text(&link).to_owned().leak();
        let mut new = Cluster::started_with_http(program, &["restore", path_text(&source)]);
        assert_eq!([increment(&new, "a"), increment(&new, "c")], ["1", "3"], "{store}");

        // The program still restores its own data.
        new.kill_all();
        Cluster::with_http(program, &["restore", path_text(&new.node_folder(1))]);
    }
}

#[test]
fn sessions_and_the_time_stay() {
    let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    let mut old = Replica::<CounterService>::new(Configurations::genesis(membership));
    let commands: Commands = Commands {
        origin: Origin { node: NodeId(1), incarnation: 1, number: 1 },
        identities: vec!["client/ada".to_owned()],
        entries: vec![Entry { identity: 0, operation: Operation::Open }],
    };
    let value = Proposal::Commands(commands.encode()).stamped(Time(7), Ballot::ZERO);
    old.apply(Slot::FIRST, &value).unwrap();
    let (_, new) = change_service::<_, OnDisk<KvStore<ReadyCounters>>>(old);
    assert_eq!((new.sessions(), new.time()), (1, Time(7)));
}
