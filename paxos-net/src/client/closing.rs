//! The end of a client, and the requests that close its sessions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use paxos_core::SessionId;
use paxos_core::internal::Operation;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout};

use super::{Client, Inner};
use crate::wire::protocol::Call;

/// Time limit for closing sessions, or four round trips if that is longer. Sessions that are not
/// closed end later, when their space is needed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// From this round trip on, [`Client::close`] does not wait until a few sessions are closed.
const CLOSE_ROUND_TRIP_MAX: Duration = Duration::from_millis(10);
/// The number of sessions that count as few. If a packet is lost, they stay open.
const UNCONFIRMED_SESSIONS_MAX: usize = 2;
/// Time for the transport to send those requests.
const SEND_TIME: Duration = Duration::from_millis(2);
/// Time for the transport to send its last packets.
const LAST_PACKETS_TIMEOUT: Duration = Duration::from_millis(10);

impl Client {
    /// Closes idle sessions and then the connections. A distant client with one or two sessions
    /// does not wait for the answers.
    pub async fn close(&self) {
        let sessions = self.take_idle_sessions();
        let is_few = sessions.len() <= UNCONFIRMED_SESSIONS_MAX;
        let is_distant = self.round_trip() >= CLOSE_ROUND_TRIP_MAX;
        let wait = if is_few && is_distant { SEND_TIME } else { self.close_timeout() };
        self.close_within(sessions, wait).await;
        self.close_now();
        // Lets the transport send its last packets, without waiting for an acknowledgement.
        timeout(LAST_PACKETS_TIMEOUT, self.inner.quic.wait_idle()).await.ok();
    }

    /// Closes the connections at once. The sessions stay open until they expire.
    #[doc(hidden)]
    pub fn close_now(&self) {
        self.inner.closed.store(true, Ordering::Relaxed);
        if let Some(local) = &self.inner.nodes.dialer().local {
            local.cancel_restart();
        }
        self.inner.nodes.close();
        self.inner.quic.close(0u32.into(), b"done");
    }

    /// Closes idle sessions, for at most 500 ms or four round trips. The client remains usable.
    #[doc(hidden)]
    pub async fn close_sessions(&self) {
        self.close_within(self.take_idle_sessions(), self.close_timeout()).await;
    }

    fn take_idle_sessions(&self) -> Vec<SessionId> {
        let Inner { nodes, sessions, .. } = &*self.inner;
        nodes.drop_early_opens();
        [sessions.drain(), nodes.take_unclaimed_sessions()].concat()
    }

    async fn close_within(&self, sessions: Vec<SessionId>, wait: Duration) {
        let closing = self.begin_closing(sessions, Instant::now() + self.close_timeout());
        // On a busy machine, a short wait could otherwise end before the requests are sent.
        yield_now().await;
        timeout(wait, closing.join_all()).await.ok();
    }

    /// Each task returns its session if a later attempt may be needed.
    pub(super) fn begin_closing(
        &self,
        sessions: Vec<SessionId>,
        deadline: Instant,
    ) -> JoinSet<Option<SessionId>> {
        let mut closing = JoinSet::new();
        for session in sessions {
            let client = self.clone();
            closing.spawn(async move {
                let is_settled = client.try_close(session, deadline).await;
                (!is_settled).then_some(session)
            });
        }
        closing
    }

    /// Returns `false` if a later attempt may be needed.
    pub(super) async fn try_close(&self, session: SessionId, deadline: Instant) -> bool {
        let closed = self.ask(&Call::Operate(Operation::Close { session }), deadline).await;
        !closed.is_err_and(|failed| failed.error.may_be_temporary())
    }

    fn close_timeout(&self) -> Duration {
        CLOSE_TIMEOUT.max(4 * self.round_trip())
    }
}
