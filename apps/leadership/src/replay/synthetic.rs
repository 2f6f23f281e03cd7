//! Heartbeats on the same simulated links that the clusters use.

use std::ops::Range;
use std::time::Duration;

use leadership_traces::{PackedTrace, Probe, TraceError};
use paxos_core::{ElectionOptions, Random};
use paxos_virtual::LinkProfile;

use crate::setup::network::NetworkModel;

/// The default time between two heartbeats.
pub fn interval() -> Duration {
    ElectionOptions::default().heartbeat_interval
}

/// A trace of this length, with an equal part for each link.
pub fn of_network(network: &NetworkModel, length: Duration) -> Result<PackedTrace, TraceError> {
    let part = length / network.links.len() as u32;
    let links = (0..).zip(network.links.values());
    let series = links.map(|(seed, link)| probes(*link, seed, Duration::ZERO..part));
    PackedTrace::new(series.collect(), Some(interval()))
}

/// The heartbeats that are sent in a period and arrive. Each measures a round trip, unless a
/// datagram in the other direction is lost.
pub fn probes(link: LinkProfile, seed: u64, period: Range<Duration>) -> Vec<Probe> {
    let interval = interval();
    let mut seeds = Random::new(seed);
    let number = |time: Duration| time.div_duration_f64(interval).round() as u32;
    let numbers = number(period.start)..number(period.end);
    let times = || numbers.clone().map(|number| number * interval);
    let delays = link.delays(seeds.draw(), times()).zip(link.delays(seeds.draw(), times()));
    let micros = |time: Duration| time.as_micros() as i64;
    let probes = numbers.clone().zip(delays).filter_map(|(number, (there, back))| {
        let sent = number * interval;
        let there = there?;
        Some(Probe {
            sequence: number.into(),
            sent: micros(sent),
            arrived: micros(sent + there),
            round_trip: back.map(|back| micros(there + back)),
            timeout: None,
        })
    });
    probes.collect()
}
