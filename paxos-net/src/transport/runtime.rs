//! The runtime of QUIC on a node: tokio, with timers that cause no needless wake-ups.

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::time::{Sleep, sleep_until};

/// A timer that is postponed by more than this is replaced.
const POSTPONED_MAX: Duration = Duration::from_millis(100);

/// Like [`TokioRuntime`], with a [`QuicTimer`] for each connection.
#[derive(Debug)]
pub(crate) struct QuicRuntime;

/// A postponed `Sleep` still wakes its thread at the old deadline. On an idle link, that is the
/// probe timeout of each acknowledged heartbeat.
#[derive(Debug)]
struct QuicTimer(Pin<Box<Sleep>>);

impl Runtime for QuicRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(QuicTimer(Box::pin(sleep_until(deadline.into()))))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioRuntime.spawn(future);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

impl AsyncTimer for QuicTimer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        if deadline > self.0.deadline().into_std() + POSTPONED_MAX {
            self.0.set(sleep_until(deadline.into()));
        } else {
            Sleep::reset(self.0.as_mut(), deadline.into());
        }
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.0.as_mut(), context)
    }
}
