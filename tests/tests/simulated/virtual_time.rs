//! Tests of the production actor graph in virtual time: a few seeds, and scenarios that exercise
//! the test harness itself.

use std::collections::BTreeMap;
use std::future::Future;
use std::process::Command;
use std::time::Duration;

use paxos_checkers::sum::Sum;
use paxos_core::{NodeId, Position, ReadLevel, TopicFilter};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError, Watched};
use paxos_tests::processes::Machine;
use paxos_tests::short_or_full;
use paxos_virtual::{Cluster, Printed, Trace, in_virtual_time, run};
use tokio::time::{Instant, sleep, timeout};

/// Further seeds run until each of these faults and both kinds of reads have occurred.
const SEEDS_MIN: u64 = 12;
const SEEDS_MAX: u64 = 100;
const FAULTS: [&str; 8] = [
    "Crash",
    "Partition",
    "ClockJump",
    "LeadershipTransfer",
    "SyncError",
    "DiskFull",
    "BitFlip",
    "DiskLost",
];

#[test]
#[ignore = "slow"]
fn seeds_pass_all_checks_and_are_reproducible() {
    let mut faults = BTreeMap::<String, u64>::new();
    let (mut stale, mut lease_reads) = (0, 0);
    for seed in 0..SEEDS_MAX {
        let report = run(seed, Printed::Nothing);
        assert_eq!(report.violation, None, "seed {seed}");
        assert!(report.answered > 10, "seed {seed}: only {} answers", report.answered);
        stale += report.stale;
        lease_reads += report.lease_reads;
        assert!(report.watched_events > 10, "seed {seed}: only {} events", report.watched_events);
        for (kind, count) in report.faults.by_kind() {
            *faults.entry(kind).or_default() += count;
        }
        if seed < 3 {
            assert_eq!(run(seed, Printed::Nothing), report, "seed {seed} a second time");
        }
        let count = |kind| faults.get(kind).copied().unwrap_or(0);
        let has_faults = FAULTS.into_iter().all(|kind| count(kind) > 0)
            && count("datagrams lost") > 100
            && count("syncs slowed") > 10;
        if seed + 1 >= SEEDS_MIN && has_faults && stale > 100 && lease_reads > 50 {
            return;
        }
    }
    panic!("too few situations: {stale} stale reads, {lease_reads} by lease, {faults:?}");
}

#[test]
#[ignore = "slow"]
fn a_slower_machine_prints_the_same_trace() {
    for (seed, codec) in [(5, "codec: Json"), (7, "codec: Binary")] {
        let run_on = |machine: Machine| {
            let mut program = Command::new(env!("CARGO_BIN_EXE_virtual"));
            machine.apply(&mut program);
            let output = program.arg(seed.to_string()).output().unwrap();
            assert!(output.status.success());
            String::from_utf8(output.stdout).unwrap()
        };
        let one = run_on(Machine::default());
        let other = run_on(Machine { clock_step_s: 1, ..Machine::default() });
        let difference = one.lines().zip(other.lines()).find(|(one, other)| one != other);
        assert_eq!(difference, None, "seed {seed}");
        assert!(one.contains(codec), "replace seed {seed}: `virtual SEED` must print {codec:?}");
        assert!(one == other, "seed {seed}: the traces differ");
        let hash = format!("trace hash {:016x} passed", run(seed, Printed::Nothing).hash);
        assert_eq!(one.lines().last(), Some(hash.as_str()));
    }
}

#[test]
fn a_range_of_seeds_prints_its_result() {
    let mut command = assert_cmd::Command::cargo_bin("virtual").unwrap();
    let output = command.args(["--seeds", "20..22", "--jobs", "2"]).output().unwrap();
    assert!(output.status.success());
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "2 passed, 0 failed\n");
}

/// Runs a scenario with three running nodes and a client of all of them.
pub fn three_nodes<F: Future<Output = ()>>(scenario: impl FnOnce(Cluster, Client) -> F) {
    in_virtual_time(async {
        let trace = Trace::new(Printed::Nothing);
        let mut cluster = Cluster::new(3, 1, Duration::from_millis(2), trace).unwrap();
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
        }
        let client = cluster.client(0, None).unwrap();
        scenario(cluster, client).await;
    });
}

async fn add(client: &Client, by: u64) -> u64 {
    loop {
        match client.execute_as::<Sum>(&by).await {
            Ok(sum) => return sum,
            Err(error) => assert!(error.certainly_not_applied(), "{error}"),
        }
    }
}

