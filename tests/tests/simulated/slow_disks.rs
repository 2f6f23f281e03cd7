//! Clusters in which every sync is slow keep their leader, and replace a failed one in few ballots.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_checkers::sum::Sum;
use paxos_core::{AcceptorMessage, Ballot, ElectionPolicy, Message, NodeId};
use paxos_net::ClientConfig;
use paxos_tests::repetitions;
use paxos_virtual::{Cluster, LinkProfile, Printed, Setup, Trace, in_virtual_time};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Campaigns in the order of rank, and in random order.
const POLICIES: [ElectionPolicy; 2] = [ElectionPolicy::Fixed, ElectionPolicy::Heartbeat];

const FAST: Range<Duration> = millis(0, 2);
const UNEVEN: Range<Duration> = millis(100, 5000);

/// The durations of syncs for the sweeps. The log reports a stall after 1 to 1.25 s.
const SLOW: [Range<Duration>; 5] =
    [millis(100, 110), millis(300, 800), millis(1050, 1250), UNEVEN, millis(4900, 5000)];

const fn millis(from: u64, to: u64) -> Range<Duration> {
    Duration::from_millis(from)..Duration::from_millis(to)
}

#[derive(Clone, Debug)]
struct Case {
    policy: ElectionPolicy,
    round_trip: Duration,
    seed: u64,
}

const NEAR: Case = Case { policy: ElectionPolicy::Fixed, round_trip: MS, seed: 1 };

/// Three voters.
struct Run {
    cluster: Cluster,
    /// The ballots of all campaigns.
    ballots: Arc<Mutex<BTreeSet<Ballot>>>,
    answers: Rc<Cell<u64>>,
    failed_commands: Rc<Cell<u64>>,
}

impl Run {
    /// A leader and fast disks. Another election fails the test, until it is allowed.
    async fn led(case: &Case) -> Self {
        let mut setup = Setup::of_voters(3, FAST.end).unwrap();
        setup.election.policy = case.policy;
        setup.upgrades = false;
        let mut cluster = Cluster::of(&setup, case.seed, Trace::new(Printed::Nothing)).unwrap();
        let ballots = Arc::<Mutex<BTreeSet<Ballot>>>::default();
        let seen = ballots.clone();
        cluster.set_listener(Arc::new(Mutex::new(move |_, _, step: &NodeStep<'_>| {
            if let NodeStep::Sent(envelope) = step
                && let Message::Acceptor(AcceptorMessage::Prepare { ballot, .. }) = envelope.message
            {
                seen.lock().insert(ballot);
            }
        })));
        cluster.set_links(LinkProfile::of(case.round_trip));
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
        }
        cluster.settle(case.round_trip).await.unwrap();
        cluster.checkers().allow_round_trips(case.round_trip, setup.election.heartbeat_interval);
        Run { cluster, ballots, answers: Rc::default(), failed_commands: Rc::default() }
    }

    fn leader(&self) -> NodeId {
        self.cluster.leader().unwrap().node
    }

    fn followers(&self) -> Vec<NodeId> {
        self.cluster.nodes().into_iter().filter(|node| *node != self.leader()).collect()
    }

    fn set_all_syncs(&self, durations: &Range<Duration>) {
        for node in self.cluster.nodes() {
            self.cluster.set_syncs(node, durations.clone());
        }
    }

    /// Starts a client that sends this many commands, one after the other.
    fn send(&mut self, number: u64, via: Option<NodeId>, commands: u64) {
        let client = self.cluster.client_with_timeout(number, via, 60 * SECOND).unwrap();
        let answers = self.answers.clone();
        let failed_commands = self.failed_commands.clone();
        actix_rt::spawn(async move {
            for _ in 0..commands {
                let is_done = client.execute_as::<Sum>(&1).await.is_ok();
                let count = if is_done { &answers } else { &failed_commands };
                count.set(count.get() + 1);
                sleep(50 * MS).await;
            }
        });
    }

    /// Keeps the disks busy, with a client at each node.
    fn load(&mut self) {
        for node in self.cluster.nodes() {
            self.send(node.0, Some(node), u64::MAX);
        }
    }

    async fn pass(&mut self, duration: Duration) {
        assert_eq!(self.cluster.run_until(Instant::now() + duration).await, Ok(None));
    }

    /// Returns the time until a condition holds.
    async fn wait_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Duration {
        let since = Instant::now();
        while !holds(self) {
            assert!(since.elapsed() < 120 * SECOND, "not within 2 minutes: {what}");
            self.pass(5 * MS).await;
        }
        since.elapsed()
    }

    async fn await_answers(&mut self, count: u64) {
        for _ in 0..count {
            let before = self.answers.get();
            self.wait_until("an answer", |run| run.answers.get() > before).await;
        }
        assert_eq!(self.failed_commands.get(), 0);
    }

    async fn await_successor(&mut self) -> Duration {
        self.cluster.checkers().allow_elections();
        let old = self.leader();
        self.wait_until("another leader", |run| run.leader() != old).await
    }

    /// Runs until each node has measured such a sync. Before that, uneven syncs can make the leader
    /// look like the only slow node.
    async fn slow_down(&mut self, syncs: &Range<Duration>) {
        self.cluster.checkers().allow_elections();
        self.set_all_syncs(syncs);
        self.send(0, None, 2);
        self.await_answers(2).await;
        self.pass(syncs.end).await;
        self.cluster.checkers().forbid_elections();
    }

    /// Crashes the leader, and counts the ballots until a command has succeeded.
    async fn count_ballots_of_failover(&mut self) -> usize {
        let before = self.ballots.lock().len();
        let leader = self.leader();
        self.cluster.crash(leader);
        self.await_successor().await;
        let client = self.cluster.client_with_timeout(5, None, 60 * SECOND).unwrap();
        client.execute_as::<Sum>(&1).await.unwrap();
        self.cluster.check().await.unwrap();
        self.ballots.lock().len() - before
    }
}

