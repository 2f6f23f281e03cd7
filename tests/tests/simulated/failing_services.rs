//! In virtual time and in the test kit, no drop hides the failure of a service.

use std::cell::Cell;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use paxos_actors::{Context, DiskStateMachine, OnDisk, StateMachine};
use paxos_core::{Membership, NodeId};
use paxos_machines::{
    ClusterSpec, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time, node_address,
};
use paxos_testkit::{ClusterFault, check, cluster};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const CAUSE: &str = "the fuse has blown";

/// Panics at the command `true`.
#[derive(Default, Serialize, Deserialize)]
pub struct Fuse;

impl StateMachine for Fuse {
    const NAME: &'static str = "service";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    type Command = bool;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, fails: bool) {
        assert!(!fails, "{CAUSE}");
    }

    fn query(&self, (): ()) {}
}

/// Returns an error of its database for the command `true`.
struct DiskFuse(disk_kv::Store);

impl DiskStateMachine for DiskFuse {
    const NAME: &'static str = "fuse";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    type Config = disk_kv::StoreConfig;
    type View = <disk_kv::Store as DiskStateMachine>::View;
    type Command = bool;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn open(config: &Self::Config, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        disk_kv::Store::open(config, folder).map(|(store, mark)| (DiskFuse(store), mark))
    }

    fn apply(&mut self, _: &mut Context<'_>, fails: bool) -> io::Result<()> {
        if fails { Err(io::Error::other(CAUSE)) } else { Ok(()) }
    }

    fn query(&self, (): ()) -> io::Result<()> {
        Ok(())
    }

    fn commit(&mut self, mark: &[u8]) -> io::Result<()> {
        self.0.commit(mark)
    }

    fn view(&self) -> io::Result<Self::View> {
        self.0.view()
    }

    fn export(view: Self::View, version: u32, to: &mut dyn Write) -> io::Result<()> {
        disk_kv::Store::export(view, version, to)
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.0.import(version, from)
    }
}

fn assert_kit_finds_the_failure<S: StateMachine<Command = bool>>() {
    let finding = check::<S>().commands(|_, _| true).steps(4).try_run().unwrap_err();
    assert!(finding.to_string().contains(CAUSE), "{finding}");

    let starts = Rc::new(Cell::new(0));
    let counted = starts.clone();
    let check = cluster::<S>()
        .faults(&[ClusterFault::CrashAll])
        .on_node(async move |_, _| counted.update(|starts| starts + 1))
        .client(async move |client, _| {
            let all_have_restarted = starts.get() >= 6;
            client.execute_as::<S>(&all_have_restarted).await.ok();
        });
    let finding = check.seeds([0]).try_run().unwrap_err();
    assert!(finding.to_string().contains(CAUSE), "{finding}");
}

#[test]
fn the_kit_finds_a_panic_also_after_restarts() {
    assert_kit_finds_the_failure::<Fuse>();
}

#[test]
fn the_kit_finds_an_error_of_a_database_also_after_restarts() {
    assert_kit_finds_the_failure::<OnDisk<DiskFuse>>();
}

/// How many of five runs of a single node report the failing command. `end` ends each run.
fn failed_runs<S: StateMachine<Command = bool>>(end: fn(&mut VirtualCluster, NodeId)) -> usize {
    in_virtual_time(async {
        let node = NodeId(1);
        let spec =
            ClusterSpec::of::<S>(Membership::of_voters([(node, node_address(node))]).unwrap());
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) = VirtualCluster::new(spec, 0, trace, |_| NoCheckers).unwrap();
        let client = cluster.client(0, None).unwrap();
        actix_rt::spawn(async move { client.execute_as::<S>(&true).await.is_ok() });
        let mut failures = 0;
        for _ in 0..5 {
            let run = async {
                cluster.start(node)?;
                cluster.run_until(Instant::now() + Duration::from_secs(3)).await
            };
            if let Err(failure) = run.await {
                assert!(failure.contains(CAUSE), "{failure}");
                failures += 1;
            }
            end(&mut cluster, node);
        }
        failures
    })
}

#[test]
fn a_virtual_node_reports_both_failures_before_a_drop() {
    assert_eq!(failed_runs::<Fuse>(VirtualCluster::kill), 2);
    assert_eq!(failed_runs::<OnDisk<DiskFuse>>(VirtualCluster::kill), 2);
}

#[test]
fn a_virtual_node_drops_nothing_after_a_loss_of_power() {
    assert_eq!(failed_runs::<Fuse>(VirtualCluster::crash), 5);
}
