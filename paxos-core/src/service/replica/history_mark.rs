//! Lets a reader of the log, such as a backup, check that a history continues its own.

use serde::{Deserialize, Serialize};

use super::LogCursor;
use crate::ancestry::ForkCheck;
use crate::legacy::converted_backups::original_value;
use crate::protocol::lineage::{Descent, Lineage};
use crate::protocol::value::Value;

/// Identifies a whole log in a few bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryMark(Lineage);

impl HistoryMark {
    /// The log before a cursor; `None` if its snapshot is from before the switch to version 3.
    pub fn at(cursor: &LogCursor) -> Option<Self> {
        let mut lineage = cursor.lineage.clone().filter(Lineage::has_begun)?;
        lineage.forget_older_epochs();
        Some(HistoryMark(lineage))
    }

    /// Adds the values of the next slots.
    pub fn extend(&mut self, values: &[Value]) {
        for value in values {
            self.0.push(&original_value(value));
        }
        self.0.forget_older_epochs();
    }

    /// How the applied slots of a node relate to this log; `None` if they are fewer.
    pub fn descent_of_node(&self, node: &ForkCheck) -> Option<Descent> {
        node.applied()?.descent_from(self.0.tip())
    }

    /// Whether the log before a later cursor is known to have another value in one of these slots.
    pub fn conflicts_with(&self, later: &LogCursor) -> bool {
        let descent = later.lineage.as_ref().and_then(|later| later.descent_from(self.0.tip()));
        descent == Some(Descent::Forks)
    }
}
