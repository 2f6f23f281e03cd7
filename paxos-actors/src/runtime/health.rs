//! The findings that only a node itself can make.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::{ComparisonStatus, DateError, Life, OpenDifference, SlotWait};
use paxos_net::{HealthFinding, Severity, Symptom};

use crate::log::DiskSpace;
use crate::runtime::lag::Lag;
use crate::runtime::router::Router;

/// A disk has stalled if one operation takes this long.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// A node cannot serve if its disk or an election takes this long. That is twice the
/// default timeout of a client.
const UNREADY_AFTER: Duration = Duration::from_secs(10);

/// The same two limits for snapshots and the database. A busy database takes seconds for a sync,
/// and commands continue meanwhile.
const SYNC_STALLED_AFTER: Duration = Duration::from_secs(10);
const SYNC_HUNG_AFTER: Duration = Duration::from_secs(30);

/// A call that still advances is reported after this time.
const LONG_CALL_AFTER: Duration = Duration::from_secs(2);

/// The findings that no other field of the status shows.
pub(super) fn findings(router: &Router) -> Vec<HealthFinding> {
    let drops = router.upkeep.status().drops().clone();
    let fork = router.forks.own_alarm().map(|alarm| (Symptom::Forked, alarm));
    let found = [
        fork,
        stall(router),
        space(router).or_else(|| large_log(router)),
        no_leader(router),
        forming(router).or_else(|| rejoin(router)),
        long_call(router),
        wrong_date(router),
        allowed_differences(router),
    ];
    let finding = |(symptom, text)| HealthFinding::new(symptom, Some(router.me), text);
    let mut findings: Vec<_> = found.into_iter().flatten().map(finding).collect();
    match &drops.wait {
        // The wait is the cause of any lag.
        Some(wait) => findings.push(finding((Symptom::AwaitsVerdict, describe_wait(wait)))),
        None if drops.failed_hook.is_some() => {}
        None => findings.extend(lag(router)),
    }
    findings.extend(difference(router));
    findings.extend(router.upkeep.stuck_call().map(|call| call.finding(router.me)));
    findings.extend(router.snapshots.finding().map(finding));
    findings.extend(router.gauges.hook_findings());
    findings
}

/// The alarms about the history and the replica of the node.
pub(crate) fn alarms(router: &Router) -> Vec<String> {
    let difference = Vec::from_iter(difference(router).map(|finding| finding.text));
    [router.forks.alarms(), router.upkeep.status().alarms.clone(), difference].concat()
}

/// The finding of a replica that provably differs from others.
pub(crate) fn difference(router: &Router) -> Option<HealthFinding> {
    let ComparisonStatus { difference, has_stopped, copies_from, .. } =
        router.upkeep.status().comparison;
    let OpenDifference { next, is_outvoted } = difference?;
    let has_switched = router.upkeep.status().required.stops_differing_replicas();
    let others = if is_outvoted {
        "the one that the other replicas serve"
    } else {
        "that of another replica, and no majority shows which is right"
    };
    let remedy = "Copy each state with `backup --node NODE`, choose one with `replicas keep NODE`, \
        and then correct the service";
    let effect = match copies_from {
        Some(NodeId(kept)) => format!("It copies the state of node {kept}: wait until that ends"),
        None if has_stopped => format!("It has stopped serving. {remedy}"),
        None if has_switched => format!(
            "It still serves, as it does only under `dev` or with --allow-differences. {remedy}"
        ),
        None => format!(
            "It still serves, and holds the switch to this release until you restart it with \
             --allow-differences. {remedy}"
        ),
    };
    let text = format!("its state after slot {} differs from {others}. {effect}", next.0 - 1);
    let mut finding = HealthFinding::new(Symptom::ReplicaDiffers, Some(router.me), text);
    if !has_stopped {
        finding.severity = Severity::Fault;
    }
    Some(finding)
}

fn stall(router: &Router) -> Option<(Symptom, String)> {
    let stalls = [
        (router.gauges.disk_stall(), STALLED_AFTER, UNREADY_AFTER),
        (router.gauges.sync_stall(), SYNC_STALLED_AFTER, SYNC_HUNG_AFTER),
    ];
    let found = stalls.into_iter().filter(|(stall, stalled, _)| stall >= stalled);
    let (is_hung, stall) = found.map(|(stall, _, hung)| (stall >= hung, stall)).max()?;
    let symptom = if is_hung { Symptom::DiskHung } else { Symptom::DiskStalled };
    let seconds = stall.as_secs();
    Some((
        symptom,
        format!("its disk has not answered for {seconds} s: check the disk and its mount"),
    ))
}

fn space(router: &Router) -> Option<(Symptom, String)> {
    let (symptom, text) = if router.upkeep.status().drops().lacks_space {
        (Symptom::DiskFull, "its disk has no space for the file `drops`, so it runs no commands")
    } else if router.backpressure.log_space() > DiskSpace::Enough {
        (Symptom::DiskFull, "its disk is full, so its log cannot grow")
    } else if router.backpressure.database_space() == DiskSpace::Full {
        (Symptom::DiskFull, "its disk is full, so its database cannot commit")
    } else if router.backpressure.database_space() >= DiskSpace::Short {
        (Symptom::DiskShort, "its disk is nearly full, so as the leader it refuses to add data")
    } else {
        return None;
    };
    Some((symptom, format!("{text}: free some space")))
}

