//! The replay rules: all that a replica does differently in the slots of an older version.
//!
//! Invariant: a slot replays for good by the rules of the version that its replica runs, which the
//! `Upgrade` entries before it determine. No conversion can replace these rules. A stopped node may
//! have a vote for slot 900 without knowing whether a switch in slot 899 was chosen, and a lagging
//! replica must reach the state that others have in their snapshots.
//!
//! A store or a service with old rules of its own names them in its `legacy.rs`.

use super::version::FrameworkVersion;

impl FrameworkVersion {
    /// Batches have a date and announced types, and the replica hashes and counts all values.
    pub(crate) fn has_dates_and_hashes(self) -> bool {
        self >= Self::V2
    }

    /// New idempotency keys go into the table with limits for each identity.
    pub(crate) fn has_key_table(self) -> bool {
        self >= Self::V2
    }

    /// The replica records the lineage of its log, which shows a fork.
    pub(crate) fn has_lineage(self) -> bool {
        self >= Self::V3
    }

    /// A change of membership can begin the next life of a member.
    #[doc(hidden)]
    pub fn has_lives(self) -> bool {
        self >= Self::V3
    }

    /// An unknown idempotency key is refused in a batch that others have overtaken.
    pub(crate) fn refuses_overtaken_keys(self) -> bool {
        self >= Self::V3
    }

    /// An error is stored in the place of a reply that no caller can receive.
    pub(crate) fn replaces_large_replies(self) -> bool {
        self >= Self::V3
    }

    /// A key is stored with what its route has read, so that a differing repeat is rejected.
    pub(crate) fn keeps_basis_of_keys(self) -> bool {
        self >= Self::V4
    }

    /// The cluster drops a command at which every replica fails.
    pub(crate) fn drops_commands(self) -> bool {
        self >= Self::V4
    }

    /// Announcements have a seed for random bytes, and give their leadership a fencing number.
    #[doc(hidden)]
    pub fn has_seeds(self) -> bool {
        self >= Self::V5
    }

    /// A service can schedule messages and fill outboxes.
    #[doc(hidden)]
    pub fn has_pending_entries(self) -> bool {
        self >= Self::V5
    }

    /// The log can order a comparison of the live states, and a replica that differs stops serving.
    #[doc(hidden)]
    pub fn stops_differing_replicas(self) -> bool {
        self >= Self::V5
    }
}
