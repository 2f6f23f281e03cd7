//! Explains why a node does not answer.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::thread;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_net::internal::{DialError, Sockets, Udp, WAITS_FOR_CLUSTER, required_mtu};
use paxos_net::{ClientError, HealthFinding, Symptom};
use tokio::time::timeout;

use crate::cli::app::block_on;

/// The host has at least this long to answer a packet.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Its time if no node has answered, so that the round trip is unknown.
const UNMEASURED_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Linux reports a closed port only once in this time if earlier packets have used up its burst.
const ICMP_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of addresses of a node that are probed.
const TARGETS_MAX: usize = 16;

/// What a host answers to packets for the port of a node. An earlier variant explains more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    /// The packets of QUIC are too large for the path.
    SmallMtu,
    /// A node answers probes of all sizes.
    AnswersProbes,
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
    can_start: bool,
) -> HealthFinding {
    let symptom = match error {
        ClientError::Certificate(_) => Symptom::CertificateUnusable,
        ClientError::OtherService { .. } => Symptom::OtherService,
        _ => Symptom::Down,
    };
    let unexplained = HealthFinding::new(symptom, Some(node), error.reason());
    // A node without data has answered, so its network works.
    let is_waiting = error.reason().contains(WAITS_FOR_CLUSTER);
    if is_waiting || !matches!(error, ClientError::Unreachable { .. }) {
        return unexplained;
    }
    let known: Vec<_> = known.into_iter().flatten().map(resolve).collect();
    let answers_at = answers_at.and_then(|address| resolve(address).pop());
    let is_current =
        |host: &&Vec<_>| answers_at.map_or(!host.is_empty(), |address| host.contains(&address));
    let current = known.iter().find(is_current);
    let targets = current.map_or(answers_at.as_slice(), Vec::as_slice);
    let limit =
        round_trip.map_or(UNMEASURED_PROBE_TIMEOUT, |round_trip| PROBE_TIMEOUT.max(2 * round_trip));
    let Some((host, target)) = probe_all(targets, limit) else { return unexplained };
    let text = match host {
        Host::SmallMtu => DialError::SmallMtu(target).to_string(),
        // The node may listen on only one address of its name.
        Host::PortClosed if answers_at.is_none_or(|address| address == target) => {
            if can_start {
                DialError::Closed { address: target }.to_string()
            } else {
                format!("no program listens on UDP port {target}: see its data below")
            }
        }
        _ if current.is_none() => {
            let text = format!(
                "it has moved to {target}: change its address in the cluster file, and run \
                 `members move {} {target}`",
                node.0
            );
            return HealthFinding::new(Symptom::AddressOutdated, Some(node), text);
        }
        Host::AnswersProbes => format!(
            "{target} answers probes, but no request in time: the node is overloaded, or the MTU \
             of the path back from it is below {} bytes",
            required_mtu(target)
        ),
        _ if let Some(target) = answers_at => format!(
            "{target} answers other nodes, but not this machine: a firewall between this machine \
             and the node blocks UDP, or the node has just stopped"
        ),
        Host::OnlyUdpSilent | Host::PortClosed => format!(
            "the host of {target} is up, but UDP packets get no answer: a firewall blocks UDP, or \
             the process of the node is stopped or hangs"
        ),
        Host::Silent => format!(
            "the host of {target} does not answer at all: it is down, has another address, or is \
             behind a firewall"
        ),
    };
    HealthFinding::new(symptom, Some(node), text)
}

fn resolve(address: &str) -> Vec<SocketAddr> {
    let mut found: Vec<_> = address.to_socket_addrs().into_iter().flatten().collect();
    // A name can resolve to an IPv4 address in the form of IPv6.
    for address in &mut found {
        address.set_ip(address.ip().to_canonical());
    }
    found
}

/// Probes the addresses of a node in parallel, and returns the answer that explains most.
fn probe_all(targets: &[SocketAddr], limit: Duration) -> Option<(Host, SocketAddr)> {
    thread::scope(|scope| {
        let mut probes = Vec::new();
        let mut answers = Vec::new();
        for &target in targets.iter().take(TARGETS_MAX) {
            let run = move || (probe(target, limit), target);
            match thread::Builder::new().spawn_scoped(scope, run) {
                Ok(thread) => probes.push(thread),
                Err(_) => answers.push(run()),
            }
        }
        answers.extend(probes.into_iter().filter_map(|probe| probe.join().ok()));
        answers.into_iter().min()
    })
}

/// Sends packets to the port of a node that does not answer.
fn probe(target: SocketAddr, limit: Duration) -> Host {
    let answer = async {
        tokio::select! {
            () = Udp.closed_port(target) => Host::PortClosed,
            carries = Udp.carries_quic(target) => {
                if carries { Host::AnswersProbes } else { Host::SmallMtu }
            }
        }
    };
    if let Ok(host) = block_on(async { Ok(timeout(limit + ICMP_INTERVAL, answer).await?) }) {
        return host;
    }
    // A firewall may drop the probes.
    if Udp.route_mtu(target).is_some_and(|mtu| mtu < required_mtu(target)) {
        return Host::SmallMtu;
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
