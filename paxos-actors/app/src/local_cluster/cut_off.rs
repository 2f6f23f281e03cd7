//! Cuts a node off from the network, for demos.

use std::future::Future;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use paxos_net::internal::{Sockets, Udp};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::signal::unix::{SignalKind, signal};

/// UDP sockets that lose every packet while the node is cut off.
#[derive(Clone, Debug, Default)]
pub struct CutOff(Arc<AtomicBool>);

impl CutOff {
    /// Cuts the node off at SIGUSR1, and connects it again at SIGUSR2. Must be called within a
    /// tokio runtime.
    ///
    /// # Errors
    /// If the operating system refuses a handler.
    pub fn switch_on_signals(self) -> io::Result<impl Future<Output = ()>> {
        let mut cut = signal(SignalKind::user_defined1())?;
        let mut heal = signal(SignalKind::user_defined2())?;
        Ok(async move {
            loop {
                let is_cut_off = tokio::select! {
                    _ = cut.recv() => true,
                    _ = heal.recv() => false,
                };
                self.0.store(is_cut_off, Ordering::Relaxed);
            }
        })
    }

    fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Sockets for CutOff {
    fn open(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(Arc::new(LossySocket { socket: Udp.open(address)?, cut_off: self.clone() }))
    }

    fn closed_port(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Udp.closed_port(address)
    }

    fn route_mtu(&self, address: SocketAddr) -> Option<u32> {
        Udp.route_mtu(address)
    }
}

#[derive(Debug)]
struct LossySocket {
    socket: Arc<dyn AsyncUdpSocket>,
    cut_off: CutOff,
}

impl AsyncUdpSocket for LossySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.cut_off.get() { Ok(()) } else { self.socket.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let received = self.socket.poll_recv(context, buffers, meta);
            if !(self.cut_off.get() && matches!(received, Poll::Ready(Ok(_)))) {
                return received;
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
