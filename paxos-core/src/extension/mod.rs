//! The messages and log entries that were added after [`FrameworkVersion::V1`].
//!
//! [`Message`](crate::Message) and [`Value`](crate::Value) are frozen. These enums grow instead. A
//! new variant goes to the end and names its version in `since`. A released variant never changes.

pub(crate) mod announcement;
pub(crate) mod digests;
pub(crate) mod drops;
pub(crate) mod key_limits;
pub(crate) mod link_survey;

pub use announcement::{Announcement, ServiceTypes};
pub use digests::{Digests, LogDigest, StateDigest};
pub use key_limits::{KeyLimits, KeyLimitsChange, KeyUsage};

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ancestry::HistoryReport;
use crate::base::version::{FrameworkVersion, VersionEnvelope};
use crate::cluster::lease_setting::LeaseChange;
use crate::cluster::membership::Configurations;
use crate::extension::drops::{DropEntry, DropMessage};
use crate::extension::link_survey::{SurveyAnswer, SurveyRound};
use crate::legacy::migrated::MigratedBatch;

/// A message between nodes. A link drops it if the peer does not support it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExtendedMessage {
    /// Asks for the versions of the receiver. If it is lost, the next round asks again.
    AskVersions {
        /// The incarnation of the sender, and the number of the round in it.
        round: (u64, u64),
    },
    /// The answer to `AskVersions`.
    Versions {
        /// The round of the question.
        round: (u64, u64),
        /// The highest version to which the sender agrees to switch.
        offered: FrameworkVersion,
        /// The version that the cluster requires of its members, as far as the sender knows.
        required: FrameworkVersion,
    },
    /// The time since 1970 by the clock of the sender. It is sent every second.
    Date(Duration),
    /// What the replica of the sender has computed. It is sent every second.
    Digests(Digests),
    /// How much the sender is preferred as leader. It is sent every second.
    Priority {
        /// Nodes with a higher number are preferred.
        priority: u8,
        /// Whether the sender has working links to a quorum.
        reaches_quorum: bool,
    },
    /// Where the history of the sender ends, and which nodes have stopped at a fork. It is sent
    /// every second.
    History(HistoryReport),
    /// The memberships that the learner of the sender knows, unless it knows only the first one.
    /// It is sent when they change, when a link comes up, and every 5 s.
    Members {
        /// The memberships, with the lives of their members.
        configurations: Configurations,
        /// Whether the newest one is settled.
        settled: bool,
    },
    /// A round of a survey of all links. The leader begins a new one while it needs answers.
    Survey {
        /// The round.
        round: SurveyRound,
        /// How long the sender takes for a write to its log.
        write_time: Duration,
    },
    /// To the leader: from which peers the rounds have arrived.
    Surveyed(SurveyAnswer),
    /// To a replica, about a slot in which a command may be dropped.
    Drops(DropMessage),
    /// To the leader: propose this entry. The sender repeats it until the entry is chosen.
    ProposeDrop(DropEntry),
}

impl ExtendedMessage {
    /// The first version that has this message.
    pub fn since(&self) -> FrameworkVersion {
        match self {
            Self::AskVersions { .. }
            | Self::Versions { .. }
            | Self::Date(_)
            | Self::Digests(_)
            | Self::Priority { .. } => FrameworkVersion::V2,
            Self::History(_) => FrameworkVersion::V3,
            Self::Members { .. }
            | Self::Survey { .. }
            | Self::Surveyed(_)
            | Self::Drops(_)
            | Self::ProposeDrop(_) => FrameworkVersion::V4,
        }
    }
}

/// An entry of the log. It takes the place of the commands in a [`Batch`](crate::Batch), so the
/// roles and the log on disk treat it like any other value. A replica that does not support it
/// stops before its slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExtendedEntry {
    /// From the next slot on, the cluster runs at least this version.
    Upgrade(FrameworkVersion),
    /// A batch from a log of release 24bdc03. Only a migration creates this entry.
    Migrated(MigratedBatch),
    /// The date and the types for the next commands. A leader proposes it only if the cluster
    /// requires [`FrameworkVersion::V2`], so it also switches the log to that version.
    Announce(Announcement),
    /// A change of the length of leases. It switches the log like `Announce`.
    Lease(LeaseChange),
    /// A change of the limits on idempotency keys. It switches the log like `Announce`.
    KeyLimits(KeyLimitsChange),
    /// About commands that fail on every replica. Replicas read it ahead of its slot.
    Drops(DropEntry),
}

impl ExtendedEntry {
    /// The first version that can apply this entry.
    pub fn since(&self) -> FrameworkVersion {
        match self {
            Self::Upgrade(version) => *version,
            Self::Drops(_) => FrameworkVersion::V4,
            Self::Migrated(_) | Self::Announce(_) | Self::Lease(_) | Self::KeyLimits(_) => {
                FrameworkVersion::V2
            }
        }
    }

    /// The bytes for a batch.
    pub fn encode(&self) -> Bytes {
        let bytes = postcard::to_stdvec(&VersionEnvelope::new(self.since(), self));
        bytes.expect("plain data always encodes").into()
    }

    /// Decodes the bytes of a batch; `None` if they are no entry that this program supports.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let VersionEnvelope { version, body } = VersionEnvelope::split(bytes)?;
        let (entry, rest) = postcard::take_from_bytes::<Self>(body).ok()?;
        let is_supported = version <= FrameworkVersion::LATEST && version == entry.since();
        (is_supported && rest.is_empty()).then_some(entry)
    }
}
