//! Free ports for clusters on loopback.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The ports to search. They are below the ephemeral range, so the operating system does not assign
/// the port of a restarting node to another socket.
const RANGE: Range<u16> = 10_000..32_000;
const WIDTH: u16 = RANGE.end - RANGE.start;

/// The number of ports that a process claims at once.
const BLOCK: u16 = 50;

/// Finds `count` addresses on loopback that are free for UDP and TCP. While this process runs, the
/// search of no other process returns them, so a node that restarts finds its port free. This
/// process tries all other ports before it repeats one.
///
/// # Errors
/// If fewer than `count` ports are free.
pub fn free_addresses(count: usize) -> io::Result<Vec<String>> {
    static SEARCH: Mutex<Option<Search>> = Mutex::new(None);
    let random = getrandom::u32().map_err(io::Error::other)? as u16;
    let mut search = SEARCH.lock().unwrap_or_else(PoisonError::into_inner);
    let found =
        search.get_or_insert_with(|| Search::from(RANGE.start + random % WIDTH)).take(count);
    if found.len() < count {
        return Err(io::Error::other("there are not enough free ports on loopback"));
    }
    Ok(found.into_iter().map(|port| address(port).to_string()).collect())
}

/// A search that continues where it has stopped.
struct Search {
    next: u16,
    /// A socket on the first port of a block claims the block.
    claims: BTreeMap<u16, UdpSocket>,
}

impl Search {
    fn from(next: u16) -> Self {
        Search { next, claims: BTreeMap::new() }
    }

    /// At most `count` distinct free ports.
    fn take(&mut self, count: usize) -> Vec<u16> {
        let candidates = (0..WIDTH).filter_map(|_| {
            let port = self.next;
            self.next = if port + 1 == RANGE.end { RANGE.start } else { port + 1 };
            (self.claim(port - port % BLOCK) && is_free(port)).then_some(port)
        });
        candidates.take(count).collect()
    }

    fn claim(&mut self, block: u16) -> bool {
        match self.claims.entry(block) {
            Entry::Occupied(_) => true,
            Entry::Vacant(entry) => {
                UdpSocket::bind(address(block)).map(|socket| entry.insert(socket)).is_ok()
            }
        }
    }
}

fn is_free(port: u16) -> bool {
    UdpSocket::bind(address(port)).is_ok() && TcpListener::bind(address(port)).is_ok()
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_net::internal::retry_while_in_use;
    use std::collections::BTreeSet;

    #[test]
    fn free_addresses_are_distinct_and_can_be_bound() {
        let addresses = free_addresses(5).unwrap();
        assert_eq!(addresses.iter().collect::<BTreeSet<_>>().len(), 5);
        for address in addresses {
            retry_while_in_use(|| UdpSocket::bind(&address)).unwrap();
        }
    }

    #[test]
    fn another_search_avoids_the_ports_of_a_node_that_is_down() {
        let mut first = Search::from(RANGE.end - 3);
        let ports = first.take(6);
        let others = Search::from(RANGE.end - 3).take(6);
        assert_eq!((ports.len(), others.len()), (6, 6));
        assert!(others.iter().all(|port| !ports.contains(port)), "{ports:?} {others:?}");
    }
}
