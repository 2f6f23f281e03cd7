//! Turns a `host:port` into the addresses to dial.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{SocketAddr, ToSocketAddrs};
use std::thread;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Maximum number of addresses that are tried for one host.
const ADDRESSES_MAX: usize = 4;

type Resolved = Result<Vec<SocketAddr>, String>;

/// The lookups in progress, at most one for each name, and the dials that wait for them.
static LOOKUPS: Mutex<BTreeMap<String, Vec<oneshot::Sender<Resolved>>>> =
    Mutex::new(BTreeMap::new());

/// Asks the resolver of the system. Its calls cannot be cancelled, and may take longer than a dial.
/// So a later dial joins the lookup, which has its own thread: a runtime would wait for a blocking
/// task before it stops.
pub(crate) async fn lookup(address: &str) -> Resolved {
    if let Ok(numeric) = address.parse() {
        return Ok(vec![numeric]);
    }
    let (sender, resolved) = oneshot::channel();
    match LOOKUPS.lock().entry(address.to_owned()) {
        Entry::Occupied(mut waiting) => {
            waiting.get_mut().retain(|dial| !dial.is_closed());
            waiting.get_mut().push(sender);
        }
        Entry::Vacant(vacant) => {
            let address = address.to_owned();
            let thread = thread::Builder::new().name("lookup".to_owned());
            thread.spawn(move || run_lookup(&address)).map_err(|error| error.to_string())?;
            vacant.insert(vec![sender]);
        }
    }
    resolved.await.map_err(|error| error.to_string())?
}

/// The addresses that a socket on `local` can reach. The families take turns, so that many
/// addresses of a broken family do not hide the other one (RFC 8305, section 4).
pub(crate) fn in_dial_order(found: Vec<SocketAddr>, local: SocketAddr) -> Vec<SocketAddr> {
    let local = canonical(local);
    let has_both_families = local.is_ipv6() && local.ip().is_unspecified();
    let mut turns: Vec<(usize, SocketAddr)> = Vec::new();
    for target in found.into_iter().map(canonical) {
        let is_new = turns.iter().all(|(_, earlier)| *earlier != target);
        if is_new && (has_both_families || target.is_ipv4() == local.is_ipv4()) {
            let family = turns.iter().filter(|(_, earlier)| earlier.is_ipv4() == target.is_ipv4());
            turns.push((family.count(), target));
        }
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, target)| target).take(ADDRESSES_MAX).collect()
}

/// A socket for both families shows IPv4 addresses as IPv6 ones. This converts them back.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

fn run_lookup(address: &str) {
    let found = address.to_socket_addrs().map(Vec::from_iter).map_err(|error| error.to_string());
    for dial in LOOKUPS.lock().remove(address).unwrap_or_default() {
        dial.send(found.clone()).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(found: &str, local: &str) -> String {
        let found = found.split(' ').map(|address| address.parse().unwrap()).collect();
        let ordered = in_dial_order(found, local.parse().unwrap());
        ordered.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn many_addresses_of_one_family_do_not_hide_the_other() {
        let found = "[a::1]:1 [a::1]:1 [a::2]:1 [a::3]:1 [a::4]:1 192.0.2.1:1";
        assert_eq!(order(found, "[::]:9"), "[a::1]:1 192.0.2.1:1 [a::2]:1 [a::3]:1");
    }

    #[test]
    fn a_socket_of_one_family_dials_only_that_family() {
        let found = "[fe80::1%2]:1 [::ffff:192.0.2.1]:1";
        assert_eq!(order(found, "0.0.0.0:9"), "192.0.2.1:1");
        assert_eq!(order(found, "[a::9]:9"), "[fe80::1%2]:1");
    }
}