async fn read(client: &Client) -> u64 {
    client.query_as::<Sum>(&(), ReadLevel::Linearizable).await.unwrap().answer
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_nodes() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(add(&client, 5).await, 5);
        for node in cluster.nodes() {
            cluster.crash(node);
        }
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
        }
        assert_eq!(add(&client, 2).await, 7);
        cluster.check().await.unwrap();
    });
}

#[test]
fn stale_reads_on_an_idle_cluster_are_less_than_a_second_old() {
    three_nodes(async |mut cluster, client| {
        add(&client, 1).await;
        sleep(Duration::from_secs(short_or_full(10, 60))).await;
        for node in cluster.nodes() {
            let client = cluster.client(1, Some(node)).unwrap();
            let read = client.query_as::<Sum>(&(), ReadLevel::Stale).await.unwrap();
            assert!(read.source.behind_ms.is_some_and(|age| age < 1_000), "{read:?}");
        }
    });
}

#[test]
fn a_partitioned_node_catches_up() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(add(&client, 1).await, 1);
        let (one, two, three) = (NodeId(1), NodeId(2), NodeId(3));
        for other in [one, two] {
            cluster.cut(three, other);
            cluster.cut(other, three);
        }
        assert_eq!(add(&client, 1).await, 2);
        cluster.heal();
        cluster.crash(one);
        assert_eq!(add(&client, 1).await, 3);
        let through_three = cluster.client(1, Some(three)).unwrap();
        assert_eq!(read(&through_three).await, 3);
        cluster.check().await.unwrap();
    });
}

#[test]
fn a_node_can_be_shut_down_and_restarted() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(add(&client, 1).await, 1);
        for node in cluster.nodes() {
            cluster.stop(node).await;
            assert!(!cluster.runs(node));
            assert!(add(&client, 1).await > 1);
            cluster.start(node).unwrap();
        }
        assert_eq!(read(&client).await, 4);
        cluster.check().await.unwrap();
    });
}

/// Partitions a node from all others. With `hears`, it still receives their messages.
fn partition(cluster: &Cluster, node: NodeId, hears: bool) {
    for other in cluster.nodes().into_iter().filter(|other| *other != node) {
        cluster.cut(node, other);
        if !hears {
            cluster.cut(other, node);
        }
    }
}

#[test]
fn clients_of_a_partitioned_leader_are_soon_served_by_the_next_one() {
    for hears in [false, true] {
        three_nodes(async |cluster, client| {
            // The first answer names the leader, and the client sends the next command there.
            assert_eq!((add(&client, 1).await, add(&client, 1).await), (1, 2));
            let leader = cluster.checkers().leader().unwrap().node;
            partition(&cluster, leader, hears);
            let since = Instant::now();
            assert_eq!(add(&client, 1).await, 3);
            assert_ne!(cluster.checkers().leader().unwrap().node, leader);
            let took = since.elapsed();
            assert!(took < Duration::from_secs(1), "{took:?}");
        });
    }
}

#[test]
fn a_leader_with_a_stalled_disk_is_replaced_and_votes_again_later() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(add(&client, 1).await, 1);
        let stalled = cluster.checkers().leader().unwrap().node;
        cluster.stall_disk(stalled, Duration::from_secs(10));
        let (mut sum, since) = (1, Instant::now());
        let mut add_for = async |seconds| {
            while since.elapsed() < Duration::from_secs(seconds) {
                sum += 1;
                assert_eq!(add(&client, 1).await, sum);
                sleep(Duration::from_millis(short_or_full(50, 0))).await;
            }
        };
        add_for(5).await;
        let leader = cluster.checkers().leader().unwrap().node;
        assert_ne!(leader, stalled);
        add_for(12).await;
        // Without the new leader, the vote of the stalled node is needed.
        cluster.crash(leader);
        add_for(20).await;
        cluster.check().await.unwrap();
    });
}

/// Adds until a command is refused because there is no space. Returns how many commands were
/// answered, and of how many the outcome is unknown.
async fn fill(client: &Client) -> (u64, u64) {
    let (mut done, mut unknown) = (0, 0);
    for _ in 0..5000 {
        match client.execute_as::<Sum>(&1).await {
            Ok(_) => done += 1,
            Err(ClientError::Refused(Refused::NoSpace)) => return (done, unknown),
            Err(error) => unknown += u64::from(!error.certainly_not_applied()),
        }
        assert!(unknown < 5, "no answer, and no refusal");
    }
    panic!("no command was refused");
}

