//! The names of the roles.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RoleKind {
    /// Promises ballots and accepts values.
    Acceptor,
    /// Campaigns and proposes values.
    Proposer,
    /// Counts votes and stores chosen values.
    Learner,
    /// Decides when to campaign and when to resign.
    Election,
    /// Sends snapshots to peers and fetches them.
    SnapshotSync,
}

impl RoleKind {
    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            RoleKind::Acceptor => "acceptor",
            RoleKind::Proposer => "proposer",
            RoleKind::Learner => "learner",
            RoleKind::Election => "election",
            RoleKind::SnapshotSync => "snapshot-sync",
        }
    }
}

impl fmt::Display for RoleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
