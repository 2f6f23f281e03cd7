//! Transfers, shutdowns and slow disks stop commands only briefly.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_checkers::sum::Sum;
use paxos_core::internal::ElectionMessage;
use paxos_core::{Message, Random};
use paxos_simulator::simulation::{Counts, Plan, run_with};
use paxos_tests::short_or_full;
use paxos_virtual::{Cluster, Printed, Trace, in_virtual_time};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);

#[test]
fn planned_steps_cause_short_outages_while_nodes_are_down_or_have_just_started() {
    let seeds = short_or_full(6, 30);
    let counts = run_planned_steps(seeds);
    assert!(counts.planned_steps > seeds / 3, "{counts:?}");
}

#[test]
#[ignore = "slow"]
fn planned_steps_cause_short_outages_in_300_seeds() {
    let counts = run_planned_steps(300);
    assert!(counts.planned_steps > 200 && counts.blocked_services > 10, "{counts:?}");
    assert!(counts.late_batches > 5, "{counts:?}");
}

fn run_planned_steps(seeds: u64) -> Counts {
    let mut counts = Counts::default();
    for seed in 0..seeds {
        let report = run_with(seed, Plan::with_planned_steps);
        counts += report.unwrap_or_else(|why| panic!("seed {seed}: {why}")).counts;
    }
    counts
}

#[test]
fn a_stall_during_the_shutdown_of_a_leader_adds_at_most_100_ms() {
    shut_down_leaders(short_or_full(4, 20), 400 * MS);
}

/// These stalls outlast the usual timeout of a campaign by far.
#[test]
#[ignore = "slow"]
fn a_stall_of_up_to_600_ms_does_not_end_the_campaign_of_a_successor() {
    shut_down_leaders(40, 600 * MS);
}

#[test]
#[ignore = "slow"]
fn a_stall_adds_at_most_100_ms_in_200_shutdowns() {
    shut_down_leaders(200, 400 * MS);
}

/// In each transfer, some disks stall once: as it begins, or as the successor campaigns.
fn shut_down_leaders(shutdowns: u64, stall_max: Duration) {
    in_virtual_time(async {
        let mut cluster = Cluster::new(3, 1, MS, Trace::new(Printed::Nothing)).unwrap();
        let at_campaign = Arc::<Mutex<Vec<Box<dyn FnOnce() + Send>>>>::default();
        let stalls = at_campaign.clone();
        cluster.set_listener(Arc::new(Mutex::new(move |_, _, step: &NodeStep<'_>| {
            if let NodeStep::Sent(envelope) = step
                && let Message::Election(ElectionMessage::TimeoutNow { .. }) = envelope.message
            {
                stalls.lock().drain(..).for_each(|stall| stall());
            }
        })));
        cluster.nodes().into_iter().for_each(|node| cluster.start(node).unwrap());
        cluster.settle(MS).await.unwrap();
        cluster.checkers().allow_elections();

        let longest_wait = Rc::new(Cell::new(Duration::ZERO));
        for number in 0..3 {
            let (client, longest) = (cluster.client(number, None).unwrap(), longest_wait.clone());
            actix_rt::spawn(async move {
                loop {
                    let since = Instant::now();
                    client.execute_as::<Sum>(&1).await.unwrap();
                    longest.set(longest.get().max(since.elapsed()));
                    sleep(10 * MS).await;
                }
            });
        }

        let (mut random, mut largest_excess) = (Random::new(shutdowns), Duration::ZERO);
        for round in 0..shutdowns {
            longest_wait.set(Duration::ZERO);
            let (stall, stalled) = (random.duration_below(stall_max), 1 + random.below(7));
            let hits_the_campaign = random.below(4) > 0;
            for node in cluster.nodes().into_iter().filter(|node| stalled >> (node.0 - 1) & 1 == 1)
            {
                let trigger = cluster.stall_trigger(node, stall).unwrap();
                if hits_the_campaign { at_campaign.lock().push(trigger) } else { trigger() }
            }
            let leader = cluster.checkers().leader().unwrap().node;
            cluster.stop(leader).await;
            assert!(at_campaign.lock().is_empty(), "round {round}: there was no transfer");
            cluster.run_until(Instant::now() + stall_max + 200 * MS).await.unwrap();
            let waited = longest_wait.get();
            assert!(!waited.is_zero(), "round {round}: no command ran");
            assert!(
                waited <= stall + 100 * MS,
                "round {round}: {waited:?} after {stall:?} on the disks {stalled:03b}, \
                 in the campaign: {hits_the_campaign}"
            );
            largest_excess = largest_excess.max(waited.saturating_sub(stall));
            cluster.start(leader).unwrap();
            // Its peers connect to it.
            cluster.run_until(Instant::now() + 600 * MS).await.unwrap();
        }
        println!("{shutdowns} shutdowns: a wait exceeds its stall by at most {largest_excess:?}");
    });
}
