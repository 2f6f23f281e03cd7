//! Builds the status of a node, for its clients, its probes and its metrics.

use std::time::SystemTime;

use paxos_core::internal::{CommandPlace, Life, SlotWait};
use paxos_core::{Slot, Status};
use paxos_net::NodeStatus;
use paxos_net::internal::{
    DroppedCommand, DroppedCommands, NodeFacts, PendingStatus, Versions, is_admin,
};

use crate::runtime::health;
use crate::runtime::peers::Peers;
use crate::runtime::router::Router;
use crate::runtime::stuck_call::SERVICE_REASON;

/// What this identity may know about the node. The caller brings what only actors know: `roles` is
/// the status of the roles, and `next` the first slot that the replica has not applied.
///
/// Invariant: this asks no actor, so a blocked replica or a full mailbox cannot delay it.
pub(crate) fn of_node(
    router: &Router,
    identity: &str,
    mut roles: Status,
    next: Slot,
) -> NodeStatus {
    let now = router.clock.now();
    let setup = &router.setup;
    let upkeep = router.upkeep.status().clone();
    let peers = router.peers.get();
    let links = peers.map(|peers| &peers.links);
    let known = peers.map(Peers::known);
    let membership = known.as_ref().map(|known| &known.configurations.newest().1);
    let member = membership.and_then(|membership| membership.members.get(&router.me));

    let mut creating_snapshot = router.snapshots.is_creating();
    // A client that has asked for a snapshot waits for its file, not for a commit.
    let exports = *router.exports.borrow();
    if exports.is_pending() || exports.failed_at.is_some() {
        roles.snapshot_end = exports.end;
        creating_snapshot = exports.is_pending();
    }

    let service_version = peers.map_or(0, Peers::service_version);
    let mut versions = Versions::of_this_program(service_version);
    versions.data_format = upkeep.stored.data_format();
    versions.cluster_framework = upkeep.required;
    let holds_service = membership
        .zip(setup.held_version)
        .is_some_and(|(membership, held)| membership.service_version < held);

    let mut drops = DroppedCommands::default();
    drops.count = upkeep.drops().count;
    drops.recent = upkeep.drops().recent.iter().map(DroppedCommand::from).collect();
    let held_command = match upkeep.drops().wait {
        Some(SlotWait { slot, blamed: Some(index), .. }) => Some(CommandPlace { slot, index }),
        _ => None,
    };

    let has_outboxes = setup.actor.is_some_and(|actor| !actor.outboxes.is_empty());
    let date = router.clock.date();
    let pending =
        upkeep.replica.map(|replica| PendingStatus::new(&replica.pending, date, has_outboxes));

    let mut network = setup.network.clone();
    network.links = upkeep.links;
    if let Some(replica) = upkeep.replica {
        network.lease = Some(upkeep.lease);
        network.has_fixed_lease = replica.lease.is_fixed;
        network.lease_next = replica.next;
    }

    let mut status = NodeStatus {
        node: router.me,
        address: setup.address.clone(),
        role: member.map(|member| member.role),
        hosts: router.actors.roles.keys().copied().collect(),
        status: roles,
        next,
        links: links.map(|links| links.report()).unwrap_or_default(),
        certificate: links.and_then(|links| links.certificate()).unwrap_or_default(),
        service_version,
        clock_ms: clock_ms(),
        write_us: router.gauges.write_time().as_micros() as u64,
        creating_snapshot,
        http: router.gauges.http_url(),
        versions,
        facts: NodeFacts {
            holds_upgrade: upkeep.holds_upgrade || holds_service,
            program_version: setup.program_version.map(str::to_owned),
            pending,
        },
        refused_by: links.map(|links| links.refusals()).unwrap_or_default(),
        alarms: health::alarms(router),
        is_outvoted: upkeep.comparison.difference.is_some_and(|difference| difference.is_outvoted),
        differing: upkeep.comparison.differing,
        pace: router.slot_time() + network.election.heartbeat_interval,
        network,
        keys: upkeep.keys.map(Box::new),
        commands: router.gauges.command_rate(),
        elects_after: router.elects_after(),
        findings: health::findings(router),
        refuses: router.gauges.refusals(),
        life: Life::of(router.incarnation),
        lives: peers.map(Peers::lives).unwrap_or_default(),
        backups: router.backups.conditions(now),
        drops,
        held_command,
        since_hold: router.upkeep.held_at().map(|held_at| now.since(held_at)),
        uptime: now.since(setup.started),
        validities: links.map(|links| links.validities()).unwrap_or_default(),
        formation: router.gauges.formation(),
    };
    restrict_to(identity, &mut status);
    status
}

/// The time in milliseconds since 1970; 0 if the clock is set to an earlier time.
pub(crate) fn clock_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// Removes the names and the data of other callers, unless this identity is an admin.
fn restrict_to(identity: &str, status: &mut NodeStatus) {
    if is_admin(identity) {
        return;
    }
    let largest = status.keys.as_mut().and_then(|keys| keys.largest.as_mut());
    let of_drops = status.drops.recent.iter_mut().map(|command| &mut command.identity);
    for name in of_drops.chain(largest.map(|(name, _)| name)) {
        if name != identity
            && let Some((role, _)) = name.split_once('/')
        {
            *name = format!("{role}/*");
        }
    }
    let of_findings = status.findings.iter_mut().map(|finding| &mut finding.text);
    for text in status.alarms.iter_mut().chain(of_findings) {
        if let Some((general, _)) = text.split_once(SERVICE_REASON) {
            *text = format!("{general}{SERVICE_REASON}only admins and the log of the node get it");
        }
    }
}
