//! Plans under which bugs take effect more often.

use std::time::Duration;

use paxos_checkers::draws::DRIFT_PPM;
use paxos_core::{ElectionPolicy, FrameworkVersion};

use crate::simulation::{FaultKind, FaultRate, Plan, Settings};

/// Lets all nodes run the latest release.
pub(super) fn latest_framework(plan: Plan) -> Plan {
    Plan { framework: FrameworkVersion::LATEST, ..plan }
}

/// Three voters with clock drift. Links fail for about the length of an election. Clients therefore
/// also reach leaders that do not know yet that they were replaced.
pub(super) fn drifting_clocks(plan: Plan) -> Plan {
    // No leases: with them, few requests would reach a deposed leader.
    let plan = plan.with_lease(Duration::ZERO, DRIFT_PPM);
    let mut plan = plan.of_voters(3).with_usual_faults();
    plan.faults.retain(|kind, _| !matches!(kind, FaultKind::ClockJump | FaultKind::Freeze));
    for (fault, interval, duration) in
        [(FaultKind::Partition, 300, 250), (FaultKind::Pause, 600, 400)]
    {
        plan.faults.insert(fault, FaultRate::of_millis(interval, duration));
    }
    let think_time = Duration::from_millis(200);
    let fault_period = Duration::from_secs(12);
    let latency = Duration::from_millis(2);
    Plan {
        clients: 8,
        operations: 80,
        think_time,
        latency,
        fault_period,
        duplication: 300,
        drift: true,
        ..plan
    }
}

/// Three voters with unreliable links: leaders change often, and many messages arrive late.
pub(super) fn frequent_leader_changes(plan: Plan) -> Plan {
    let mut plan = plan.of_voters(3).with_window(8).with_usual_faults();
    plan.faults = [(FaultKind::Partition, FaultRate::of_millis(300, 300))].into();
    let think_time = Duration::from_millis(50);
    let fault_period = Duration::from_secs(12);
    let latency = Duration::from_millis(60);
    let settings = Settings::default();
    Plan {
        clients: 8,
        operations: 100,
        think_time,
        fault_period,
        latency,
        loss: 150,
        reordering: 250,
        settings,
        ..plan
    }
}

/// The plan of [`frequent_faults`], with even more faults of one kind.
pub(super) fn with_frequent(plan: Plan, fault: FaultKind) -> Plan {
    let mut plan = frequent_faults(plan);
    let rate = FaultRate { interval: plan.fault_period / 10, duration: Duration::from_secs(1) };
    plan.faults.insert(fault, rate);
    plan
}

/// The plan of a seed with loss, duplication, reordering and crashes, in a third of the time. Rare
/// combinations of faults therefore occur more often.
pub(super) fn frequent_faults(mut plan: Plan) -> Plan {
    plan.faults.values_mut().for_each(|rate| rate.interval /= 3);
    let fault_period = plan.fault_period / 3;
    let think_time = plan.think_time / 3;
    Plan { fault_period, think_time, ..plan }.with_usual_faults()
}

/// Candidates that often collide, and messages that arrive late. A promise for an old ballot can
/// then arrive during a later campaign of the same node.
pub(super) fn competing_candidates(plan: Plan) -> Plan {
    let mut plan = frequent_faults(plan).of_voters(5);
    let often = FaultRate { interval: plan.fault_period / 40, duration: Duration::from_secs(1) };
    plan.faults = [(FaultKind::Partition, often), (FaultKind::LinkFlap, often)].into();
    plan.settings.election.policy = ElectionPolicy::Heartbeat;
    plan.settings.election.spread = Duration::from_millis(20);
    plan.settings.proposer.quorum_timeout = Duration::from_millis(100);
    Plan { loss: 100, duplication: 300, reordering: 500, ..plan }
}

/// One node that is often suspended for longer than clients wait. Several copies of a command then
/// arrive together, and one that is held back can follow the next command of its session.
pub(super) fn overtaken_copies(plan: Plan) -> Plan {
    Plan {
        clients: 8,
        operations: 30,
        think_time: Duration::from_millis(20),
        faults: [(FaultKind::Freeze, FaultRate::of_millis(1000, 2000))].into(),
        fault_period: Duration::from_secs(20),
        sync: Duration::from_millis(2),
        local_reordering: 300,
        settings: Settings::default(),
        ..plan.of_voters(1).with_window(32).only_reordering()
    }
}
