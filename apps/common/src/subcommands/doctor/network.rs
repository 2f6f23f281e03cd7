//! Explains why a node does not answer.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use paxos_core::NodeId;
use paxos_net::client::ClientError;
use paxos_net::network::{Sockets, Udp};
use tokio::time::timeout;

use crate::cli::app::block_on;
use crate::subcommands::doctor::findings::{Check, Problem};

/// The host has at least this long to answer a packet.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Its time if no node has answered, so that the round trip is unknown.
const UNMEASURED_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Linux reports a closed port only once in this time if earlier packets have used up its burst.
const ICMP_INTERVAL: Duration = Duration::from_secs(1);

/// What a host answers to packets for the port of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Host {
    /// No program listens on the UDP port.
    PortClosed,
    /// It answers TCP packets, but not UDP packets.
    OnlyUdpSilent,
    /// It answers nothing.
    Silent,
}

/// The problem of a node that did not answer a request. `known` are its addresses in the cluster
/// file and in the membership, and at `answers_at` it answers another node.
pub(super) fn explain(
    node: NodeId,
    known: [Option<&str>; 2],
    answers_at: Option<&str>,
    error: &ClientError,
    round_trip: Option<Duration>,
) -> Problem {
    let check = match error {
        ClientError::Certificate(_) => Check::Certificate,
        ClientError::OtherService { .. } => Check::Service,
        _ => Check::Network,
    };
    let targets: Vec<_> = known.into_iter().flatten().filter_map(resolve).collect();
    let answers_at = answers_at.and_then(resolve);
    let target = answers_at.or(targets.first().copied());
    let (Some(target), ClientError::Unreachable { .. }) = (target, error) else {
        return Problem::new(check, Some(node), error.reason());
    };
    let limit = round_trip.map_or(UNMEASURED_PROBE_TIMEOUT, |it| PROBE_TIMEOUT.max(2 * it));
    let text = match probe(target, limit) {
        Host::PortClosed => format!("no program listens on UDP port {target}: start the node"),
        _ if answers_at.is_some() && !targets.contains(&target) => format!(
            "it has moved to {target}: change its address in the cluster file, and run `members \
             move {} {target}`",
            node.0
        ),
        _ if answers_at.is_some() => format!(
            "{target} answers other nodes, but not this machine: a firewall between this machine \
             and the node blocks UDP"
        ),
        Host::OnlyUdpSilent => format!(
            "the host of {target} is up, but UDP packets get no answer: a firewall blocks UDP, or \
             the process of the node is stopped"
        ),
        Host::Silent => format!(
            "the host of {target} does not answer at all: it is down, has another address, or is \
             behind a firewall"
        ),
    };
    Problem::new(check, Some(node), text)
}

fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}

/// Sends packets to the port of a node that does not answer.
fn probe(target: SocketAddr, limit: Duration) -> Host {
    let closed =
        block_on(async { Ok(timeout(limit + ICMP_INTERVAL, Udp.closed_port(target)).await?) });
    if closed.is_ok() {
        return Host::PortClosed;
    }
    match TcpStream::connect_timeout(&target, limit) {
        Ok(_) => Host::OnlyUdpSilent,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Host::OnlyUdpSilent,
        Err(_) => Host::Silent,
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn a_silent_port_differs_from_a_closed_one() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let target = socket.local_addr().unwrap();
        assert_eq!(probe(target, PROBE_TIMEOUT), Host::OnlyUdpSilent);
        drop(socket);
        assert_eq!(probe(target, PROBE_TIMEOUT), Host::PortClosed);
    }
}