fn keep_the_leader(case: &Case, syncs: &Range<Duration>, commands: u64) {
    println!("{case:?} with syncs of {syncs:?}");
    in_virtual_time(async {
        let mut run = Run::led(case).await;
        if *syncs == UNEVEN {
            run.slow_down(syncs).await;
        }
        run.load();
        run.await_answers(3).await;
        run.set_all_syncs(syncs);
        run.await_answers(commands).await;
    });
}

#[test]
fn the_leader_stays_when_all_disks_become_slow_under_load() {
    keep_the_leader(&NEAR, &millis(1500, 1600), 9);
}

#[test]
#[ignore = "slow"]
fn the_leader_stays_while_all_syncs_vary_widely() {
    keep_the_leader(&NEAR, &UNEVEN, 6);
}

#[test]
#[ignore = "slow"]
fn the_leader_stays_with_syncs_of_up_to_5_s() {
    for syncs in &SLOW {
        for (policy, round_trip) in POLICIES.into_iter().zip([MS, 200 * MS]) {
            keep_the_leader(&Case { policy, round_trip, seed: 2 }, syncs, 30);
        }
    }
}

/// The cluster is under load with odd seeds, and idle with even ones.
fn ballots_of_failover(case: &Case, syncs: &Range<Duration>) -> usize {
    in_virtual_time(async {
        let mut run = Run::led(case).await;
        run.slow_down(syncs).await;
        if case.seed % 2 == 1 {
            run.send(1, None, u64::MAX);
            run.pass(syncs.end / 2).await;
        }
        run.count_ballots_of_failover().await
    })
}

#[test]
fn a_failover_with_slow_syncs_needs_at_most_three_ballots() {
    for (seed, policy) in repetitions((1..).zip(POLICIES)) {
        let ballots = ballots_of_failover(&Case { policy, seed, ..NEAR }, &millis(1400, 1600));
        assert!(ballots <= 3, "{policy}: {ballots} ballots");
    }
}

#[test]
#[ignore = "slow"]
fn a_failover_needs_at_most_three_ballots_in_19_of_20_seeds() {
    for syncs in &SLOW {
        let ballots_of = |seed| {
            let policy = POLICIES[seed as usize / 2 % 2];
            let round_trip = if seed < 12 { MS } else { 200 * MS };
            ballots_of_failover(&Case { policy, round_trip, seed }, syncs)
        };
        let ballots: Vec<_> = (0..20).map(ballots_of).collect();
        println!("ballots with syncs of {syncs:?}: {ballots:?}");
        assert!(ballots.iter().filter(|count| **count <= 3).count() >= 19);
    }
}

#[test]
fn a_slow_leader_leaves_when_the_other_disks_become_fast() {
    in_virtual_time(async {
        let mut run = Run::led(&NEAR).await;
        run.slow_down(&millis(1500, 1600)).await;
        run.load();
        for follower in run.followers() {
            run.cluster.set_syncs(follower, FAST);
        }
        let took = run.await_successor().await;
        assert!(took < 5 * SECOND, "{took:?}");
        run.await_answers(3).await;
    });
}

#[test]
fn a_leader_leaves_a_hung_disk_for_a_slow_one() {
    in_virtual_time(async {
        let mut run = Run::led(&NEAR).await;
        run.slow_down(&millis(1500, 1600)).await;
        run.cluster.stall_disk(run.leader(), 3600 * SECOND);
        run.send(1, None, 2);
        let took = run.await_successor().await;
        assert!(took < 15 * SECOND, "{took:?}");
        run.wait_until("both answers", |run| run.answers.get() == 4).await;
    });
}

#[test]
fn disks_that_are_fast_again_delay_neither_a_transfer_nor_a_failover() {
    in_virtual_time(async {
        let mut run = Run::led(&NEAR).await;
        run.slow_down(&millis(1500, 1600)).await;
        run.set_all_syncs(&FAST);
        run.send(1, None, 3);
        run.await_answers(3).await;

        run.cluster.stall_disk(run.leader(), 3 * SECOND);
        run.send(2, None, 1);
        let took = run.await_successor().await;
        assert!(took < 2 * SECOND, "{took:?}");

        run.pass(2 * SECOND).await;
        let leader = run.leader();
        run.cluster.crash(leader);
        let took = run.await_successor().await;
        assert!(took < 400 * MS, "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_node_restarts_and_takes_over_while_syncs_outlast_the_limit_of_a_hello() {
    in_virtual_time(async {
        let mut run = Run::led(&NEAR).await;
        run.set_all_syncs(&millis(3100, 3200));
        run.send(1, None, u64::MAX);
        run.await_answers(1).await;
        let restarted = run.followers()[0];
        run.cluster.crash(restarted);
        run.cluster.start(restarted).unwrap();
        let client = run.cluster.client_with_timeout(2, Some(restarted), 60 * SECOND).unwrap();
        client.execute_as::<Sum>(&1).await.unwrap();

        run.cluster.checkers().allow_elections();
        let admin =
            run.cluster.admin().unwrap().with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        assert_eq!(admin.transfer(run.leader(), Some(restarted)).await, Ok(restarted));
        run.await_answers(1).await;
    });
}
