//! What only Linux can tell about the network.

use std::net::UdpSocket;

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
