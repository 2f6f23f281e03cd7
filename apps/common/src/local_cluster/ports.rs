//! Free ports for clusters on loopback.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// The ports to search. They are below the ephemeral range, so the operating system does not assign
/// the port of a restarting node to another socket.
const RANGE: std::ops::Range<u16> = 10_000..32_000;

/// The number of ports that this process has tried.
static TRIED: AtomicU32 = AtomicU32::new(0);

/// Finds `count` addresses on loopback that are free for UDP and TCP. Each process starts at a
/// random port and tries all others before it repeats one, so that concurrent searches rarely
/// return the same port.
///
/// # Errors
/// If fewer than `count` ports are free.
pub fn free_addresses(count: usize) -> io::Result<Vec<String>> {
    static START: OnceLock<u32> = OnceLock::new();
    let random = getrandom::u32().map_err(io::Error::other)?;
    let start = *START.get_or_init(|| random);
    let width = u32::from(RANGE.end - RANGE.start);
    let first = u32::from(RANGE.start);
    // All sockets stay open until the search ends, so no port is returned twice.
    let mut held = Vec::with_capacity(count);
    for _ in 0..width {
        if held.len() == count {
            break;
        }
        let step = TRIED.fetch_add(1, Ordering::Relaxed) % width;
        let port = first + (start % width + step) % width;
        let Ok(port) = u16::try_from(port) else { continue };
        let address = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(udp), Ok(tcp)) = (UdpSocket::bind(address), TcpListener::bind(address)) {
            held.push((udp, tcp));
        }
    }
    if held.len() < count {
        return Err(io::Error::other("there are not enough free ports on loopback"));
    }
    held.iter().map(|(udp, _)| Ok(udp.local_addr()?.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn free_addresses_are_distinct_and_can_be_bound() {
        let addresses = free_addresses(5).unwrap();
        assert_eq!(addresses.iter().collect::<BTreeSet<_>>().len(), 5);
        for address in addresses {
            UdpSocket::bind(address).unwrap();
        }
    }
}
