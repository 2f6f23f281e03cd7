//! Gives each part of the graph its options.

use paxos_core::internal::{
    AcceptorOptions, RoleAssembly, Seed, Upkeep, UpkeepOptions, is_forming,
};
use paxos_core::{Acceptor, Election, FrameworkVersion, Learner, Proposer, ProposerOptions, Time};
use paxos_net::internal::NetworkDetails;

use super::GraphConfig;
use super::recovery::Run;
use crate::applier::Applier;
use crate::applier::results::OnChangedResults;
use crate::config::gateway_options::GatewayOptions;
use crate::config::settings::TimerMode;
use crate::runtime::admission::QueueLimits;
use crate::runtime::router::RunSetup;

pub(super) fn acceptor(config: &GraphConfig, run: &Run, now: Time) -> Acceptor {
    roles(config, run).acceptor(AcceptorOptions::default(), &run.recovered, run.lease, now)
}

pub(super) fn proposer(config: &GraphConfig, run: &Run) -> Proposer {
    let election = &config.cluster.election;
    let options = ProposerOptions {
        // A leader confirms its leadership as often as it sends heartbeats. It waits for its
        // followers as long as they wait for it.
        confirm_every: election.heartbeat_interval,
        quorum_timeout: election.suspect_after,
        ..ProposerOptions::default()
    };
    roles(config, run).proposer(options)
}

pub(super) fn learner(config: &GraphConfig, run: &Run, recovered: Learner) -> Learner {
    roles(config, run).learner(recovered, true)
}

pub(super) fn election(config: &GraphConfig, run: &Run, seed: u64, now: Time) -> Election {
    let options = config.cluster.election.clone();
    // The leader raises the version of the service only if all nodes offer a higher one.
    let offered = if config.settings.hold_upgrade { 1 } else { config.service.version };
    let mut election = roles(config, run).election(options, offered, seed, now);
    if let Some(choice) = config.settings.detector {
        election = election.with_detector_choice(choice);
    }
    if let Some(order) = config.settings.campaigns {
        election = election.with_campaign_order(order);
    }
    election
}

/// `stored` is the version that the data directory names.
pub(super) fn upkeep(
    config: &GraphConfig,
    run: &Run,
    stored: FrameworkVersion,
    applier: Option<&Applier>,
    secret: Seed,
) -> Upkeep {
    let GraphConfig { me, service, cluster, settings, .. } = config;
    let mut options = UpkeepOptions::new(*me, run.incarnation, (service.types)(), secret);
    options.stored = stored;
    options.offered = if settings.hold_upgrade { stored } else { FrameworkVersion::LATEST };
    options.initial_lease = run.genesis.lease;
    options.is_of_formation = is_forming(&run.genesis);
    options.priority = settings.priority;
    options.has_fixed_timers = settings.timers == TimerMode::Fixed;
    options.suspect_after = cluster.election.suspect_after;
    options.blocked_after = settings.blocked_after.unwrap_or(options.blocked_after);
    options.program_hash = (service.program_hash)();
    options.difference = applier.and_then(Applier::stored_difference);
    options.allows_differences = config.on_changed_results == OnChangedResults::Accept;
    let replica = applier.map(|applier| applier.replica().summary());
    Upkeep::new(options, run.membership.clone(), run.divergence.clone(), replica)
}

pub(super) fn gateway_options(config: &GraphConfig) -> GatewayOptions {
    // A gateway waits twice as long for a leader as followers do, since an election is over by
    // then.
    let leader_timeout = 2 * config.cluster.election.suspect_after;
    GatewayOptions { leader_timeout, ..config.cluster.gateway.clone() }
}

pub(super) fn setup(config: &GraphConfig, started: Time) -> RunSetup {
    RunSetup {
        address: config.address.clone(),
        network: network_details(config),
        allows_differences: config.settings.allow_differences,
        types: Some((config.service.types)()),
        actor: config.service.actor,
        service_name: config.service.name,
        program_version: config.service.program_version,
        held_version: config.settings.hold_upgrade.then_some(config.service.version),
        started,
    }
}

/// What the node reports about its settings.
fn network_details(config: &GraphConfig) -> NetworkDetails {
    let GraphConfig { cluster, settings, .. } = config;
    let mut details = NetworkDetails::default();
    details.election = cluster.election.clone();
    details.has_fixed_timers = settings.timers == TimerMode::Fixed;
    details.priority = settings.priority;
    let compared = [
        ("detector", settings.detector.map_or_else(String::new, |name| format!("\"{name}\""))),
        ("campaigns", settings.campaigns.map_or_else(String::new, |name| format!("\"{name}\""))),
        ("congestion_control", format!("\"{}\"", settings.congestion_control)),
        ("gateway.batches_in_flight", cluster.gateway.batches_in_flight.to_string()),
        ("gateway.batch_bytes", cluster.gateway.batch_bytes.to_string()),
        ("snapshots.every_bytes", cluster.snapshots.every_bytes.to_string()),
    ];
    details.settings = compared.map(|(key, value)| (key.to_owned(), value)).into();
    details
}

fn roles<'a>(config: &GraphConfig, run: &'a Run) -> RoleAssembly<'a> {
    RoleAssembly {
        me: config.me,
        incarnation: run.incarnation,
        hosted: run.hosted,
        genesis: &run.genesis,
        memory_bytes: run.memory_bytes,
        log_queue_bytes: QueueLimits::DEFAULT.log_queue,
    }
}
