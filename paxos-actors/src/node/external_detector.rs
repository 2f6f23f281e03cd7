//! Lets a failure detector outside of the framework report to a node.

use std::sync::Arc;

use parking_lot::Mutex;
use paxos_core::{LocalMessage, NodeId};
use thiserror::Error;

use crate::runtime::router::SharedRouter;

/// Reports suspicions to the election role of one node. Holding it does not prevent the node from
/// stopping.
///
/// A report affects only the node that receives it. This node campaigns only if a quorum has no
/// leader either, and a live leader keeps its lease. So the detector has to report to all nodes,
/// including the suspected one: a leader that is told that it is suspected transfers leadership,
/// and does not campaign until it is trusted again.
#[derive(Clone)]
pub struct ExternalDetector {
    /// The router of the current run of the node.
    pub(super) router: Arc<Mutex<SharedRouter>>,
    pub(super) enabled: bool,
}

/// The node uses its own failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("this node uses its own failure detector: set policy = \"external\" in its cluster file")]
pub struct NotExternal;

impl std::fmt::Debug for ExternalDetector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the external detector of {}", self.router.lock().me)
    }
}

impl ExternalDetector {
    /// Suspects a node until it is reported as trusted. The first 200 characters of the reason are
    /// kept.
    ///
    /// # Errors
    /// [`NotExternal`].
    pub fn suspect(&self, node: NodeId, why: &str) -> Result<(), NotExternal> {
        self.send(LocalMessage::Suspected { node, why: why.to_owned() })
    }

    /// Reports that a node is trusted again.
    ///
    /// # Errors
    /// [`NotExternal`].
    pub fn trust(&self, node: NodeId) -> Result<(), NotExternal> {
        self.send(LocalMessage::Trusted { node })
    }

    fn send(&self, message: LocalMessage) -> Result<(), NotExternal> {
        if !self.enabled {
            return Err(NotExternal);
        }
        let router = self.router.lock().clone();
        router.send_local(message);
        Ok(())
    }
}
