//! Scenarios A2, B14, B19, B20, B22, PROC2 and PROC6: power failures, pauses, restarts, and rival
//! candidates.

use std::ops::Range;

use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;
use paxos_tests::{repetitions, short_or_full};

use super::{clusters, clusters_with, millis, seconds};

#[test]
fn a2_disk13_acknowledged_writes_survive_a_power_failure_of_all_nodes() {
    for seed in repetitions(0..20) {
        let mut cluster = Cluster::planned(3, seed, |plan| Plan { think_time: millis(2), ..plan });
        cluster.run_until_led();
        for _ in 0..5 {
            // The power fails on all nodes at a random moment between a proposal and its answer.
            let moment = cluster.draw(100_000);
            cluster.run_for(std::time::Duration::from_micros(moment));
            cluster.nodes().into_iter().for_each(|node| cluster.crash(node));
            cluster.run_for(seconds(1));
            cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
            // The history check at the end detects answers that contradict earlier ones.
            cluster.run_until_more(20);
        }
        assert!(cluster.faults().torn > 0);
        cluster.finish();
    }
}

#[test]
fn b14_two_rival_candidates_agree_on_a_leader() {
    start_rival_campaigns(0..1);
}

#[test]
#[ignore = "slow"]
fn b14_two_rival_candidates_agree_in_more_seeds() {
    start_rival_campaigns(1..5);
}

fn start_rival_campaigns(seeds: Range<u64>) {
    let distant = |plan| Plan { latency: millis(100), ..plan };
    for mut cluster in clusters_with(3, seeds, distant) {
        let leader = cluster.run_until_led();
        cluster.crash(leader);
        let rivals = [leader % 3 + 1, (leader + 1) % 3 + 1];
        let round = cluster.round();
        rivals.into_iter().for_each(|node| cluster.campaign(node));
        cluster.run_for(seconds(60));
        let ballots = cluster.round() - round;
        assert!(ballots <= 20, "{ballots} ballots");
        let (stable, round) = (cluster.leader(), cluster.round());
        assert!(stable.is_some());
        cluster.run_for(seconds(60));
        assert_eq!((cluster.leader(), cluster.round()), (stable, round));
        cluster.finish();
    }
}

#[test]
fn b19_disk11_a_stalled_disk_or_a_pause_of_the_leader_causes_at_most_one_change() {
    stall_or_pause_the_leader(0..1);
}

#[test]
#[ignore = "slow"]
fn b19_disk11_the_leader_changes_at_most_once_in_more_seeds() {
    stall_or_pause_the_leader(1..5);
}

fn stall_or_pause_the_leader(seeds: Range<u64>) {
    for stalls in [true, false] {
        for mut cluster in clusters(3, seeds.clone()) {
            let leader = cluster.run_until_led();
            let (led, round) = (cluster.leaders(), cluster.round());
            if stalls {
                cluster.stall_disk(leader, seconds(3));
            } else {
                cluster.pause(leader, millis(1500));
            }
            cluster.run_for(seconds(short_or_full(10, 30)));
            let changes = cluster.leaders() - led;
            assert!(changes <= 1, "disk: {stalls}: {changes} changes");
            assert!(cluster.round() <= round + 3, "{}", cluster.round() - round);
            // The history check covers reads and commands that the leader held in the meantime.
            cluster.run_until_more(100);
            cluster.finish();
        }
    }
}

#[test]
fn a_leader_with_a_stalled_disk_transfers_leadership_and_stays_a_follower() {
    for mut cluster in clusters(3, 0..5) {
        let stalled = cluster.run_until_led();
        cluster.stall_disk(stalled, seconds(30));
        cluster.run_for(seconds(5));
        let next = cluster.leader();
        assert!(next.is_some() && next != Some(stalled), "{next:?} leads");
        cluster.campaign(stalled % 3 + 1);
        cluster.run_for(seconds(5));
        assert_ne!(cluster.leader(), Some(stalled));
        cluster.run_until_more(100);
        cluster.finish();
    }
}

#[test]
fn b20_a_leader_is_elected_within_a_few_timeouts_after_a_restart_of_all_nodes() {
    for mut cluster in clusters(3, 0..20) {
        cluster.run_until_led();
        cluster.nodes().into_iter().for_each(|node| cluster.crash(node));
        cluster.run_for(seconds(5));
        let round = cluster.round();
        cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
        cluster.await_leader(seconds(2));
        cluster.run_until_more(20);
        assert!(cluster.round() <= round + 4, "{}", cluster.round() - round);
        cluster.finish();
    }
}

