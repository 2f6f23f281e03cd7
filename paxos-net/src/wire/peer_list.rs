//! The addresses from which a cluster forms itself.

use std::cmp::Ordering;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use paxos_core::internal::{MEMBERS_MAX, comparable_address};
use serde::{Deserialize, Serialize};

use crate::pki::host_name::HostName;
use crate::pki::variables::{VariableError, Variables, items};

/// The value of `PAXOS_PEERS`: up to 64 entries `host:port`, with commas between them.
///
/// The entries are normalised and sorted, so their order and their case do not matter. A name keeps
/// its final dot for the resolver, but comparisons ignore that dot. The first entry founds a new
/// cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PeerList(Vec<String>);

impl PeerList {
    /// Reads `PAXOS_PEERS`.
    ///
    /// # Errors
    /// If it is missing or invalid.
    pub fn from_variables(variables: Variables<'_>) -> Result<Self, VariableError> {
        let missing = "it is not set: list the hosts, as in h1:7400,h2:7400,h3:7400";
        variables.parse("PAXOS_PEERS")?.ok_or_else(|| VariableError::new("PAXOS_PEERS", missing))
    }

    /// The entries, sorted. There is at least one.
    #[doc(hidden)]
    pub fn addresses(&self) -> &[String] {
        &self.0
    }

    /// Whether an entry is this address, in any spelling.
    pub fn contains(&self, address: &str) -> bool {
        self.0.iter().any(|entry| Self::is_same(entry, address))
    }

    /// Whether two texts are spellings of one address.
    #[doc(hidden)]
    pub fn is_same(one: &str, other: &str) -> bool {
        let comparable = |address: &str| {
            comparable_address(Self::normalise(address).as_deref().unwrap_or(address))
        };
        comparable(one) == comparable(other)
    }

    /// The spelling of an address in a list.
    ///
    /// # Errors
    /// If the text is no `host:port` that others can connect to.
    #[doc(hidden)]
    pub fn normalise(address: &str) -> Result<String, String> {
        let address = address.trim().to_ascii_lowercase();
        let normal = match (address.parse::<SocketAddr>(), address.rsplit_once(':')) {
            (Ok(numeric), _) => {
                (numeric.port() != 0 && !numeric.ip().is_unspecified()).then(|| numeric.to_string())
            }
            (Err(_), Some((host, port))) if is_name(host) => port
                .parse::<u16>()
                .ok()
                .filter(|port| *port != 0)
                .map(|port| format!("{host}:{port}")),
            _ => None,
        };
        normal.ok_or_else(|| {
            format!(
                "{address:?} is no address that others can reach: write host:port, such as h1:7400"
            )
        })
    }

    fn comparable(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|entry| comparable_address(entry))
    }
}

impl PartialEq for PeerList {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for PeerList {}

impl PartialOrd for PeerList {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PeerList {
    fn cmp(&self, other: &Self) -> Ordering {
        self.comparable().cmp(other.comparable())
    }
}

fn is_name(host: &str) -> bool {
    host.parse::<HostName>().is_ok_and(|name| name.to_string() == host.trim_end_matches('.'))
        && !host.contains(':')
}

impl FromStr for PeerList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let addresses = items(text).take(MEMBERS_MAX + 1).map(Self::normalise);
        let mut addresses = addresses.collect::<Result<Vec<_>, _>>()?;
        addresses.sort_by_cached_key(|address| comparable_address(address));
        if let Some([twice, _]) =
            addresses.array_windows().find(|[one, next]| Self::is_same(one, next))
        {
            return Err(format!("it has {twice} twice: each peer needs its own address"));
        }
        if !(1..=MEMBERS_MAX).contains(&addresses.len()) {
            return Err(format!(
                "write 1 to {MEMBERS_MAX} addresses, such as h1:7400,h2:7400,h3:7400"
            ));
        }
        Ok(PeerList(addresses))
    }
}

impl fmt::Display for PeerList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

impl From<PeerList> for String {
    fn from(peers: PeerList) -> String {
        peers.to_string()
    }
}

impl TryFrom<String> for PeerList {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn order_case_and_spacing_do_not_matter() {
        let peers: PeerList = " H2:07400, [0::1]:1\n h1.example.org.:7400,".parse().unwrap();
        assert_eq!(peers.to_string(), "[::1]:1,h1.example.org.:7400,h2:7400");
        assert!(peers.contains("H2:7400") && !peers.contains("h2:7401"));
    }

    #[test]
    fn a_final_dot_is_kept_but_does_not_count() {
        let peers: PeerList = "h1.:7400,h10:7400".parse().unwrap();
        assert_eq!(peers.to_string(), "h10:7400,h1.:7400");
        assert_eq!(peers, "h1:7400,h10.:7400".parse().unwrap());
        assert!(peers.contains("h1:7400") && peers.contains("H10.:7400"));
        assert!("h1:7400,h1.:7400".parse::<PeerList>().is_err());
    }

    #[test]
    fn unusable_lists_are_refused() {
        let many: Vec<_> = (1..=65).map(|port| format!("h:{port}")).collect();
        for text in
            ["", "h1", "h1:0", "0.0.0.0:1", "h1:1,H1:1", "udp://h1:1", "::1:1", &many.join(",")]
        {
            assert!(text.parse::<PeerList>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_printed_list_is_the_same_list(
            text in "([a-cA-C0-2.:\\[\\]]{1,6}:[0-9]{1,3}[, ]){1,4}",
        ) {
            if let Ok(peers) = text.parse::<PeerList>() {
                prop_assert_eq!(peers.to_string().parse(), Ok(peers));
            }
        }
    }
}
