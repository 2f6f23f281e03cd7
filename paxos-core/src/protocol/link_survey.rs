//! The messages with which a leader finds out which nodes hear each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Time};

/// A round of a survey. The leader sends it to its peers, and each of them sends it on to all of
/// theirs. So its arrival proves that a link has worked since the round began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SurveyRound {
    /// The ballot of the leader.
    pub ballot: Ballot,
    /// When the round began, by the clock of the leader.
    pub began: Time,
}

/// What a node has received in the rounds of one ballot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SurveyAnswer {
    /// The ballot.
    pub ballot: Ballot,
    /// For each peer: when the newest round that arrived from it began.
    pub heard: BTreeMap<NodeId, Time>,
    /// Whether the log of the node completes no write.
    pub is_log_stalled: bool,
}
