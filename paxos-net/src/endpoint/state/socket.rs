//! The socket of an endpoint, which can move to another address while the endpoint works.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use crate::endpoint::Endpoint;
use crate::endpoint::state::Shared;

/// The socket of an endpoint. This handle does not keep the endpoint open.
pub struct EndpointSocket(Weak<Shared>);

impl EndpointSocket {
    /// The socket of this endpoint.
    pub fn of(endpoint: &Endpoint) -> Self {
        EndpointSocket(Arc::downgrade(&endpoint.shared))
    }

    /// The address on which the endpoint listens, unless it was closed.
    pub fn address(&self) -> Option<SocketAddr> {
        self.open_endpoint()?.quic.local_addr().ok()
    }

    /// Listens on another address instead. The other ends of incoming connections have to dial
    /// again. Must be called within the runtime of the endpoint.
    ///
    /// # Errors
    /// If the address cannot be used. The old one then stays in use.
    pub fn move_to(&self, address: SocketAddr) -> io::Result<()> {
        let Some(shared) = self.open_endpoint() else { return Ok(()) };
        let sockets = &shared.network.sockets;
        let socket = sockets.open_with_buffers(address, shared.socket_buffer_bytes)?;
        *shared.socket.lock() = Arc::downgrade(&socket);
        // QUIC keeps the previous socket too, which would block a return to the old address.
        shared.quic.rebind_abstract(socket.clone())?;
        shared.quic.rebind_abstract(socket)
    }

    fn open_endpoint(&self) -> Option<Arc<Shared>> {
        self.0.upgrade().filter(|shared| !shared.is_closing())
    }
}
