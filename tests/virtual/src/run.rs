//! The run of a seed: starts a cluster, injects faults, ends them, and then checks that the cluster
//! makes progress and has kept all guarantees.

use std::time::Duration;

use paxos_checkers::sum::Sum;
use paxos_checkers::{counter_history, stale_reads};
use paxos_core::{NodeId, Random, ReadLevel, Slot};
use paxos_machines::{CLIENTS_MAX, FaultCounts, FaultInjector, Printed, Trace, in_virtual_time};
use tokio::time::{Instant, sleep, timeout};

use crate::byte_budget::ByteBudget;
use crate::client::{Clients, Results};
use crate::cluster::Cluster;
use crate::followers::Followers;
use crate::plan::{Plan, PlanKind};
use crate::service::CounterKind;

/// After all faults have ended, the cluster must answer all clients and agree within this virtual
/// time.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval between two queries of the checkers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The number of the client that checks the final state.
const PROBE: u64 = CLIENTS_MAX - 1;

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The hash of the trace. The same seed and build always give the same hash.
    pub hash: u64,
    /// The number of events that the hash covers.
    pub events: u64,
    /// Answered client operations, without stale reads.
    pub answered: usize,
    /// Answered stale reads.
    pub stale: usize,
    /// Reads that were answered under a leader lease.
    pub lease_reads: u64,
    /// Events that watchers received.
    pub watched_events: usize,
    /// Chosen slots.
    pub slots: usize,
    /// The number of ballots that led.
    pub leaders: usize,
    /// How often the value changed after all clients had finished.
    pub late_changes: u64,
    /// The faults that happened, by kind.
    pub faults: FaultCounts,
    /// The virtual duration of the run.
    pub duration: Duration,
    /// The first violated guarantee.
    pub violation: Option<String>,
}

/// Runs the local plan of a seed.
pub fn run(seed: u64, printed: Printed) -> Report {
    run_kind(PlanKind::Local, seed, printed)
}

/// Runs a plan of a seed.
pub fn run_kind(kind: PlanKind, seed: u64, printed: Printed) -> Report {
    in_virtual_time(async {
        let trace = Trace::new(printed);
        let mut report = Report::default();
        let result = run_plan(kind, seed, &trace, &mut report).await;
        (report.hash, report.events) = trace.hash();
        report.duration = trace.elapsed();
        report.violation = result.err();
        report
    })
}

async fn run_plan(
    kind: PlanKind,
    seed: u64,
    trace: &Trace,
    report: &mut Report,
) -> Result<(), String> {
    let mut random = Random::new(seed);
    let plan = Plan::draw(kind, &mut random);
    trace.event("plan", &seed, || format!("{plan:?}"));
    let mut cluster = start_cluster(kind, &plan, &mut random, trace).await?;
    let mut clients = Clients::new(trace.clone(), plan.setup.leases_hold);
    if plan.setup.service == CounterKind::Padded {
        clients.set_padding(plan.padding);
    }
    for number in 0..plan.clients {
        let client = cluster.client(number, None)?;
        clients.add(client, plan.operations, plan.pause, random.draw());
    }
    let mut followers = Followers::default();
    for number in plan.clients..plan.all_clients() {
        followers.add(cluster.client(number, None)?, trace.clone());
    }
    if kind == PlanKind::WideWithoutFaults {
        run_without_faults(&plan, &mut cluster, &clients, &mut random).await?;
        report.faults.traffic = cluster.switch.traffic();
    } else {
        FaultInjector::new(&plan.fault_plan(), &mut cluster, &mut random, &mut report.faults)
            .inject_faults()
            .await?;
    }
    clients.finish();
    let finished = async {
        while timeout(CHECK_INTERVAL, clients.wait()).await.is_err() {
            cluster.check().await?;
        }
        let (next, sum) = check_agreement(&mut cluster, report).await?;
        while !followers.reached(next, sum) {
            sleep(CHECK_INTERVAL).await;
        }
        Ok::<_, String>(())
    };
    let progress = timeout(PROGRESS_TIMEOUT, finished).await;
    progress.map_err(|_| format!("no progress within {PROGRESS_TIMEOUT:?} of healing"))??;
    cluster.checkers().allow_elections();
    clients.close().await;
    followers.close().await;
    for node in cluster.nodes() {
        cluster.stop(node).await;
    }
    cluster.check_disks()?;
    let Results { calls, mut stale, lease_reads, error, .. } = clients.results();
    if let (Some(error), PlanKind::WideWithoutFaults) = (error, kind) {
        return Err(format!("answers: a call fails without a fault: {error}"));
    }
    report.answered = calls.iter().filter(|call| call.answered.is_some()).count();
    report.stale = stale.len();
    report.lease_reads = lease_reads;
    followers.check(&calls)?;
    report.watched_events = followers.received();
    report.slots = cluster.checkers().chosen();
    report.leaders = cluster.checkers().leaders();
    let missing = report.faults.missing(&plan.fault_plan());
    if !missing.is_empty() {
        return Err(format!("planned, but did not happen: {}", missing.join(", ")));
    }
    counter_history::check(&calls)?;
    if !plan.setup.leases_hold {
        // Excluded: the reported age of stale reads in runs with clock jumps. It depends on leases.
        stale.iter_mut().for_each(|read| read.age = None);
    }
    stale_reads::check(&stale, &calls, cluster.checkers().states(), plan.setup.slowest())
}

