//! The messages between nodes that no role receives.
//!
//! A new variant goes to the end and names its version in `since`. A released one never changes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::version::FrameworkVersion;
use crate::cluster::membership::Configurations;
use crate::protocol::comparison::StateReport;
use crate::protocol::digests::Digests;
use crate::protocol::drops::{DropEntry, DropMessage};
use crate::protocol::fork::Fork;
use crate::protocol::lineage::Tip;
use crate::protocol::link_survey::{SurveyAnswer, SurveyRound};

/// A message about the duties of a node beside Paxos.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UpkeepMessage {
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
    /// To a replica: the hashes of the live state of the sender. It is sent every second.
    State(StateReport),
}

impl UpkeepMessage {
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
            Self::State(_) => FrameworkVersion::V5,
        }
    }
}

/// Where the history of a node ends, and the forks that it knows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryReport {
    pub(crate) tip: Tip,
    pub(crate) date: Option<Duration>,
    pub(crate) forks: Vec<Fork>,
}
