//! The length of leader leases as replicated state.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The length that leaders ask for. Safety does not depend on their agreement about it: see
/// "Changes of the length" in `roles/lease.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeaseSetting {
    /// `None`: [`Membership::lease`](crate::Membership::lease).
    pub length: Option<Duration>,
    /// Whether an operator has chosen the length. If not, it follows the network.
    pub is_fixed: bool,
}

/// The content of [`ClusterEntry::Lease`](crate::protocol::entry::ClusterEntry::Lease).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaseChange {
    /// An operator chooses this length. Zero disables leases.
    Fix(Duration),
    /// An operator lets the length follow the network again, starting from the initial one.
    Follow,
    /// A leader has derived this length from its round trips. It does not replace a fixed one.
    Measured(Duration),
}

impl LeaseSetting {
    /// The shortest lease that an operator can choose, apart from zero. A shorter one would expire
    /// before it is renewed.
    pub const MIN: Duration = Duration::from_millis(20);

    /// The longest lease that a leader can ask for.
    pub const MAX: Duration = Duration::from_secs(10);

    /// The setting after a change.
    #[must_use]
    pub fn changed(self, change: LeaseChange) -> Self {
        match change {
            LeaseChange::Fix(length) => LeaseSetting { length: Some(length), is_fixed: true },
            LeaseChange::Follow if self.is_fixed => LeaseSetting::default(),
            LeaseChange::Measured(length) if !self.is_fixed => {
                LeaseSetting { length: Some(length), is_fixed: false }
            }
            LeaseChange::Follow | LeaseChange::Measured(_) => self,
        }
    }
}
