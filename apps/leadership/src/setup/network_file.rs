//! A network in a TOML file: values for all links, and others for single ones.

use std::collections::BTreeSet;
use std::ops::Range;

use paxos_core::NodeId;
use paxos_core::internal::without_bom;
use paxos_virtual::{LinkProfile, Noise};
use serde::Deserialize;
use toml::Spanned;

use super::network::{self, CLOUD_NOISE, NODES, NetworkModel};

/// The bytes of a mistake, and what is wrong.
type Mistake = (Range<usize>, String);

/// The top level, or a `[[link]]`. Both have the values of a link.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    nodes: Option<Spanned<u64>>,
    #[serde(default)]
    link: Vec<Spanned<Section>>,
    between: Option<Spanned<Vec<u64>>>,
    rtt: Option<Spanned<String>>,
    jitter: Option<Spanned<String>>,
    loss: Option<Spanned<String>>,
    burst: Option<Spanned<String>>,
    stall: Option<Spanned<String>>,
    noisy_minutes: Option<Spanned<String>>,
}

/// Reads a file. `nodes` is the value of `--nodes`. An error begins with its line.
pub fn parse(name: &str, text: &str, nodes: Option<u64>) -> Result<NetworkModel, String> {
    let text = without_bom(text);
    read(name, text, nodes).map_err(|(span, what)| {
        let line = 1 + text.bytes().take(span.start).filter(|byte| *byte == b'\n').count();
        format!("line {line}: {}", what.chars().take(300).collect::<String>())
    })
}

fn read(name: &str, text: &str, nodes: Option<u64>) -> Result<NetworkModel, Mistake> {
    let malformed =
        |error: toml::de::Error| (error.span().unwrap_or(0..0), error.message().trim().to_owned());
    let file: Section = toml::from_str(text).map_err(malformed)?;
    if let Some(between) = &file.between {
        return Err((between.span(), "`between` belongs in a [[link]]".to_owned()));
    }
    let nodes = file.count_nodes(nodes)?;
    let common = file.apply_to(LinkProfile::default(), 0..0)?;
    let mut network = NetworkModel::new(name, nodes, |_, _| common);
    let mut named = BTreeSet::new();
    let mut with_round_trip = BTreeSet::new();
    for link in &file.link {
        let span = link.span();
        let link = link.get_ref();
        let pair = link.pair(nodes, span.clone())?;
        if !named.insert(pair) {
            return Err((span, "an earlier [[link]] is between the same nodes".to_owned()));
        }
        with_round_trip.extend(link.rtt.as_ref().map(|_| pair));
        network.links.insert(pair, link.apply_to(common, span)?);
    }
    let is_unknown =
        |pair: &&(NodeId, NodeId)| file.rtt.is_none() && !with_round_trip.contains(pair);
    if let Some((NodeId(one), NodeId(other))) = network.links.keys().find(is_unknown) {
        let what =
            format!("there is no rtt for nodes {one} and {other}: set it here or in a [[link]]");
        return Err((0..0, what));
    }
    Ok(network)
}

impl Section {
    /// Without a number in the file or in `--nodes`, the highest node of a link counts.
    fn count_nodes(&self, of_option: Option<u64>) -> Result<u64, Mistake> {
        let pairs = self.link.iter().filter_map(|link| link.get_ref().between.as_ref());
        let highest = pairs.flat_map(|pair| pair.get_ref()).max().copied().unwrap_or(0);
        let Some(nodes) = &self.nodes else {
            return Ok(of_option.unwrap_or(highest.clamp(*NODES.start(), *NODES.end())));
        };
        let what = match *nodes.get_ref() {
            count if of_option.is_some_and(|given| given != count) => {
                "--nodes has another value".to_owned()
            }
            count if NODES.contains(&count) => return Ok(count),
            _ => format!("nodes must be from {} to {}", NODES.start(), NODES.end()),
        };
        Err((nodes.span(), what))
    }

