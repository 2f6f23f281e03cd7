//! Which outboxes have a handler on one node.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::LOG_TARGET;

/// The handlers of a node. Clones share them.
#[derive(Clone, Default)]
pub(in crate::node) struct OutboxHandlers(Arc<Mutex<Names>>);

#[derive(Default)]
struct Names {
    handled: BTreeSet<&'static str>,
    /// The log has named these as outboxes without a handler.
    reported: BTreeSet<&'static str>,
}

/// The outbox has a handler until this is dropped.
pub(in crate::node) struct HandlerClaim {
    handlers: OutboxHandlers,
    outbox: &'static str,
}

impl OutboxHandlers {
    /// # Panics
    /// If the outbox has a handler. The success of either would remove an effect for both.
    #[track_caller]
    pub(in crate::node) fn claim(&self, outbox: &'static str) -> HandlerClaim {
        let is_first = self.0.lock().handled.insert(outbox);
        assert!(
            is_first,
            "the outbox `{outbox}` has a handler already: call `deliver` once for it, and give \
             each receiver an outbox of its own"
        );
        HandlerClaim { handlers: self.clone(), outbox }
    }

    /// Warns once of each of these outboxes that has no handler.
    pub(in crate::node) fn warn_of_missing(&self, outboxes: &[&'static str]) {
        let Names { handled, reported } = &mut *self.0.lock();
        for outbox in outboxes {
            if !handled.contains(outbox) && reported.insert(outbox) {
                tracing::warn!(
                    target: LOG_TARGET,
                    outbox, "this outbox has no handler, so its effects wait: call `deliver` for it"
                );
            }
        }
    }
}

impl Drop for HandlerClaim {
    fn drop(&mut self) {
        self.handlers.0.lock().handled.remove(self.outbox);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outbox_without_a_handler_is_reported() {
        let handlers = OutboxHandlers::default();
        drop(handlers.claim("mails"));
        let _replacement = handlers.claim("mails");
        handlers.warn_of_missing(&["mails", "hooks"]);
        assert_eq!(handlers.0.lock().reported, ["hooks"].into());
    }
}