#[test]
fn b22_pending_requests_are_answered_despite_changes_of_leader() {
    change_leaders_under_load(0..1);
}

#[test]
#[ignore = "slow"]
fn b22_pending_requests_are_answered_in_more_seeds() {
    change_leaders_under_load(1..4);
}

fn change_leaders_under_load(seeds: Range<u64>) {
    let paced = |plan| Plan { think_time: millis(10), ..plan };
    for mut cluster in clusters_with(3, seeds, paced) {
        cluster.run_until_led();
        for turn in 0..12 {
            let moment = cluster.draw(50);
            cluster.run_for(millis(moment));
            let Some(leader) = cluster.leader() else { continue };
            match turn % 3 {
                0 => cluster.campaign(leader % 3 + 1),
                1 => cluster.pause(leader, millis(700)),
                _ => {
                    cluster.crash(leader);
                    cluster.run_for(millis(500));
                    cluster.restart(leader);
                }
            }
            cluster.run_for(seconds(1));
        }
        assert!(cluster.leaders() > 8, "leaders hardly changed");
        // Every client gets an answer, and the history check confirms that all answers are
        // correct.
        cluster.finish();
    }
}

#[test]
fn proc2_a_leader_that_was_paused_steps_down_before_it_answers() {
    pause_the_leader(0..1);
}

#[test]
#[ignore = "slow"]
fn proc2_a_leader_that_was_paused_steps_down_in_another_seed() {
    pause_the_leader(1..2);
}

fn pause_the_leader(seeds: Range<u64>) {
    for pause in repetitions([seconds(2), millis(100), millis(400), seconds(10), seconds(60)]) {
        let paced = |plan| Plan { think_time: millis(60), ..plan };
        for mut cluster in clusters_with(3, seeds.clone(), paced) {
            let leader = cluster.run_until_led();
            let (led, round) = (cluster.leaders(), cluster.round());
            cluster.pause(leader, pause);
            cluster.run_for(pause);
            // The old leader resumes with queued reads and commands from before the pause.
            cluster.run_for(millis(1000));
            if pause >= seconds(2) {
                assert!(!cluster.leads(leader), "the old leader was replaced and must notice it");
            }
            cluster.run_for(seconds(10));
            let changes = cluster.leaders() - led;
            assert!(changes <= 1, "{pause:?}: {changes} changes");
            assert!(cluster.round() <= round + 3, "{pause:?}: {} rounds", cluster.round() - round);
            cluster.run_until_more(50);
            cluster.finish();
        }
    }
}

#[test]
fn proc2_the_leader_stays_if_all_nodes_were_paused_together() {
    for pause in [millis(400), seconds(2), seconds(60)] {
        for mut cluster in clusters(3, 0..5) {
            let leader = cluster.run_until_led();
            let (led, round) = (cluster.leaders(), cluster.round());
            // For example, a host that runs all nodes was suspended.
            cluster.nodes().into_iter().for_each(|node| cluster.pause(node, pause));
            cluster.run_for(pause + seconds(5));
            let what = format!("{pause:?}: a common pause must not cause an election");
            assert_eq!((cluster.leaders(), cluster.round()), (led, round), "{what}");
            assert_eq!(cluster.leader(), Some(leader), "{what}");
            cluster.finish();
        }
    }
}

#[test]
#[ignore = "slow"]
fn proc6_a_leader_is_elected_soon_after_many_restarts() {
    for (seed, together) in [(1, true), (2, true), (3, false), (4, false)] {
        for mut cluster in clusters(3, seed..seed + 1) {
            cluster.run_until_led();
            let round = cluster.round();
            let (mut starts, turns) = (0, 40);
            for turn in 0..turns {
                let all = cluster.nodes();
                let falling = if together { all } else { vec![turn % 3 + 1] };
                falling.iter().for_each(|node| cluster.crash(*node));
                let down = cluster.draw(200);
                cluster.run_for(millis(down));
                falling.iter().for_each(|node| cluster.restart(*node));
                starts += falling.len() as u64;
                let up = cluster.draw(500);
                cluster.run_for(millis(up));
            }
            assert!(
                cluster.round() <= round + 2 * starts,
                "too many rounds: {}",
                cluster.round() - round
            );
            let round = cluster.round();
            cluster.await_leader(seconds(3));
            cluster.run_until_more(50);
            assert!(cluster.round() <= round + 4, "too many rounds after the last restart");
            cluster.finish();
        }
    }
}
