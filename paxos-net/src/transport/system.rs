//! What differs between operating systems. The feature `portable` selects the fallback on Linux.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use socket2::Socket;

/// How many free ports of IPv4 are tried for a socket of both families.
const PORT_ATTEMPTS: usize = 16;

/// For a socket of both families, macOS can choose a port that a socket of IPv4 has already. That
/// socket would get the answers. So the port is chosen among those that are free for IPv4.
pub(super) fn bind(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    let is_linux = cfg!(all(target_os = "linux", not(feature = "portable")));
    if !is_linux && address == (Ipv6Addr::UNSPECIFIED, 0).into() {
        for _ in 0..PORT_ATTEMPTS {
            let Ok(probe) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)) else { break };
            let free = SocketAddr::new(address.ip(), probe.local_addr()?.port());
            drop(probe);
            if socket.bind(&free.into()).is_ok() {
                return Ok(());
            }
        }
    }
    socket.bind(&address.into())
}

/// The MTU of the route of a connected socket.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(super) fn route_mtu(socket: &UdpSocket) -> Option<u32> {
    if socket.peer_addr().ok()?.is_ipv4() {
        rustix::net::sockopt::ip_mtu(socket).ok()
    } else {
        rustix::net::sockopt::ipv6_mtu(socket).ok()
    }
}

#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(super) fn route_mtu(_: &UdpSocket) -> Option<u32> {
    None
}

#[cfg(all(test, target_os = "linux", not(feature = "portable")))]
mod tests {
    use crate::transport::network::{Sockets, Udp};

    #[test]
    fn the_route_to_loopback_has_the_mtu_of_its_interface() {
        let interface = std::fs::read_to_string("/sys/class/net/lo/mtu").unwrap();
        let largest = interface.trim().parse::<u32>().unwrap().min(u16::MAX.into());
        assert_eq!(Udp.route_mtu(([127, 0, 0, 1], 9).into()), Some(largest));
    }
}
