//! The nodes of a cluster and the links between them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::parse_duration;
use paxos_virtual::{Conditions, LinkProfile, NODES_MAX, Noise};

use crate::statistics::millis;

/// The sizes of a cluster. A smaller one cannot replace its leader.
pub const NODES: RangeInclusive<u64> = 3..=NODES_MAX;

/// The longest round trip, jitter, burst and mean stall of a link.
const TIME_MAX: Duration = Duration::from_secs(1);

const MS: Duration = Duration::from_millis(1);

/// The link within one rack.
pub const RACK: LinkProfile = link(Duration::from_micros(200), Duration::from_micros(100), 0);

/// The noise of the preset `noisy-cloud`: one minute in ten.
pub const CLOUD_NOISE: Noise =
    Noise { period: Duration::from_secs(60), share_ppm: 100_000, stall: Duration::from_millis(40) };

/// The names of the built-in networks.
pub const PRESETS: [&str; 5] =
    ["one-rack", "three-zones", "three-regions", "noisy-cloud", "lossy-link"];

/// A cluster of voters. Each client is in the rack of one node.
#[derive(Clone, Debug, PartialEq)]
pub struct NetworkModel {
    pub name: String,
    pub nodes: u64,
    /// By the lower and the higher node. Empty for [`NetworkModel::plain`].
    pub links: BTreeMap<(NodeId, NodeId), LinkProfile>,
    /// The options that select this network, each after a space.
    pub arguments: String,
}

impl NetworkModel {
    /// The network of `compare` and `run` without options: each datagram takes 1 to 5 ms. Its nodes
    /// have fixed timers.
    pub fn plain(nodes: u64) -> Self {
        NetworkModel {
            name: "plain".to_owned(),
            nodes,
            links: BTreeMap::new(),
            arguments: String::new(),
        }
    }

    /// A network with the link that `between` returns for each pair of nodes.
    pub fn new(name: &str, nodes: u64, between: impl Fn(u64, u64) -> LinkProfile) -> Self {
        let pairs = (1..=nodes).flat_map(|one| (one + 1..=nodes).map(move |other| (one, other)));
        let links = pairs.map(|(one, other)| ((NodeId(one), NodeId(other)), between(one, other)));
        NetworkModel { name: name.to_owned(), links: links.collect(), ..Self::plain(nodes) }
    }

    /// One of [`PRESETS`]. In those with three sites, the nodes go to the sites in turn.
    pub fn preset(name: &str, nodes: u64) -> Option<Self> {
        let between_sites = match name {
            "one-rack" => [RACK; 3],
            "three-zones" => [2, 3, 4].map(|halves| link(halves * MS / 2, MS / 2, 100)),
            "three-regions" => [60, 80, 140].map(|millis| link(millis * MS, 2 * MS, 1000)),
            "noisy-cloud" => {
                [LinkProfile { noise: Some(CLOUD_NOISE), ..link(2 * MS, MS, 1000) }; 3]
            }
            "lossy-link" => [link(20 * MS, 5 * MS, 100_000); 3],
            _ => return None,
        };
        let has_sites = name.starts_with("three-");
        Some(Self::new(name, nodes, |one, other| match ((one - 1) % 3, (other - 1) % 3) {
            (one, other) if one != other => between_sites[(one + other - 1) as usize],
            _ if has_sites => RACK,
            _ => between_sites[0],
        }))
    }

    pub fn is_plain(&self) -> bool {
        self.links.is_empty()
    }

    /// What applies to all links while there is no fault, in addition to their profiles.
    pub fn conditions(&self) -> Conditions {
        let jitter = if self.is_plain() { 4 * MS } else { Duration::ZERO };
        Conditions { jitter, ..Conditions::default() }
    }

    /// The link between the racks of two nodes.
    pub fn link(&self, one: NodeId, other: NodeId) -> LinkProfile {
        self.links.get(&(one.min(other), one.max(other))).copied().unwrap_or(RACK)
    }

    /// The longest round trip, with its jitter.
    pub fn extent(&self) -> Duration {
        let round_trips = self.links.values().map(|link| link.round_trip + 2 * link.jitter);
        round_trips.max().unwrap_or_default()
    }

