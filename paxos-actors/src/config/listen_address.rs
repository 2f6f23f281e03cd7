//! Chooses the address on which a node listens, from its `host:port`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::thread;

use paxos_core::NodeId;
use rustix::io::Errno;
use tracing::warn;

use crate::config::cluster_file::ClusterFile;
use crate::config::start_error::StartError;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

/// Debian maps the name of a host to this address permanently.
const DEBIAN_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// The `host:port` of a node, and those of its peers.
#[derive(Clone)]
pub(crate) struct HostAddresses {
    pub(crate) own: String,
    pub(crate) peers: Vec<String>,
}

impl HostAddresses {
    pub(crate) fn in_file(cluster: &ClusterFile, me: NodeId) -> Result<Self, StartError> {
        let mut others = cluster.nodes.clone();
        let own = others.remove(&me).ok_or_else(|| StartError::no_such_node(cluster, me))?;
        Ok(HostAddresses { own, peers: others.into_values().collect() })
    }

    /// The address for the socket of the node; it may be [missing](is_missing). This call blocks
    /// while it resolves names. With `may_wait`, it fails for addresses that a name may have only
    /// early at boot.
    pub(crate) fn choose(&self, may_wait: bool) -> Result<SocketAddr, StartError> {
        choose(&self.own, &self.peers, may_wait)
    }
}

/// The address of a node says where others reach it, which is not always where it must listen.
/// Debian resolves the name of its own host to 127.0.1.1, which no peer could reach. The first
/// matching rule applies:
///
/// 1. With an IP address or `localhost`, the node listens on that address.
/// 2. If another node of this host has the same port, it listens on the first address of its name
///    that this host has.
/// 3. If its name resolves to loopback, it stays there if [`is_local_cluster`] says so, and
///    otherwise listens on all interfaces.
/// 4. If its name has IPv4 and IPv6 addresses, or a loopback or link-local one among others, it
///    listens on all interfaces.
/// 5. With any other name, it listens on the first address of that name that this host has.
fn choose(address: &str, peers: &[String], may_wait: bool) -> Result<SocketAddr, StartError> {
    if let Ok(numeric) = address.parse() {
        return Ok(numeric);
    }
    let failed = |reason: &str| StartError::Address {
        address: address.to_owned(),
        reason: reason.to_owned(),
    };
    let found = resolve(address).map_err(|error| failed(&error.to_string()))?;
    let chosen = choose_among(&found, address, || resolve_all(peers)).map_err(failed)?;
    let is_early =
        !address.starts_with('[') && found.iter().all(|address| is_provisional(address.ip()));
    if may_wait && is_early && !chosen.ip().is_loopback() {
        return Err(failed("it resolves only to loopback or link-local addresses"));
    }
    if chosen.ip().is_unspecified() {
        warn!(
            target: LOG_TARGET,
            "listening on all interfaces: {address} resolves to {found:?}; --bind restricts this"
        );
    }
    Ok(chosen)
}

fn choose_among(
    found: &[SocketAddr],
    address: &str,
    peers: impl FnOnce() -> Vec<Vec<SocketAddr>>,
) -> Result<SocketAddr, &'static str> {
    let Some(own) = found.iter().copied().find(|address| try_bind(*address).is_ok()) else {
        let expected = found.iter().find(|address| is_missing(**address)).or(found.first());
        return expected.copied().ok_or("it resolves to no address");
    };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let suffices =
        found.iter().all(|address| address.is_ipv4() == own.is_ipv4() && is_routable(address.ip()));
    if suffices || host.starts_with('[') || is_localhost(host) {
        return Ok(own);
    }
    let peers = peers();
    // A socket on all interfaces would take the port from another node of this host.
    if peers.iter().flatten().any(|peer| peer.port() == own.port() && is_on_this_host(*peer)) {
        return Ok(own);
    }
    if found.iter().all(|address| address.ip().is_loopback()) {
        let unknown = "it resolves to loopback, and no name of another node resolves";
        if is_local_cluster(is_own_name(host), &peers).ok_or(unknown)? {
            warn!(
                target: LOG_TARGET,
                "{address} resolves to {own}, which other hosts cannot reach: use --bind if they \
                 have to"
            );
            return Ok(own);
        }
    }
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, own.port()));
    Ok(try_bind(both).map_or((Ipv4Addr::UNSPECIFIED, own.port()).into(), |()| both))
}

/// The entries of a list that name this host: by its host name, or else by one of its addresses.
/// This call blocks while it resolves names.
pub(crate) fn own_entries(entries: &[String]) -> Vec<String> {
    let has_own_name = |entry: &&String| {
        entry.parse::<SocketAddr>().is_err()
            && entry.rsplit_once(':').is_some_and(|(host, _)| is_own_name(host))
    };
    let named: Vec<_> = entries.iter().filter(has_own_name).cloned().collect();
    if named.len() == 1 {
        return named;
    }
    let resolved = entries.iter().zip(resolve_all(entries));
    let own = resolved.filter(|(_, found)| found.iter().copied().any(is_on_this_host));
    own.map(|(entry, _)| entry.clone()).collect()
}

/// Whether this host lacks the address or its interface now, and may get it later.
pub(crate) fn is_missing(address: SocketAddr) -> bool {
    let error = try_bind(address).err().and_then(|error| Errno::from_io_error(&error));
    matches!(error, Some(Errno::ADDRNOTAVAIL | Errno::NODEV))
}