async fn start_cluster(
    kind: PlanKind,
    plan: &Plan,
    random: &mut Random,
    trace: &Trace,
) -> Result<Cluster, String> {
    let mut cluster = Cluster::of(&plan.setup, random.draw(), trace.clone())?;
    if let Some(geography) = &plan.geography {
        geography.apply(&cluster.switch, plan.all_clients());
        let interval = plan.setup.election.heartbeat_interval;
        cluster.checkers().allow_round_trips(geography.extent(), interval);
    }
    for node in cluster.nodes() {
        cluster.start(node)?;
        sleep(random.duration_below(Duration::from_millis(200))).await;
    }
    // Excluded: the first election, in a run without faults. Nodes that start together are rivals.
    if let (Some(geography), PlanKind::WideWithoutFaults) = (&plan.geography, kind) {
        cluster.settle(geography.extent()).await?;
    }
    Ok(cluster)
}

/// Lets the clients work while the routes change once, and checks the bytes between nodes.
async fn run_without_faults(
    plan: &Plan,
    cluster: &mut Cluster,
    clients: &Clients,
    random: &mut Random,
) -> Result<(), String> {
    let budget = ByteBudget::start(cluster);
    cluster.run_until(Instant::now() + plan.fault_period / 2).await?;
    if let Some(geography) = plan.geography.as_ref().map(|geography| geography.rerouted(random)) {
        cluster.trace.event("network", &"reroute", || format!("changes to {geography:?}"));
        geography.apply(&cluster.switch, plan.all_clients());
    }
    cluster.run_until(Instant::now() + plan.fault_period / 2).await?;
    budget.check(cluster, clients.results().demand)
}

/// Checks that all replicas with intact disks return the same value once they have caught up.
/// Returns the first slot that this value does not contain, and the value.
///
/// A command with an unknown outcome can still run after its client has finished. If the value of
/// the cluster changes meanwhile, the comparison begins again.
async fn check_agreement(
    cluster: &mut Cluster,
    report: &mut Report,
) -> Result<(Slot, u64), String> {
    let (mut next, mut value) = read_linearizable(cluster).await?;
    while let Some((node, answer)) = find_other_answer(cluster, next, value).await? {
        let before = value;
        (next, value) = read_linearizable(cluster).await?;
        if value == before {
            return Err(format!("{node} answers {answer}, but the cluster answers {value}"));
        }
        report.late_changes += 1;
    }
    Ok((next, value))
}

/// The value of the cluster, and the first slot that it does not contain.
async fn read_linearizable(cluster: &mut Cluster) -> Result<(Slot, u64), String> {
    let probe = cluster.client(PROBE, None)?;
    let read = loop {
        cluster.check().await?;
        if let Ok(read) = probe.query_as::<Sum>(&(), ReadLevel::Linearizable).await {
            break read;
        }
    };
    probe.close().await;
    Ok((read.source.next, read.answer))
}

/// The first replica that does not answer `value` once it has applied the slots before `next`.
async fn find_other_answer(
    cluster: &mut Cluster,
    next: Slot,
    value: u64,
) -> Result<Option<(NodeId, u64)>, String> {
    for node in cluster.replicas() {
        let probe = cluster.client(PROBE, Some(node))?;
        probe.read_from(next);
        let answer = loop {
            cluster.check().await?;
            let answer = probe.query_as::<Sum>(&(), ReadLevel::Stale).await;
            if let (Ok(read), Ok(report)) = (answer, probe.status(node).await) {
                if report.status.alarms > 0 {
                    return Err(format!("alarms: {node} raised a false alarm"));
                }
                break read.answer;
            }
        };
        probe.close().await;
        if answer != value {
            return Ok(Some((node, answer)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use paxos_checkers::sum::Sum;

    use super::*;

    /// In a run, a suspended node can forward a command after its client has finished.
    #[test]
    fn a_command_that_runs_during_the_final_comparison_is_no_disagreement() {
        crate::in_virtual_time(async {
            let latency = Duration::from_millis(1);
            let mut cluster = Cluster::new(3, 1, latency, Trace::new(Printed::Nothing)).unwrap();
            cluster.nodes().into_iter().for_each(|node| cluster.start(node).unwrap());
            cluster.settle(latency).await.unwrap();
            let client = cluster.admin().unwrap();
            client.execute_as::<Sum>(&1).await.unwrap();
            let write = async {
                for _ in 0..20 {
                    client.execute_as::<Sum>(&1).await.unwrap();
                }
            };
            let mut report = Report::default();
            let (agreed, ()) = tokio::join!(check_agreement(&mut cluster, &mut report), write);
            assert!(agreed.is_ok() && report.late_changes > 0, "{agreed:?}");
        });
    }
}
