//! Scenarios NET1 to NET5 and NET8: links that lose, duplicate, reorder or delay messages, slow
//! links, and flapping links.

use paxos_core::ElectionOptions;
use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_tests::{repetitions, short_or_full};

use super::{POLICIES, clusters, clusters_with, millis, seconds};

#[test]
fn net1_loss_to_one_node_deposes_no_leader_and_loss_everywhere_stops_no_progress() {
    for mut cluster in clusters(5, 0..3) {
        let leader = cluster.run_until_led();
        let follower = leader % 5 + 1;
        let led = cluster.leaders();
        cluster.set_loss_to(follower, 300);
        cluster.run_for(seconds(20));
        assert_eq!(cluster.leaders(), led, "a quorum heard the leader all the time");
        let before = cluster.answered();
        for loss in [10, 100, 300] {
            cluster.set_message_faults(loss, 0, 0);
            cluster.run_until_more(100);
        }
        assert!(cluster.faults().lost > 500 && cluster.answered() > before);
        cluster.finish();
    }
}

#[test]
fn net2_duplicated_messages_count_once_even_if_they_arrive_late() {
    for mut cluster in clusters(3, 0..2) {
        cluster.set_message_faults(0, 1000, 0);
        let leader = cluster.run_until_led();
        // Copies from the time of one leader arrive in the time of the next one.
        cluster.run_for(seconds(10));
        cluster.crash(leader);
        cluster.run_until_more(100);
        // Both remaining nodes may have won an election.
        let led = cluster.leaders();
        cluster.restart(leader);
        cluster.run_for(seconds(30));
        assert!(cluster.faults().duplicated > 5000, "{:?}", cluster.faults());
        assert_eq!(cluster.leaders(), led, "a copied message deposed a leader");
        cluster.finish();
    }
}

#[test]
fn net3_reordered_messages_cause_no_errors() {
    for mut cluster in clusters(3, 0..3) {
        cluster.set_message_faults(0, 0, 1000);
        cluster.run_until_more(100);
        // Heartbeats may also be late by more than the timeout, so there is a leader only now
        // and then.
        let leader = cluster.await_leader(seconds(20));
        cluster.crash(leader);
        cluster.run_until_more(100);
        cluster.restart(leader);
        cluster.run_until_more(100);
        assert!(cluster.faults().reordered > 3000);
        cluster.finish();
    }
}

#[test]
fn net4_delays_below_the_timeout_and_a_clogged_link_cause_no_election() {
    let distant = |plan| Plan { latency: millis(80), ..plan };
    for mut cluster in clusters_with(3, 1..2, distant) {
        let leader = cluster.run_until_led();
        let led = cluster.leaders();
        cluster.run_for(seconds(60));
        assert_eq!(cluster.leaders(), led, "delays below the timeout cause no election");
        // The link to one follower is clogged for 5 s. The quorum continues without it. The
        // follower does not campaign, and catches up later.
        let follower = leader % 3 + 1;
        for _ in 0..3 {
            cluster.delay_link(leader, follower, seconds(5));
            let before = cluster.answered();
            cluster.run_for(seconds(5));
            assert!(cluster.answered() > before);
            cluster.run_for(seconds(5));
            assert!(cluster.applied(leader) - cluster.applied(follower) < 20, "it has caught up");
        }
        assert_eq!(cluster.leaders(), led);
        cluster.finish();
    }
}

#[test]
fn net5_a_slow_link_delays_only_its_own_node() {
    for mut cluster in clusters(3, 1..2) {
        let leader = cluster.run_until_led();
        let led = cluster.leaders();
        cluster.run_for(seconds(20));
        let before = cluster.answered();
        cluster.run_for(seconds(20));
        let usual = cluster.answered() - before;
        // The link to one follower carries less than the cluster writes.
        let (slow, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        for from in [leader, other] {
            cluster.limit_bandwidth(from, slow, 1500);
        }
        let (before, lost) = (cluster.answered(), cluster.faults().lost);
        // The follower fetches missing slots in blocks, so its lag varies.
        let mut lag = 0;
        for _ in 0..200 {
            cluster.run_for(millis(100));
            lag = lag.max(cluster.applied(leader) - cluster.applied(slow));
        }
        let meanwhile = cluster.answered() - before;
        assert!(meanwhile > usual * 3 / 4, "{meanwhile} operations instead of {usual}");
        assert!(lag > 50, "the link was not slow: a lag of {lag}");
        cluster.run_for(seconds(40));
        assert!(cluster.faults().lost > lost, "the queue of the link has a limit");
        assert_eq!(cluster.leaders(), led, "no leader was deposed");
        // The follower catches up when the link has recovered.
        cluster.finish();
    }
}

#[test]
fn net8_a_flapping_link_causes_a_bounded_number_of_ballots() {
    let timeout = ElectionOptions::default().suspect_after;
    for period in repetitions([timeout * 2, timeout, timeout / 2]) {
        for alone in [true, false] {
            for mut cluster in clusters(5, 1..2) {
                let leader = cluster.run_until_led();
                let (round, before) = (cluster.round(), cluster.answered());
                let began = cluster.now();
                while cluster.now().since(began) < seconds(30) {
                    // Cut all links of the first leader, or one of them.
                    if alone {
                        cluster.isolate(leader);
                    } else {
                        cluster.cut(leader, leader % 5 + 1);
                    }
                    cluster.run_for(period / 2);
                    cluster.heal();
                    cluster.run_for(period / 2);
                }
                let (ballots, more) = (cluster.round() - round, cluster.answered() - before);
                let what = format!("{ballots} ballots, {more} answers, {period:?}, alone: {alone}");
                assert!(ballots <= if alone { 15 } else { 0 }, "{what}");
                assert!(more > 60, "{what}");
                cluster.finish();
            }
        }
    }
}

#[test]
fn net8_each_isolated_leader_costs_at_most_two_ballots() {
    for rule in repetitions(POLICIES) {
        let mut answers = 0;
        let times = 60;
        let seeds = short_or_full(1, 3);
        for seed in 0..seeds {
            let mut cluster = Cluster::planned(5, seed, |plan| plan.with_policy(&rule));
            cluster.run_until_led();
            let (round, before) = (cluster.round(), cluster.answered());
            for _ in 0..times {
                let leader = cluster.await_leader(seconds(5));
                cluster.isolate(leader);
                cluster.run_for(millis(300));
                cluster.heal();
                cluster.run_for(millis(300));
            }
            let ballots = cluster.round() - round;
            assert!(ballots <= 2 * times, "{ballots} ballots");
            answers += cluster.answered() - before;
            cluster.finish();
        }
        assert!(answers > 200 * seeds as usize, "{answers} answers in {seeds} runs");
    }
}