fn large_log(router: &Router) -> Option<(Symptom, String)> {
    let text = format!(
        "the log of this witness has {} MiB, and less than twice that is free on its disk. It is \
         trimmed only when enough replicas have a snapshot: start or replace those that are down, \
         or add space",
        router.backpressure.large_log()?.div_ceil(1 << 20)
    );
    Some((Symptom::DiskShort, text))
}

fn lag(router: &Router) -> Option<HealthFinding> {
    let applied = router.upkeep.status().replica?.next;
    let now = router.clock.now();
    let known = router.gauges.lag();
    let lag = Some(known.at(now, applied)).filter(|lag| *lag >= Lag::NOTABLE)?;
    let symptom = if known.is_far(now, applied) { Symptom::FarBehind } else { Symptom::Behind };
    let advice = "wait until it has caught up, or read its log";
    let meter = router.gauges.catch_up().unwrap_or_default();
    let step = meter.describe().map_or(String::new(), |step| format!("; {step}"));
    let text = format!("it is behind the leader by {} s or more{step}: {advice}", lag.as_secs());
    let mut finding = HealthFinding::new(symptom, Some(router.me), text);
    finding.progress = meter.progress();
    Some(finding)
}

fn describe_wait(wait: &SlotWait) -> String {
    let slot = wait.slot.0;
    if wait.blamed.is_none() {
        return format!(
            "it may run slot {slot} only after another replica has completed it: check the other \
             replicas, and its links to them"
        );
    }
    let failure = format!("it has failed in a command of slot {slot} (see `drops show {slot}`)");
    if wait.missing.is_empty() {
        return format!(
            "{failure}, like all replicas, and waits for a leader to drop it: if this lasts, check \
             that a quorum runs and can write"
        );
    }
    let missing: Vec<_> = wait.missing.iter().map(|node| format!("node {}", node.0)).collect();
    format!(
        "{failure}, and waits for {} to agree to a drop: start {} without --never-drop, and \
         restart it until it holds the slot too. Or deploy a corrected program, which is the only \
         remedy for a bug if that node has lost power or its disk, or has failed and rebooted. If \
         this node was only killed in the command, its next retry ends the wait",
        missing.join(" and "),
        if missing.len() == 1 { "that node" } else { "each of them" },
    )
}

fn long_call(router: &Router) -> Option<(Symptom, String)> {
    let lasted = router.clock.now().since(router.upkeep.advancing_since()?);
    if lasted < LONG_CALL_AFTER || router.upkeep.status().is_blocked {
        return None;
    }
    let text = format!(
        "it has run one command or migration for {} s, such as a change of the schema. Other \
         commands wait for its end: do not restart the node",
        lasted.as_secs()
    );
    Some((Symptom::LongCall, text))
}

fn wrong_date(router: &Router) -> Option<(Symptom, String)> {
    let text = match DateError::of(&router.upkeep.status())? {
        DateError::Ahead(error) => format!(
            "the replicated date is {} s ahead of the clocks of the nodes, and stands still until \
             they reach it: check the clocks. If they are right, wait, or take a backup and \
             restore it",
            error.as_secs()
        ),
        DateError::Behind(error) => format!(
            "the replicated date is {} s behind the clocks of the nodes: check the clocks, and \
             that the cluster takes commands",
            error.as_secs()
        ),
    };
    Some((Symptom::WrongDate, text))
}

fn allowed_differences(router: &Router) -> Option<(Symptom, String)> {
    let text = "it runs with --allow-differences, so an edit of the service can change \
        acknowledged results, and a state that differs is served: restart it without that option";
    router.setup.allows_differences.then(|| (Symptom::DifferencesAllowed, text.to_owned()))
}

fn no_leader(router: &Router) -> Option<(Symptom, String)> {
    let text = "it knows no leader: wait for an election, or read `leader history`";
    router.gauges.lacks_leader_for(UNREADY_AFTER).then(|| (Symptom::NoLeader, text.to_owned()))
}

fn forming(router: &Router) -> Option<(Symptom, String)> {
    let peers = router.peers.get().filter(|_| router.is_forming())?;
    let links = peers.links.report();
    let known = peers.known().configurations;
    let members = known.newest().1.members.iter();
    let missing = members.filter(|(node, _)| links.get(node).is_some_and(|link| !link.up));
    let missing: Vec<_> = missing.map(|(_, member)| member.address.as_str()).collect();
    let advice = if missing.is_empty() {
        "wait until they have the state".to_owned()
    } else {
        format!("start {}, or read its log", missing.join(" and "))
    };
    let text = format!("its cluster is new, and takes no commands until all peers vote: {advice}");
    Some((Symptom::Forming, text))
}

fn rejoin(router: &Router) -> Option<(Symptom, String)> {
    let applied = router.upkeep.status().replica?.next;
    let member = router.peers.get()?.known().configurations.life_at(router.me, applied);
    let text = "it has rejoined without its data: wait until it has caught up";
    (member < Life::of(router.incarnation)).then(|| (Symptom::Rejoining, text.to_owned()))
}
