//! Scenarios NET6, NET7, NET9 to NET12 and B15 to B17: partitions, and which side has a leader.

use paxos_core::{ElectionOptions, ProposerOptions};
use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_tests::{repetitions, short_or_full};

use super::{clusters, clusters_with, millis, seconds};

/// The time within which a failed leader is detected and replaced: twice the sum of the suspicion
/// timeout, its random spread, and the timeout of a campaign.
fn two_timeouts() -> std::time::Duration {
    let ElectionOptions { suspect_after, spread, .. } = ElectionOptions::default();
    2 * (suspect_after + spread + ProposerOptions::default().quorum_timeout)
}

/// All node ids in cyclic order, starting with this one.
fn in_order_from(cluster: &Cluster, first: u64) -> Vec<u64> {
    let count = cluster.nodes().len() as u64;
    (0..count).map(|step| (first + step - 1) % count + 1).collect()
}

#[test]
fn net6_a_majority_continues_within_two_timeouts_and_a_minority_stops() {
    for with_leader in [true, false] {
        for mut cluster in clusters(5, 1..2) {
            let leader = cluster.run_until_led();
            let order = in_order_from(&cluster, leader);
            let minority = if with_leader { [order[0], order[1]] } else { [order[3], order[4]] };
            let others: Vec<_> =
                order.into_iter().filter(|node| !minority.contains(node)).collect();
            let led = cluster.leaders();
            for one in minority {
                others.iter().for_each(|other| cluster.cut(one, *other));
            }
            cluster.run_for(two_timeouts());
            let chosen = cluster.leader().expect("the majority elects");
            assert!(others.contains(&chosen), "led by n{chosen}, cut off: {minority:?}");
            assert!(minority.iter().all(|node| !cluster.leads(*node)), "a minority has no leader");
            assert_eq!(cluster.leaders(), led + usize::from(with_leader));
            let (stuck, round) = (minority.map(|node| cluster.applied(node)), cluster.round());
            cluster.run_until_more(100);
            cluster.run_for(seconds(short_or_full(5, 30)));
            assert_eq!(
                minority.map(|node| cluster.applied(node)),
                stuck,
                "the minority applies nothing"
            );
            assert_eq!(cluster.round(), round, "the minority starts no ballot");
            // The history check detects any answer from the minority.
            cluster.finish();
        }
    }
}

#[test]
fn net6_an_isolated_follower_causes_no_election() {
    for mut cluster in clusters(3, 1..2) {
        let leader = cluster.run_until_led();
        let (led, round) = (cluster.leaders(), cluster.round());
        cluster.isolate(leader % 3 + 1);
        cluster.run_until_more(100);
        cluster.heal();
        cluster.run_until_more(100);
        assert_eq!((cluster.leaders(), cluster.round()), (led, round));
        cluster.finish();
    }
}

#[test]
fn b16_net7_a_leader_that_receives_nothing_steps_down() {
    for mut cluster in clusters(3, 1..2) {
        let leader = cluster.run_until_led();
        let led = cluster.leaders();
        for node in in_order_from(&cluster, leader).into_iter().skip(1) {
            cluster.cut_one_way(node, leader);
        }
        // Its heartbeats still arrive, so only the leader itself can detect the fault.
        cluster.run_for(two_timeouts());
        assert!(!cluster.leads(leader));
        let next = cluster.leader().expect("another leads");
        assert_eq!(cluster.leaders(), led + 1);
        let round = cluster.round();
        cluster.run_until_more(100);
        cluster.run_for(seconds(30));
        assert_eq!(
            (cluster.leader(), cluster.round()),
            (Some(next), round),
            "the new leader stays"
        );
        cluster.finish();
    }
}

#[test]
fn net7_a_follower_that_cannot_hear_the_leader_learns_from_others_that_it_is_alive() {
    for mut cluster in clusters(3, 1..2) {
        let leader = cluster.run_until_led();
        let follower = leader % 3 + 1;
        let (led, round) = (cluster.leaders(), cluster.round());
        cluster.cut_one_way(leader, follower);
        cluster.run_until_more(100);
        cluster.run_for(seconds(short_or_full(15, 60)));
        assert_eq!((cluster.leaders(), cluster.round()), (led, round), "no ballot is raised");
        assert_eq!(cluster.leader(), Some(leader));
        assert!(cluster.applied(follower) > 0, "the follower fetches from the third node");
        cluster.finish();
    }
}

#[test]
fn net7_a_leader_that_no_node_can_hear_is_replaced() {
    for mut cluster in clusters(5, 1..2) {
        let leader = cluster.run_until_led();
        let led = cluster.leaders();
        for node in in_order_from(&cluster, leader).into_iter().skip(1) {
            cluster.cut_one_way(leader, node);
        }
        cluster.run_for(two_timeouts());
        let next = cluster.leader().expect("another leads");
        assert_ne!(next, leader);
        cluster.run_until_more(100);
        assert_eq!(cluster.leaders(), led + 1);
        cluster.finish();
    }
}