    /// The lowest and the highest of a value among the links.
    fn span(&self, value: impl Fn(&LinkProfile) -> f64) -> String {
        let values = || self.links.values().map(|link| (value(link) * 1e4).round() / 1e4);
        let low = values().fold(f64::MAX, f64::min);
        let high = values().fold(0.0, f64::max);
        if low == high { low.to_string() } else { format!("{low} to {high}") }
    }
}

impl fmt::Display for NetworkModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes, ", self.nodes)?;
        if self.is_plain() {
            return f.write_str("each datagram takes 1 to 5 ms");
        }
        write!(f, "round trip {} ms, ", self.span(|link| millis(link.round_trip)))?;
        write!(f, "jitter {} ms, ", self.span(|link| millis(link.jitter)))?;
        write!(f, "loss {} %", self.span(|link| link.loss_ppm as f64 / 1e4))?;
        if self.links.values().any(|link| !link.burst.is_zero()) {
            write!(f, " in bursts of {} ms", self.span(|link| millis(link.burst)))?;
        }
        if self.links.values().any(|link| link.noise.is_some()) {
            let stall = self.span(|link| link.noise.map_or(0.0, |noise| millis(noise.stall)));
            let share =
                self.span(|link| link.noise.map_or(0.0, |noise| noise.share_ppm as f64 / 1e4));
            write!(f, ", stalls of {stall} ms on average in {share} % of the minutes")?;
        }
        Ok(())
    }
}

const fn link(round_trip: Duration, jitter: Duration, loss_ppm: u64) -> LinkProfile {
    LinkProfile {
        round_trip,
        jitter,
        loss_ppm,
        burst: Duration::ZERO,
        bottleneck: None,
        noise: None,
    }
}

/// A time of a link, with its unit.
pub fn parse_time(text: &str) -> Result<Duration, String> {
    let time = if text == "0" { Ok(Duration::ZERO) } else { parse_duration(text) };
    let time = time.ok().filter(|time| *time <= TIME_MAX);
    time.ok_or_else(|| "expected a time with its unit, from 0ms to 1s, such as 40ms".to_owned())
}

/// A percentage of up to `most`, as parts per million. Without its sign, 0.1 would be ambiguous.
pub fn parse_share(text: &str, most: f64) -> Result<u64, String> {
    let number = if text == "0" { Some(text) } else { text.trim().strip_suffix('%') };
    let percent = number.and_then(|number| number.trim().replacen(',', ".", 1).parse::<f64>().ok());
    let percent = percent.filter(|percent| *percent == 0.0 || (0.0001..=most).contains(percent));
    percent
        .map(|percent| (percent * 1e4).round() as u64)
        .ok_or_else(|| format!("expected a percentage with its sign: 0%, or 0.0001% to {most}%"))
}

/// The share of lost datagrams. With more than this limit, QUIC hardly connects.
pub fn parse_loss(text: &str) -> Result<u64, String> {
    parse_share(text, 30.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_nodes_share_the_three_sites() {
        let network = NetworkModel::preset("three-regions", 5).unwrap();
        let round_trip = |one, other| network.link(NodeId(one), NodeId(other)).round_trip;
        let expected = [60 * MS, 80 * MS, 140 * MS, RACK.round_trip, 140 * MS];
        let pairs = [(1, 2), (3, 1), (2, 3), (1, 4), (3, 5)];
        assert_eq!(pairs.map(|(one, other)| round_trip(one, other)), expected);
        assert!(
            PRESETS.iter().all(|name| NetworkModel::preset(name, 7).unwrap().links.len() == 21)
        );
    }

    #[test]
    fn values_without_a_unit_are_refused() {
        assert_eq!(["0", "0.05%", "1,5 %"].map(parse_loss), [Ok(0), Ok(500), Ok(15_000)]);
        assert!(
            ["0.1", "31%", "-1%", "NaN%", "0.00001%"].iter().all(|text| parse_loss(text).is_err())
        );
        assert_eq!(parse_time("0.5ms"), Ok(MS / 2));
        assert!(["40", "2s", "-1ms"].iter().all(|text| parse_time(text).is_err()));
    }
}
