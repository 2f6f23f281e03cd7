//! `cluster`. The tests of the stores cover its delivery of outboxes.

use std::time::Duration;

use paxos_actors::client::ReadLevel;
use paxos_actors::{Client, Context, Encoding, StateMachine};
use paxos_testkit::{ClusterCheck, ClusterFault, FindingKind, OutsideWorld, cluster};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::assert_finds;

#[derive(Default, Serialize, Deserialize)]
struct Jobs {
    added: u64,
    done: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add,
    Finish(u64),
    AddByClock,
}

impl StateMachine for Jobs {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = Option<u64>;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> u64 {
        assert!(context.date().is_some(), "a new cluster has a date");
        match command {
            Command::Add => self.added += 1,
            Command::Finish(job) => self.done = self.done.max(job),
            Command::AddByClock => {
                return std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
            }
        }
        self.added
    }

    /// The next job.
    fn query(&self, (): ()) -> Option<u64> {
        (self.done < self.added).then_some(self.done + 1)
    }
}

/// Records a job only after it has run.
async fn careless_worker(client: Client, world: OutsideWorld) {
    loop {
        let next = client.query_as::<Jobs>(&(), ReadLevel::Linearizable).await;
        let job = next.ok().and_then(|read| read.answer);
        job.inspect(|job| world.once(format!("job {job}")));
        sleep(Duration::from_millis(50)).await;
        while let Some(job) = job
            && client.execute_as::<Jobs>(&Command::Finish(job)).await.is_err()
        {}
    }
}

fn with_jobs() -> ClusterCheck<Jobs> {
    cluster::<Jobs>().client(async |client, _| {
        client.execute_as::<Jobs>(&Command::Add).await.ok();
    })
}

fn with_worker() -> ClusterCheck<Jobs> {
    with_jobs().on_node(async |node, world| {
        let client = node.client();
        node.while_leader(move |_| careless_worker(client.clone(), world.clone()));
    })
}

#[test]
fn a_worker_that_repeats_a_job_after_a_failover_is_found_and_its_seed_repeats_it() {
    let parts = ["`job ", "has happened twice: on node", "leads", "Claim the work"];
    let finding = assert_finds(with_worker().try_run(), FindingKind::Repeated, &parts);
    assert_eq!(with_worker().seeds(finding.seed).try_run(), Err(finding));
}

#[test]
fn the_same_worker_passes_without_faults() {
    with_worker()
        .faults(&[])
        .eventually(|jobs| jobs.done == jobs.added && jobs.done > 50)
        .seeds([0])
        .run();
}

#[test]
fn a_broken_invariant_is_reported_with_its_command() {
    let result = with_jobs().invariant(|jobs| jobs.added < 20).try_run();
    assert_finds(result, FindingKind::Invariant, &["cluster.rs:", r#""added":20"#, r#": "Add""#]);
}

#[test]
fn a_panic_in_a_leader_task_fails_the_run() {
    let check = cluster::<Jobs>().on_node(async |node, _| {
        node.while_leader(async |_| panic!("no printer"));
    });
    assert_finds(check.try_run(), FindingKind::Panic, &["no printer", "leads"]);
}

#[test]
fn a_goal_that_is_never_reached_fails_the_run() {
    let check =
        with_jobs().nodes(1).faults(&[ClusterFault::Crash]).eventually(|jobs| jobs.done > 0);
    assert_finds(check.try_run(), FindingKind::NoProgress, &["cluster.rs:", r#""done":0"#]);
}

#[test]
fn an_alarm_fails_the_run() {
    let check = cluster::<Jobs>().faults(&[]).client(async |client, _| {
        client.execute_as::<Jobs>(&Command::AddByClock).await.ok();
        sleep(Duration::from_secs(1)).await;
    });
    assert_finds(check.try_run(), FindingKind::Node, &["not deterministic"]);
}

#[test]
fn a_run_without_any_command_does_not_pass() {
    let check = cluster::<Jobs>().nodes(1).faults(&[]).client(async |client, _| {
        client.execute(vec![9, 9].into()).await.ok();
    });
    assert_finds(check.try_run(), FindingKind::NoProgress, &["No command"]);
}
