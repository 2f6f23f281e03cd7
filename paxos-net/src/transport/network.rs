//! The layer below QUIC: sockets and randomness. It is either the operating system, or a simulation
//! that runs a whole cluster in virtual time.

use std::fmt;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::Random;
use paxos_core::internal::Seed;
use quinn::{AsyncUdpSocket, Runtime, TokioRuntime};
use socket2::{Domain, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::transport::{path_probe, system};

/// Interval at which [`Udp`] checks whether a port is closed.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The default size of the buffers of a socket. They hold the packets that arrive while the thread
/// of a node is busy.
pub(crate) const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// The sockets and the randomness of an endpoint or a client. Clones share them.
#[derive(Clone, Debug)]
pub struct Network {
    /// The source of sockets.
    pub sockets: Arc<dyn Sockets>,
    /// The source of randomness.
    pub entropy: Entropy,
}

impl Default for Network {
    fn default() -> Self {
        Network { sockets: Arc::new(Udp), entropy: Entropy::System }
    }
}

/// A source of sockets.
pub trait Sockets: fmt::Debug + Send + Sync {
    /// Opens a socket. With port 0, the source chooses the port.
    ///
    /// # Errors
    /// The errors of the source.
    fn open(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>>;

    /// Like [`Sockets::open`], with buffers of this size if the system allows it. The default
    /// implementation ignores the size.
    ///
    /// # Errors
    /// The errors of the source.
    fn open_with_buffers(
        &self,
        address: SocketAddr,
        bytes: usize,
    ) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let _ = bytes;
        self.open(address)
    }

    /// Returns when the host of this address reports that the port is closed: the process there has
    /// probably ended. Without such a report it never returns, for example if the host itself has
    /// failed. The default implementation receives no reports.
    fn closed_port(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(pending())
    }

    /// The size of the largest IP packet that this host can send to an address, if it is known.
    /// The default implementation knows none, and QUIC then sends at most 1,500 bytes.
    fn route_mtu(&self, _: SocketAddr) -> Option<u32> {
        None
    }

    /// Whether packets of the size that QUIC needs reach the node at this address. It never returns
    /// unless the node answers smaller probes. The default implementation sends none.
    fn carries_quic(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(pending())
    }
}

/// UDP sockets of the operating system.
#[derive(Clone, Copy, Debug)]
pub struct Udp;

impl Sockets for Udp {
    fn open(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        self.open_with_buffers(address, SOCKET_BUFFER_BYTES)
    }

    fn open_with_buffers(
        &self,
        address: SocketAddr,
        bytes: usize,
    ) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        if address.is_ipv6() {
            // The default depends on the host. A system that refuses this serves only IPv6.
            socket.set_only_v6(false).ok();
        }
        system::bind(&socket, address)?;
        // Linux reduces a size above its limit. Other systems refuse it, and keep their default.
        socket.set_recv_buffer_size(bytes).ok();
        socket.set_send_buffer_size(bytes).ok();
        TokioRuntime.wrap_udp_socket(socket.into())
    }

    fn closed_port(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            if probe_until_closed(address).await.is_err() {
                pending().await
            }
        })
    }

    fn route_mtu(&self, address: SocketAddr) -> Option<u32> {
        system::route_mtu(&connected_socket(address).ok()?)
    }

    fn carries_quic(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(async move {
            match path_probe::carries_quic(|| connected_socket(address)).await {
                Ok(carries) => carries,
                Err(_) => pending().await,
            }
        })
    }
}

fn connected_socket(target: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = std::net::UdpSocket::bind(any_port_for(target))?;
    socket.connect(target)?;
    Ok(socket)
}

fn any_port_for(target: SocketAddr) -> SocketAddr {
    match target {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// Sends datagrams of one byte, which QUIC ignores. If the port is closed, the host answers with
/// the ICMP message "port unreachable". Only a connected socket receives it, so this takes a socket
/// of its own.
async fn probe_until_closed(address: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind(any_port_for(address)).await?;
    socket.connect(address).await?;
    loop {
        let next = Instant::now() + PROBE_INTERVAL;
        let sent = socket.send(&[0]).await;
        timeout_at(next, socket.ready(Interest::ERROR)).await.ok();
        let error = sent.err().or(socket.take_error()?);
        if error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            return Ok(());
        }
        sleep_until(next).await;
    }
}

/// A source of randomness. TLS uses its own source. With a seed, the tokens by which QUIC checks
/// the address of a peer can be predicted, so a seed suits only tests.
#[derive(Clone, Debug)]
pub enum Entropy {
    /// The operating system.
    System,
    /// A sequence determined by a seed, for reproducible runs. Clones take numbers from the same
    /// sequence.
    Seeded(Arc<Mutex<Random>>),
}

impl Entropy {
    /// The sequence of the given seed.
    pub fn seeded(seed: u64) -> Self {
        Entropy::Seeded(Arc::new(Mutex::new(Random::new(seed))))
    }

    /// Returns the next random number.
    ///
    /// # Errors
    /// If the operating system provides no randomness.
    pub fn draw(&self) -> Result<u64, getrandom::Error> {
        match self {
            Entropy::System => getrandom::u64(),
            Entropy::Seeded(random) => Ok(random.lock().draw()),
        }
    }

    /// Returns 32 random bytes.
    ///
    /// # Errors
    /// If the operating system provides no randomness.
    pub fn draw_seed(&self) -> Result<Seed, getrandom::Error> {
        let mut seed = Seed::default();
        for word in seed.0.as_chunks_mut().0 {
            *word = self.draw()?.to_le_bytes();
        }
        Ok(seed)
    }

    /// The seed for the random choices of QUIC; `None`: QUIC uses the operating system.
    pub(crate) fn quic_seed(&self) -> Option<[u8; 32]> {
        let Entropy::Seeded(random) = self else { return None };
        let mut seed = [0; 32];
        for part in seed.as_chunks_mut().0 {
            *part = random.lock().draw().to_le_bytes();
        }
        Some(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_port_is_reported() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let closed = Udp.closed_port(socket.local_addr().unwrap());
        let mut probes = tokio::spawn(closed);
        socket.recv(&mut [0]).await.unwrap();
        socket.recv(&mut [0]).await.unwrap();
        assert!(!probes.is_finished());
        drop(socket);
        (&mut probes).await.unwrap();
    }

    #[test]
    fn clones_of_one_seed_share_its_sequence() {
        let one = Entropy::seeded(7);
        let other = Entropy::seeded(7);
        let shared = one.clone();
        let drawn = [one.draw().unwrap(), shared.draw().unwrap()];
        assert_eq!(drawn, [other.draw().unwrap(), other.draw().unwrap()]);
        assert_ne!(drawn[0], drawn[1]);
        assert_eq!(Entropy::System.quic_seed(), None);
    }
}