/// Only one node can reach a quorum, and it is not the leader.
#[test]
fn net9_b15_the_only_node_with_a_quorum_becomes_leader() {
    for mut cluster in clusters(5, 0..5) {
        let leader = cluster.run_until_led();
        let order = in_order_from(&cluster, leader);
        let hub = order[2];
        let (led, round) = (cluster.leaders(), cluster.round());
        let links: Vec<_> = order.iter().filter(|node| **node != hub).map(|n| (hub, *n)).collect();
        cluster.keep_only(&links);
        cluster.run_until("the hub leads", seconds(10), |cluster| {
            cluster.leader() == Some(hub) && !cluster.leads(leader)
        });
        cluster.run_until_more(100);
        cluster.run_for(seconds(20));
        let changes = cluster.leaders() - led;
        assert!(changes <= 2, "{changes} changes of the leader");
        assert!(cluster.round() <= round + 10, "{} rounds", cluster.round() - round);
        cluster.finish();
    }
}

/// The leader is partitioned, and the only node that reaches a quorum lags behind.
#[test]
fn net10_b15_a_lagging_node_wins_and_learns_missing_values_from_promises() {
    for mut cluster in clusters(5, 0..5) {
        let leader = cluster.run_until_led();
        let order = in_order_from(&cluster, leader);
        let hub = order[1];
        cluster.isolate(hub);
        cluster.run_until_more(200);
        let behind = cluster.applied(hub);
        assert!(behind + 20 < cluster.applied(leader));
        let (led, round) = (cluster.leaders(), cluster.round());
        let links: Vec<_> = order[2..].iter().map(|node| (hub, *node)).collect();
        cluster.keep_only(&links);
        cluster.run_until("the hub leads", seconds(10), |cluster| {
            cluster.leader() == Some(hub) && !cluster.leads(leader)
        });
        cluster.run_until_more(100);
        assert!(cluster.applied(hub) > cluster.applied(leader), "the new leader has caught up");
        let changes = cluster.leaders() - led;
        assert!(changes <= 2, "{changes} changes of the leader");
        assert!(cluster.round() <= round + 10, "{} rounds", cluster.round() - round);
        cluster.finish();
    }
}

#[test]
fn net11_b15_three_nodes_in_a_line_change_their_leader_at_most_once() {
    for mut cluster in clusters(3, 0..4) {
        let leader = cluster.run_until_led();
        let order = in_order_from(&cluster, leader);
        let led = cluster.leaders();
        // The two ends cannot reach each other. The leader is one of them.
        cluster.cut(order[0], order[2]);
        cluster.run_until_more(100);
        let round = cluster.round();
        cluster.run_for(seconds(40));
        let changes = cluster.leaders() - led;
        assert!(changes <= 1, "{changes} changes of the leader");
        assert_eq!(cluster.round(), round, "ballots stop growing");
        cluster.run_until_more(100);
        cluster.finish();
    }
}

#[test]
fn net12_two_halves_with_one_common_node_agree_on_a_leader() {
    for (voters, seed) in repetitions([(5, 1), (5, 2), (7, 3), (7, 4)]) {
        for mut cluster in clusters(voters, seed..seed + 1) {
            let leader = cluster.run_until_led();
            let order = in_order_from(&cluster, leader);
            // The leader is in one half. The bridge belongs to neither half.
            let half = voters as usize / 2;
            let (bridge, one, other) = (order[half], &order[..half], &order[half + 1..]);
            let led = cluster.leaders();
            for node in one {
                other.iter().for_each(|far| cluster.cut(*node, *far));
            }
            cluster.run_until_more(100);
            let round = cluster.round();
            cluster.run_for(seconds(20));
            let changes = cluster.leaders() - led;
            assert!(changes <= 2, "{voters} nodes: {changes} changes of the leader");
            assert_eq!(cluster.round(), round, "{voters} nodes: ballots stop growing");
            // The bridge serves both halves under any leader.
            cluster.crash(one[0]);
            cluster.run_until_more(50);
            assert!(cluster.applied(bridge) > 0);
            cluster.finish();
        }
    }
}

#[test]
fn b17_a_node_that_returns_after_a_long_partition_deposes_no_leader() {
    let paced = |plan| Plan { think_time: millis(2000), ..plan };
    for mut cluster in clusters_with(3, 1..2, paced) {
        let leader = cluster.run_until_led();
        let (led, round) = (cluster.leaders(), cluster.round());
        let alone = leader % 3 + 1;
        cluster.isolate(alone);
        cluster.run_for(seconds(short_or_full(60, 600)));
        cluster.heal();
        cluster.run_for(seconds(short_or_full(10, 60)));
        assert_eq!((cluster.leaders(), cluster.round()), (led, round));
        assert_eq!(cluster.leader(), Some(leader));
        cluster.finish();
    }
}