#[test]
fn a_cluster_with_full_disks_serves_reads_and_recovers() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(add(&client, 1).await, 1);
        for node in cluster.nodes() {
            cluster.fill_disk(node, true);
        }
        let (done, unknown) = fill(&client).await;
        let possible = 1 + done..=1 + done + unknown;
        assert!(possible.contains(&read(&client).await));
        // Nodes can start with a full disk, and elect a leader.
        for node in cluster.nodes() {
            cluster.stop(node).await;
            cluster.start(node).unwrap();
        }
        let sum = read(&client).await;
        assert!(possible.contains(&sum));
        for node in cluster.nodes() {
            cluster.fill_disk(node, false);
        }
        let added = async { while client.execute_as::<Sum>(&1).await.is_err() {} };
        timeout(Duration::from_secs(10), added).await.unwrap();
        assert!(read(&client).await > sum);
        cluster.check().await.unwrap();
    });
}

#[test]
fn a_leader_rejects_commands_if_too_few_acceptors_have_space() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(add(&client, 1).await, 1);
        let leader = cluster.checkers().leader().unwrap().node;
        let full: Vec<_> = cluster.nodes().into_iter().filter(|node| *node != leader).collect();
        for node in &full {
            cluster.fill_disk(*node, true);
        }
        let (done, unknown) = fill(&client).await;
        assert_eq!(unknown, 0, "commands wait before they are proposed");
        assert_eq!(read(&client).await, 1 + done);
        cluster.fill_disk(full[0], false);
        let added = async { while client.execute_as::<Sum>(&1).await.is_err() {} };
        timeout(Duration::from_secs(10), added).await.unwrap();
        cluster.check().await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn no_command_fails_if_one_disk_is_full() {
    for leads in [true, false] {
        three_nodes(async |mut cluster, client| {
            assert_eq!(add(&client, 1).await, 1);
            let leader = cluster.checkers().leader().unwrap().node;
            let nodes = cluster.nodes();
            let full = nodes.into_iter().find(|node| (*node == leader) == leads).unwrap();
            cluster.fill_disk(full, true);
            // More than fits into the log of the full disk.
            for sum in 2..2000 {
                assert_eq!(client.execute_as::<Sum>(&1).await.unwrap(), sum);
            }
            assert_ne!(cluster.checkers().leader().unwrap().node, full);
            cluster.check().await.unwrap();
        });
    }
}

#[test]
fn a_watch_at_a_partitioned_node_continues_at_another() {
    three_nodes(async |mut cluster, client| {
        let mut watchers: Vec<_> = (1..=4)
            .map(|number| {
                let topics = vec![TopicFilter::Exact("sum".to_owned())];
                cluster.client(number, None).unwrap().watch(topics, Position::default())
            })
            .collect();
        for (node, sum) in cluster.nodes().into_iter().zip(1..) {
            partition(&cluster, node, false);
            assert_eq!(add(&client, 1).await, sum);
            for watcher in &mut watchers {
                let received = async {
                    loop {
                        let watched: Watched<u64> = watcher.next_as().await.unwrap();
                        if matches!(watched, Watched::Event { event, .. } if event == sum) {
                            break;
                        }
                    }
                };
                timeout(Duration::from_secs(60), received).await.unwrap();
            }
            cluster.heal();
        }
        cluster.check().await.unwrap();
    });
}

#[test]
fn leaders_get_rising_fencing_numbers_before_the_framework_is_upgraded() {
    in_virtual_time(async {
        let trace = Trace::new(Printed::Nothing);
        let mut cluster = Cluster::new(3, 1, Duration::from_millis(1), trace).unwrap();
        let (numbers, mut started) = tokio::sync::mpsc::unbounded_channel();
        cluster.on_start(move |node| {
            let (id, numbers) = (node.id(), numbers.clone());
            node.while_leader(move |number| {
                numbers.send((id, number)).unwrap();
                async {}
            });
        });
        for node in cluster.nodes() {
            cluster.settings(node).hold_upgrade = true;
            cluster.start(node).unwrap();
        }
        let mut last = 0;
        for _ in 0..3 {
            let (leader, number) =
                timeout(Duration::from_secs(10), started.recv()).await.unwrap().unwrap();
            assert!(number > last, "{number} after {last}");
            last = number;
            cluster.crash(leader);
            cluster.start(leader).unwrap();
        }
    });
}
