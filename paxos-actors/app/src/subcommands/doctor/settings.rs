//! Finds settings that are too tight for the round trips, or that differ between nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{LeaseTuner, LinkMeasurement, format_duration};
use paxos_core::{ElectionPolicy, NodeId};
use paxos_net::internal::NetworkDetails;
use paxos_net::{HealthFinding, Symptom};

use super::survey::ClusterSurvey;
use crate::subcommands::quorums::node_list;

/// The nodes with fixed timers that can expire between two heartbeats of a far peer.
pub(super) fn tight_timers(survey: &ClusterSurvey) -> Vec<HealthFinding> {
    let mut problems = Vec::new();
    for (id, node) in survey.nodes.iter().filter(|(_, node)| node.network.has_fixed_timers) {
        let election = &node.network.election;
        let link = LinkMeasurement::of_round_trip(survey.election_distance(*id));
        if !link.is_far()
            || link.heartbeat_gap(election.heartbeat_interval) <= election.suspect_after
        {
            continue;
        }
        let text = format!(
            "its timers are fixed, and {} is too short for a round trip of {} ms: set \
             `timers = \"adaptive\"` in its settings.toml, or set `suspect_after = {}` in \
             [election] of the cluster file on every node",
            format_duration(election.suspect_after),
            link.base.as_millis(),
            quoted(survey.suitable_suspect_after())
        );
        problems.push(HealthFinding::new(Symptom::TightTimers, Some(*id), text));
    }
    problems
}

/// The problem that leases expire about when they are renewed, and will not grow by themselves.
pub(super) fn short_lease(survey: &ClusterSurvey) -> Option<HealthFinding> {
    let (leader, node) = survey.leader()?;
    let distance = survey.quorum_distance(leader)?;
    let lease = node.network.lease.filter(|lease| !lease.is_zero() && *lease < 2 * distance)?;
    let suitable = format_duration(LeaseTuner::length_for(distance).max(2 * distance));
    let advice = if !node.network.has_fixed_timers && !node.network.has_fixed_lease {
        return None;
    } else if node.network.has_fixed_timers || survey.membership.lease.is_zero() {
        format!("run `lease set {suitable}`")
    } else {
        format!("run `lease set auto` or `lease set {suitable}`")
    };
    let text = format!(
        "leases of {} are too short for the leader's round trip of {} ms, so lease reads can wait \
         for a quorum: {advice}",
        format_duration(lease),
        distance.as_millis()
    );
    Some(HealthFinding::new(Symptom::ShortLease, None, text))
}

/// One problem for each node and setting that differs from the most common value.
pub(super) fn differences(survey: &ClusterSurvey) -> Vec<HealthFinding> {
    let mut by_key = BTreeMap::<String, BTreeMap<String, Vec<NodeId>>>::new();
    for (id, node) in &survey.nodes {
        for (key, value) in compared(&node.network) {
            by_key.entry(key).or_default().entry(value).or_default().push(*id);
        }
    }
    let mut problems = Vec::new();
    for (key, by_value) in &by_key {
        let most = by_value.iter().max_by_key(|(_, nodes)| (nodes.len(), Reverse(nodes[0])));
        let Some((common, others)) = most else { continue };
        let (name, file) = match key.rsplit_once('.') {
            Some((section, name)) => (name, format!("[{section}] of its cluster file")),
            None => (key.as_str(), "its settings.toml".to_owned()),
        };
        for (value, nodes) in by_value.iter().filter(|(value, _)| *value != common) {
            let present = match value.as_str() {
                "" => format!("without {name}"),
                value => format!("with {name} = {value}"),
            };
            let change = match common.as_str() {
                "" => format!("remove `{name}` from"),
                common => format!("set `{name} = {common}` in"),
            };
            let others = node_list(others);
            let text =
                format!("it runs {present}, unlike {others}: {change} {file}, and restart it");
            problems.extend(
                nodes
                    .iter()
                    .map(|id| HealthFinding::new(Symptom::SettingsDiffer, Some(*id), &text)),
            );
        }
    }
    problems
}

/// The settings that should be equal on all nodes, with their values as in TOML.
fn compared(network: &NetworkDetails) -> BTreeMap<String, String> {
    let mut settings = network.settings.clone();
    let mut add = |key: &str, value| settings.insert(key.to_owned(), value);
    let election = &network.election;
    let timers = if network.has_fixed_timers { "fixed" } else { "adaptive" };
    add("timers", format!("\"{timers}\""));
    add("election.policy", format!("\"{}\"", election.policy.full_name()));
    add("election.heartbeat_interval", quoted(election.heartbeat_interval));
    add("election.suspect_after", quoted(election.suspect_after));
    add("election.spread", quoted(election.spread));
    add("election.transfer_timeout", quoted(election.transfer_timeout));
    if election.policy == ElectionPolicy::Phi {
        let phi = &election.phi;
        let deviation = phi.min_deviation.unwrap_or(election.heartbeat_interval / 2);
        add("election.phi.threshold", (f64::from(phi.threshold_milli) / 1000.0).to_string());
        add("election.phi.window", phi.window.to_string());
        add("election.phi.min_deviation", quoted(deviation));
    }
    settings
}

fn quoted(duration: Duration) -> String {
    format!("\"{}\"", format_duration(duration))
}
