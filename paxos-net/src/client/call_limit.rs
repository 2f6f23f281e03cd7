//! A limit on the calls in progress, for programs that prefer a refusal to a wait.

use std::sync::Arc;

use paxos_core::internal::Operation;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Client;
use super::error::ClientError;
use crate::wire::protocol::Call;

impl Client {
    /// Limits the commands and queries that this client and its later clones have in progress. A
    /// further one fails at once with [`ClientError::Busy`], and so does one that a node refuses as
    /// busy. Without a limit, they wait until their timeout. A limit of 0 counts as 1.
    ///
    /// Use it if calls arrive whether or not earlier ones have ended, as in a server. With
    /// [`sessions_max`](super::ClientConfig::sessions_max) as the limit, calls wait in the client
    /// only if they or their results are large.
    #[must_use]
    pub fn with_call_limit(self, calls: usize) -> Self {
        let permits = Semaphore::new(calls.clamp(1, Semaphore::MAX_PERMITS));
        Client { call_limit: Some(Arc::new(permits)), ..self }
    }

    /// Whether a call is not repeated after a node has refused it as busy.
    pub(super) fn ends_when_busy(&self, call: &Call) -> bool {
        self.call_limit.is_some()
            && matches!(call, Call::Operate(_) | Call::Query { .. })
            && !matches!(call, Call::Operate(Operation::Close { .. }))
    }

    /// Counts a call until the result is dropped.
    pub(super) fn begin_call(&self) -> Result<Option<SemaphorePermit<'_>>, ClientError> {
        let permit = self.call_limit.as_deref().map(Semaphore::try_acquire);
        permit.transpose().map_err(|_| ClientError::Busy)
    }
}