/// Whether the host has this address now, and can lose it.
pub(crate) fn can_be_lost(address: SocketAddr) -> bool {
    !address.ip().is_unspecified() && !address.ip().is_loopback() && !is_missing(address)
}

/// The address that takes the place of `present`, once that has left the host or the name. This
/// call blocks while it resolves the name. While a host has no network, its name may resolve to
/// provisional addresses, which no peer could reach.
pub(crate) fn successor(name: &str, present: SocketAddr) -> Option<SocketAddr> {
    let mut own = resolve(name).ok()?;
    own.retain(|address| is_routable(address.ip()) && !is_provisional(address.ip()));
    // A socket dials only addresses of its own family, so the node would lose its peers.
    own.retain(|address| address.is_ipv4() == present.is_ipv4() && try_bind(*address).is_ok());
    if own.iter().any(|address| address.ip() == present.ip()) {
        return None;
    }
    own.first().copied()
}

/// Fails if the address for HTTP is [missing](is_missing).
pub(crate) fn check_http(address: SocketAddr) -> Result<(), StartError> {
    if is_missing(address) { Err(StartError::HttpAddressMissing(address)) } else { Ok(()) }
}

/// Whether a name resolves to loopback because the cluster is meant for one host. The other reason
/// is that a host maps its own name there, as Debian does. `None`: that is not known yet.
fn is_local_cluster(is_own_name: bool, peers: &[Vec<SocketAddr>]) -> Option<bool> {
    if peers.iter().flatten().any(|peer| !peer.ip().is_loopback()) {
        return Some(false);
    }
    let on_loopback = peers.iter().filter(|found| !found.is_empty()).count();
    if is_own_name {
        Some(on_loopback > 0 && on_loopback == peers.len())
    } else {
        (on_loopback > 0 || peers.is_empty()).then_some(true)
    }
}

fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    address.to_socket_addrs().map(Vec::from_iter)
}

/// The addresses of each name, in order; none if it does not resolve. The lookups run in parallel,
/// because each may wait for a silent name server.
fn resolve_all(names: &[String]) -> Vec<Vec<SocketAddr>> {
    thread::scope(|scope| {
        let mut lookups = Vec::new();
        for name in names {
            let look_up = move || resolve(name).unwrap_or_default();
            lookups.push((thread::Builder::new().spawn_scoped(scope, look_up), look_up));
        }
        let results = lookups.into_iter().map(|(thread, look_up)| match thread {
            Ok(thread) => thread.join().unwrap_or_default(),
            Err(_) => look_up(),
        });
        results.collect()
    })
}

fn try_bind(mut address: SocketAddr) -> io::Result<()> {
    address.set_port(0);
    UdpSocket::bind(address).map(drop)
}

/// Binding the address would prove nothing on a host with `ip_nonlocal_bind`. This sends no packet.
fn is_on_this_host(address: SocketAddr) -> bool {
    let any: IpAddr = match address {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let is_source = |socket: UdpSocket| {
        socket.connect(address).is_ok()
            && socket.local_addr().is_ok_and(|source| source.ip() == address.ip())
    };
    address.ip().is_loopback() || UdpSocket::bind((any, 0)).is_ok_and(is_source)
}

/// Early at boot, systemd resolves the name of the host to loopback or link-local addresses.
fn is_provisional(ip: IpAddr) -> bool {
    (!is_routable(ip) && ip != DEBIAN_HOST) || matches!(ip, IpAddr::V4(ip) if ip.is_link_local())
}

fn is_routable(ip: IpAddr) -> bool {
    !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

/// `localhost`, the names below it (RFC 6761), and the variants in usual hosts files.
fn is_localhost(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let names = ["localhost", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"];
    names.contains(&first_label(&host)) || host.ends_with(".localhost")
}

fn is_own_name(host: &str) -> bool {
    let system = rustix::system::uname();
    first_label(&system.nodename().to_string_lossy()).eq_ignore_ascii_case(first_label(host))
}

fn first_label(name: &str) -> &str {
    name.split_once('.').map_or(name, |(first, _)| first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peers_show_whether_a_name_on_loopback_is_intended() {
        let local = "127.0.1.1:2";
        let remote = "192.0.2.2:1";
        let late = "";
        for (peers, with_own_name, with_alias) in [
            (&[local, local][..], true, Some(true)),
            (&[local, remote], false, Some(false)),
            (&[late, remote], false, Some(false)),
            (&[local, late], false, Some(true)),
            (&[late, late], false, None),
            (&[], false, Some(true)),
        ] {
            let peers: Vec<_> =
                peers.iter().map(|peer| Vec::from_iter(peer.parse().ok())).collect();
            assert_eq!(is_local_cluster(true, &peers), Some(with_own_name), "{peers:?}");
            assert_eq!(is_local_cluster(false, &peers), with_alias, "{peers:?}");
        }
    }

    #[test]
    fn localhost_has_several_names() {
        assert!(
            ["LocalHost.", "a.localhost", "localhost.localdomain"].into_iter().all(is_localhost)
        );
        assert!(!["h1", "notlocalhost", "a.localhost.example"].into_iter().any(is_localhost));
    }

    #[test]
    fn only_addresses_of_an_early_boot_are_provisional() {
        let check = |ip: &str| is_provisional(ip.parse().unwrap());
        assert!(["127.0.0.2", "::1", "fe80::1", "169.254.7.7"].into_iter().all(check));
        assert!(!["127.0.1.1", "192.0.2.1", "2001:db8::1"].into_iter().any(check));
    }
}
