//! How many acceptors a node reaches, as the reason for a missing answer.

use paxos_core::Status;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The weight of the acceptors that a node reaches. As an error, it is why the cluster did not
/// answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[error("{}", self.text())]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Reach))]
pub struct Unavailable {
    /// The weight of the reachable acceptors.
    pub reached: u64,
    /// The total weight.
    pub total: u64,
    /// The weight that a quorum needs.
    pub needed: u64,
}

impl Unavailable {
    /// The acceptors that a node with this status reaches.
    pub fn of(status: &Status) -> Self {
        Unavailable {
            reached: status.reached_weight,
            total: status.total_weight,
            needed: status.needed_weight,
        }
    }

    fn text(&self) -> String {
        let Unavailable { reached, total, needed } = self;
        match (total, reached < needed) {
            (0, _) => "the node knows no members yet: try again".to_owned(),
            (_, true) => format!("no quorum: reached {reached} of {total}, need {needed}"),
            (_, false) => format!(
                "no answer in time from a leader: reached {reached} of {total}; if `status` shows \
                 no fault, try again"
            ),
        }
    }
}
