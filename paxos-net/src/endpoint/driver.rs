//! Ends the task in which quinn reads the socket of an endpoint.
//!
//! quinn ends it only after the last connection. In quinn-proto 0.11, a connection that its first
//! packet closes remains until its idle timeout, and so would keep the port and 3 MB of buffers.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::task::AbortHandle;

/// The tokio runtime for one endpoint. The first task that quinn starts is its driver.
#[derive(Debug, Default)]
pub(super) struct EndpointRuntime {
    driver: OnceLock<AbortHandle>,
}

impl EndpointRuntime {
    /// All remaining connections end with the driver.
    pub(super) fn end_driver(&self) {
        self.driver.get().inspect(|driver| driver.abort());
    }
}

impl Runtime for EndpointRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let task = tokio::spawn(task);
        self.driver.get_or_init(|| task.abort_handle());
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
