//! The runs from which the data directory of a node descends.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::base::life::Life;
use crate::protocol::record::{PeerRun, Synced};

/// The number of runs that a node remembers.
pub(super) const RUNS_MAX: usize = 128;

/// How the latest runs of a node began. The node stores this, and sends it with its hello.
///
/// A node on an old disk soon has a higher incarnation and a longer log than its peers remember.
/// But its ancestry never gets the run that they know, or what it had synced in that run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RunAncestry(VecDeque<RunStart>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RunStart {
    incarnation: u64,
    nonce: u64,
    synced: Synced,
}

/// What a data directory lacks of a run that a peer knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LostData {
    /// The whole run: another one had its incarnation.
    Run,
    /// Its last promises or votes: the next run began with this state.
    Votes(Synced),
}

impl RunAncestry {
    /// A run begins with a log that is synced this far.
    pub fn push(&mut self, incarnation: u64, nonce: u64, synced: Synced) {
        if self.0.len() >= RUNS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(RunStart { incarnation, nonce, synced });
    }

    /// Whether it has no run.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The life of these runs.
    pub fn life(&self) -> Life {
        self.0.back().map_or(Life::FIRST, |run| Life::of(run.incarnation))
    }

    /// What the node has lost of a run that a peer knows, if anything. A run that it has not
    /// stored is no evidence: an earlier release or a full disk stores none. Neither is a run of
    /// another life.
    pub fn lost_since(&self, known: &PeerRun) -> Option<LostData> {
        if self.life() != Life::of(known.incarnation) {
            return None;
        }
        let same = self.0.iter().find(|run| run.incarnation == known.incarnation);
        if same.is_some_and(|run| run.nonce != known.nonce) {
            return Some(LostData::Run);
        }
        let next = self.0.iter().find(|run| run.incarnation > known.incarnation)?;
        (!next.synced.covers(&known.synced)).then_some(LostData::Votes(next.synced))
    }
}