    fn pair(&self, nodes: u64, span: Range<usize>) -> Result<(NodeId, NodeId), Mistake> {
        if self.nodes.is_some() || !self.link.is_empty() {
            return Err((span, "`nodes` and `link` belong before the first [[link]]".to_owned()));
        }
        let is_node = |node: u64| (1..=nodes).contains(&node);
        match self.between.as_ref().map(|between| between.get_ref().as_slice()) {
            Some(&[one, other]) if one != other && is_node(one) && is_node(other) => {
                Ok((NodeId(one.min(other)), NodeId(one.max(other))))
            }
            _ => Err((span, format!("a link needs two of the {nodes} nodes: between = [1, 2]"))),
        }
    }

    fn apply_to(&self, link: LinkProfile, span: Range<usize>) -> Result<LinkProfile, Mistake> {
        let time = |text| value(text, network::parse_time);
        let stall = time(&self.stall)?.or(link.noise.map(|noise| noise.stall));
        let share = value(&self.noisy_minutes, |text| network::parse_share(text, 100.0))?;
        if share.is_some() && stall.is_none() {
            return Err((span, "noisy_minutes needs a stall".to_owned()));
        }
        let share_ppm = share.unwrap_or(link.noise.unwrap_or(CLOUD_NOISE).share_ppm);
        Ok(LinkProfile {
            round_trip: time(&self.rtt)?.unwrap_or(link.round_trip),
            jitter: time(&self.jitter)?.unwrap_or(link.jitter),
            loss_ppm: value(&self.loss, network::parse_loss)?.unwrap_or(link.loss_ppm),
            burst: time(&self.burst)?.unwrap_or(link.burst),
            noise: stall.map(|stall| Noise { stall, share_ppm, ..CLOUD_NOISE }),
            bottleneck: None,
        })
    }
}

fn value<T>(
    text: &Option<Spanned<String>>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, Mistake> {
    text.as_ref().map(|text| parse(text.get_ref()).map_err(|what| (text.span(), what))).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "rtt = \"2ms\"\nloss = \"0.1%\"\n\n[[link]]\nbetween = [4, 1]\n\
                        rtt = \"80ms\"\nstall = \"30ms\"\n";

    #[test]
    fn a_link_has_the_common_values_unless_it_names_others() {
        let network =
            parse("mine", &format!("\u{feff}{}", FILE.replace('\n', "\r\n")), None).unwrap();
        let expected = "4 nodes, round trip 2 to 80 ms, jitter 0 ms, loss 0.1 %, stalls of 0 to \
                        30 ms on average in 0 to 10 % of the minutes";
        assert_eq!(network.to_string(), expected);
        assert_eq!(network.link(NodeId(1), NodeId(4)).round_trip.as_millis(), 80);
        assert_eq!(parse("mine", FILE, Some(5)).unwrap().nodes, 5);
    }

    #[test]
    fn a_mistake_gets_an_error_with_its_line() {
        for (text, expected) in [
            (FILE.replace("0.1%", "0.1"), "line 2: expected a percentage"),
            (FILE.replace("80ms", "80"), "line 6: expected a time"),
            (FILE.replace("stall", "delay"), "line 7: unknown field `delay`"),
            (FILE.replace("stall = \"30ms", "noisy_minutes = \"5%"), "line 4: noisy_minutes needs"),
            (FILE.replace("[4, 1]", "[8, 1]"), "line 4: a link needs two of the 7 nodes"),
            (FILE.replace("rtt = \"2ms\"", ""), "line 1: there is no rtt for nodes 1 and 2"),
            (format!("nodes = 2\n{FILE}"), "line 1: nodes must be from 3 to 7"),
            (format!("{FILE}nodes = 5"), "line 4: `nodes` and `link` belong before"),
            (format!("{FILE}[[link]]\nbetween = [1, 4]"), "line 8: an earlier [[link]]"),
        ] {
            let error = parse("mine", &text, None).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
