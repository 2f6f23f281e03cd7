//! The options that describe a network.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use paxos_app::exit::Fault;
use paxos_core::internal::format_duration;

use super::network::{self, NODES, NetworkModel, PRESETS, RACK};
use super::network_file;
use crate::files;

/// The largest file of a network, in MiB.
const FILE_MIB_MAX: u64 = 1;

/// The networks of a command.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Network")]
pub struct NetworkOptions {
    /// one-rack, three-zones, three-regions, noisy-cloud, lossy-link, or a TOML file with values
    /// for each link; `report` takes the option several times
    ///
    /// The round trip is 0.2ms in one-rack, 1 to 2ms in three-zones, and 60 to 140ms in
    /// three-regions. noisy-cloud has 2ms, and stalls of 40ms in one minute of ten. lossy-link has
    /// 20ms and a loss of 10%; the others lose at most 0.1%. --rtt, --jitter and --loss replace
    /// that value on every link.
    ///
    /// A file has `nodes`, values for all links, and a section `[[link]]` for each link that
    /// differs, with its nodes as in `between = [1, 3]`. The values are `rtt`, `jitter`, `loss`,
    /// `burst`, `stall` and `noisy_minutes`. With `burst`, the loss comes in periods of that
    /// length. With `stall`, each direction stalls ten times a second, for that time on average.
    /// It does so in the share `noisy_minutes` of all minutes, by default 10%.
    #[arg(long, value_name = "NAME|FILE")]
    network: Vec<String>,
    /// Number of nodes: 3 to 7 [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(NODES))]
    nodes: Option<u64>,
    /// Round trip of every link, such as 40ms; at most 1s
    #[arg(long, value_name = "TIME", value_parser = network::parse_time)]
    rtt: Option<Duration>,
    /// Longest random delay in each direction, in addition to the round trip
    #[arg(long, value_name = "TIME", value_parser = network::parse_time)]
    jitter: Option<Duration>,
    /// Lost datagrams in each direction, such as 0.5%; at most 30%
    #[arg(long, value_name = "PERCENT", value_parser = network::parse_loss)]
    loss: Option<u64>,
}

impl NetworkOptions {
    /// The one network of a command. The default is [`NetworkModel::plain`].
    pub fn one(&self) -> Result<NetworkModel, Fault> {
        let mut networks = self.named()?.into_iter();
        match (networks.next(), networks.next()) {
            (None, _) => Ok(self.changed(NetworkModel::plain(self.nodes()), None)),
            (Some(network), None) => Ok(network),
            _ => Err(Fault::usage("only `report` takes --network several times")),
        }
    }

    /// The networks of a report. The default is all presets.
    pub fn all(&self) -> Result<Vec<NetworkModel>, Fault> {
        match self.named()? {
            none if none.is_empty() => PRESETS.iter().map(|name| self.load(name)).collect(),
            networks => Ok(networks),
        }
    }

    fn nodes(&self) -> u64 {
        self.nodes.unwrap_or(*NODES.start())
    }

    fn has_values(&self) -> bool {
        self.rtt.is_some() || self.jitter.is_some() || self.loss.is_some()
    }

    fn named(&self) -> Result<Vec<NetworkModel>, Fault> {
        if self.network.is_empty() && self.has_values() {
            return Ok(vec![
                self.changed(NetworkModel::new("yours", self.nodes(), |_, _| RACK), None),
            ]);
        }
        let mut networks = Vec::<NetworkModel>::new();
        for word in &self.network {
            let network = self.load(word)?;
            if networks.iter().any(|other| other.name == network.name) {
                return Err(Fault::usage(format!("two networks have the name {}", network.name)));
            }
            networks.push(network);
        }
        Ok(networks)
    }

    fn load(&self, word: &str) -> Result<NetworkModel, Fault> {
        let path = Path::new(word);
        let network = match NetworkModel::preset(word, self.nodes()) {
            Some(preset) => preset,
            None if !path.exists() => {
                let presets = PRESETS.join(", ");
                return Err(Fault::usage(format!(
                    "{word:?} is neither a file nor one of {presets}"
                )));
            }
            None => {
                let text = String::from_utf8(files::read(path, FILE_MIB_MAX)?);
                let text = text.map_err(|_| files::invalid(path, "it is not UTF-8"))?;
                let network = network_file::parse(&name_of(path), &text, self.nodes);
                network.map_err(|what| files::invalid(path, &what))?
            }
        };
        Ok(self.changed(network, Some(word)))
    }

    /// The network with the values of the options on every link. `word` has selected it.
    fn changed(&self, mut network: NetworkModel, word: Option<&str>) -> NetworkModel {
        for link in network.links.values_mut() {
            link.round_trip = self.rtt.unwrap_or(link.round_trip);
            link.jitter = self.jitter.unwrap_or(link.jitter);
            link.loss_ppm = self.loss.unwrap_or(link.loss_ppm);
        }
        if word.is_some() && self.has_values() {
            network.name.push_str("-changed");
        }
        let time = |time: Duration| format_duration(time).replace('µ', "u");
        for (option, value) in [
            ("network", word.map(shell_word)),
            ("nodes", self.nodes.map(|nodes| nodes.to_string())),
            ("rtt", self.rtt.map(time)),
            ("jitter", self.jitter.map(time)),
            ("loss", self.loss.map(|ppm| format!("{}%", ppm as f64 / 1e4))),
        ] {
            if let Some(value) = value {
                write!(network.arguments, " --{option} {value}").ok();
            }
        }
        network
    }
}

/// The name of a file without its ending, as it can stand in a figure and in a CSV file.
fn name_of(path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let words =
        stem.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
    let name: String = words.collect::<Vec<_>>().join("-").chars().take(32).collect();
    if name.is_empty() { "yours".to_owned() } else { name }
}

fn shell_word(word: &str) -> String {
    if word.chars().all(|character| character.is_alphanumeric() || "-_./".contains(character)) {
        word.to_owned()
    } else {
        format!("'{}'", files::printable(word).replace('\'', "'\\''"))
    }
}
