//! A UDP proxy between a client and a node, which can drop datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The read timeout of each socket. One thread reads both sockets in turn.
const READ_TIMEOUT: Duration = Duration::from_micros(500);

/// Forwards datagrams between one client and one node.
pub struct Proxy {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    /// Datagrams from the node are dropped.
    drop_replies: AtomicBool,
    /// Datagrams from the client are dropped.
    drop_requests: AtomicBool,
    /// The proxy was dropped, and its thread must end.
    closed: AtomicBool,
}

impl Proxy {
    /// Starts a proxy for the node at `node`. It forwards the first `replies` datagrams from the
    /// node and drops all later ones.
    ///
    /// # Panics
    /// If a socket cannot be created.
    pub fn start(node: &str, replies: usize) -> Proxy {
        let bind = || UdpSocket::bind("127.0.0.1:0").expect("there is a free port");
        let front = bind();
        let back = bind();
        back.connect(node).expect("the address of the node is valid");
        let address = front.local_addr().expect("a bound socket has an address");
        let state = Arc::<State>::default();
        let shared = state.clone();
        thread::spawn(move || forward(&front, &back, replies, &shared));
        Proxy { address, state }
    }

    /// Drops all further datagrams from the node. The node still receives those of the client.
    pub fn drop_replies(&self) {
        self.state.drop_replies.store(true, Ordering::Relaxed);
    }

    /// Drops all further datagrams in both directions.
    pub fn drop_all(&self) {
        self.drop_replies();
        self.state.drop_requests.store(true, Ordering::Relaxed);
    }

    /// The address to which the client must send.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state.closed.store(true, Ordering::Relaxed);
    }
}

/// Forwards datagrams in both directions until the proxy is dropped.
fn forward(front: &UdpSocket, back: &UdpSocket, mut replies: usize, state: &State) {
    for socket in [front, back] {
        socket.set_read_timeout(Some(READ_TIMEOUT)).expect("the timeout is not zero");
    }
    let mut client = None;
    let mut bytes = [0; 1 << 16];
    let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
    while !is_set(&state.closed) {
        if let Ok((count, from)) = front.recv_from(&mut bytes) {
            client = Some(from);
            if !is_set(&state.drop_requests) {
                // Ignore errors: any network can lose a datagram.
                back.send(&bytes[..count]).ok();
            }
        }
        if let Ok(count) = back.recv(&mut bytes)
            && let Some(client) = client
            && replies > 0
            && !is_set(&state.drop_replies)
        {
            replies -= 1;
            front.send_to(&bytes[..count], client).ok();
        }
    }
}
