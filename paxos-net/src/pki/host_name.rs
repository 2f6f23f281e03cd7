//! The names by which HTTPS clients call a node.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use rcgen::SanType;
use rustls_pki_types::DnsName;
use thiserror::Error;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The end of each [`server_name`](super::identity::server_name). With the name of another node, a
/// node could take its place.
const RESERVED: &str = ".paxos.internal";

/// The maximum number of names in a certificate, besides the host of its node. With the longest
/// names, it then still fits into a handshake.
pub const FURTHER_NAMES_MAX: usize = 100;

/// A host name or an IP address in the certificate of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostName(String);

/// A text is no [`HostName`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{0:?} cannot be the name of a node: write a host name or an IP address, without a scheme or a \
     port, and not below {RESERVED}"
)]
pub struct InvalidHostName(String);

impl HostName {
    /// The host of `HOST:PORT`, unless a certificate cannot contain it.
    pub fn of_address(address: &str) -> Option<Self> {
        address.rsplit_once(':')?.0.parse().ok()
    }

    /// The names in a certificate in DER format.
    pub(super) fn all_in(certificate: &[u8]) -> Vec<Self> {
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return Vec::new() };
        let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
        let text = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                address.ok().map(|address| address.to_string())
            }
            _ => None,
        };
        names.value.general_names.iter().filter_map(|name| text(name)?.parse().ok()).collect()
    }

    pub(super) fn entry(&self) -> Result<SanType, rcgen::Error> {
        match self.0.parse() {
            Ok(address) => Ok(SanType::IpAddress(address)),
            Err(_) => self.0.as_str().try_into().map(SanType::DnsName),
        }
    }
}

impl FromStr for HostName {
    type Err = InvalidHostName;

    fn from_str(text: &str) -> Result<Self, InvalidHostName> {
        let name = text.trim().to_ascii_lowercase();
        let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
        if let Ok(address) = bare.unwrap_or(&name).parse::<IpAddr>() {
            return Ok(HostName(address.to_string()));
        }
        let name = name.strip_suffix('.').unwrap_or(&name);
        if DnsName::try_from(name).is_ok() && !name.ends_with(RESERVED) && !name.ends_with('.') {
            Ok(HostName(name.to_owned()))
        } else {
            Err(InvalidHostName(text.to_owned()))
        }
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_addresses_are_names() {
        let host = |address| HostName::of_address(address).unwrap().to_string();
        let addresses = ["DB1.example.org.:7400", "10.0.0.1:7400", "[0::1]:7400"];
        assert_eq!(addresses.map(host), ["db1.example.org", "10.0.0.1", "::1"]);
    }

    #[test]
    fn the_name_of_another_node_is_refused() {
        let peer = "peer-2.feed.PAXOS.internal";
        for text in ["", "h1:8400", "https://h1", "*.org", "10.0.0.256", peer, &format!("{peer}.")]
        {
            assert!(text.parse::<HostName>().is_err(), "{text}");
        }
    }
}
