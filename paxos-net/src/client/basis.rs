//! Collects the answers that a client receives during one HTTP request.

use std::sync::Arc;

use parking_lot::Mutex;
use paxos_core::internal::CommandBasis;

use super::Client;

/// The basis of the next command of a request. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedBasis(Arc<Mutex<CommandBasis>>);

impl SharedBasis {
    /// Begins an input. The result takes its value.
    pub fn begin(&self) -> impl FnOnce(&[u8]) {
        let number = self.0.lock().begin();
        move |value| self.0.lock().complete(number, value)
    }

    /// All inputs so far.
    pub fn current(&self) -> CommandBasis {
        *self.0.lock()
    }

    /// Removes all inputs.
    pub fn clear(&self) {
        *self.0.lock() = CommandBasis::default();
    }

    /// A client that adds the answer to each of its queries, as its clones do.
    pub fn observe(&self, client: Client) -> Client {
        Client { basis: Some(self.clone()), ..client }
    }
}
