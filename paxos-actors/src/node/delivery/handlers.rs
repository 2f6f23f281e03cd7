//! Which outboxes have a handler on one node.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::LOG_TARGET;

/// A program may call `deliver` only once its cluster has a leader, as `dev` does.
const CLAIM_TIME: Duration = Duration::from_secs(5);

/// The handlers of a node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct OutboxHandlers(Arc<Mutex<BTreeSet<&'static str>>>);

/// The outbox has a handler until this is dropped.
pub(crate) struct HandlerClaim {
    handlers: OutboxHandlers,
    outbox: &'static str,
}

impl OutboxHandlers {
    /// # Panics
    /// If the outbox has a handler. The success of either would remove an effect for both.
    #[track_caller]
    pub(crate) fn claim(&self, outbox: &'static str) -> HandlerClaim {
        let is_first = self.0.lock().insert(outbox);
        assert!(
            is_first,
            "the outbox `{outbox}` has a handler already: call `deliver` once for it, and give \
             each receiver an outbox of its own"
        );
        HandlerClaim { handlers: self.clone(), outbox }
    }

    /// Warns of each of these outboxes that gets no handler soon. It never returns.
    pub(crate) async fn warn_of_missing(&self, outboxes: &[&'static str]) {
        if !outboxes.is_empty() {
            sleep(CLAIM_TIME).await;
        }
        for outbox in self.missing(outboxes) {
            tracing::warn!(
                target: LOG_TARGET,
                outbox,
                "this outbox has no handler, so its effects will wait: call `deliver` for it"
            );
        }
        pending().await
    }

    fn missing(&self, outboxes: &[&'static str]) -> Vec<&'static str> {
        let handled = self.0.lock();
        outboxes.iter().copied().filter(|outbox| !handled.contains(outbox)).collect()
    }
}

impl Drop for HandlerClaim {
    fn drop(&mut self) {
        self.handlers.0.lock().remove(self.outbox);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outbox_without_a_handler_is_missing() {
        let handlers = OutboxHandlers::default();
        drop(handlers.claim("mails"));
        let _replacement = handlers.claim("mails");
        assert_eq!(handlers.missing(&["mails", "hooks"]), ["hooks"]);
    }
}
