//! The clocks that show the date, and what the checkers of the date observe.

use std::time::Duration;

use paxos_core::internal::ClusterEntry;
use paxos_core::{LocalMessage, NodeId, Proposal, Value};

use super::completed_slots::AppliedSlot;
use super::world::World;
use crate::checkers::dates::Reading;

/// The date at the start of a run.
pub(super) const FIRST_DATE: Duration = Duration::from_secs(1_800_000_000);

/// A wrong clock is ahead by this on a node with an odd id, and otherwise behind.
pub(super) const DATE_ERROR: Duration = Duration::from_secs(24 * 3600);

impl World<'_> {
    /// What the clock of a host shows.
    pub(super) fn date_of(&self, node: NodeId) -> Duration {
        if !self.plan.wrong_dates.contains(&node) {
            self.real_date()
        } else if node.0.is_multiple_of(2) {
            self.real_date() - DATE_ERROR
        } else {
            self.real_date() + DATE_ERROR
        }
    }

    /// A node learns the date of a peer, or reads its own.
    pub(super) fn record_date(&mut self, node: NodeId, of: NodeId, date: Duration) {
        let reading = if self.plan.wrong_dates.contains(&of) {
            Reading::Wrong
        } else {
            Reading::Right(self.real_date() - date)
        };
        let real = self.real_date();
        if let Some(running) = self.running.get_mut(&node) {
            running.dates.read(of, reading, real);
        }
    }

    /// The upkeep of a node sends a message to its roles.
    pub(super) fn check_announcement(
        &mut self,
        node: NodeId,
        message: &LocalMessage,
    ) -> Result<(), String> {
        // Excluded: the announced date with drift, jumps or stopped clocks. The check has no
        // tolerance.
        if self.clocks_are_accurate()
            && let LocalMessage::Propose { proposal: Proposal::Commands(bytes), .. } = message
            && let Some(entry) = ClusterEntry::decode(bytes)
            && let Some(announcement) = entry.announcement()
        {
            let real = self.real_date();
            self.record_date(node, node, real);
            self.running[&node].dates.announced(announcement.date, real)?;
        }
        Ok(())
    }

    /// A node has applied a slot. Only the leader that has stamped it can correct its date.
    pub(super) fn check_applied_date(
        &mut self,
        node: NodeId,
        value: &Value,
        applied: &AppliedSlot,
    ) -> Result<(), String> {
        // Excluded: the date of commands with wrong or unsteady clocks. The announcements are
        // checked with wrong ones.
        let is_checked = self.clocks_are_accurate() && self.plan.wrong_dates.is_empty();
        let now = self.real_time();
        if let Value::Commands(batch) = value
            && let Some(date) = applied.date.filter(|_| is_checked)
            && let Some(stamped) = self.timeline.stamped_at(applied.slot)
            && let Some(running) = self.running.get_mut(&node)
            && running.leads_under() == Some(batch.by)
            && running.gateway_leader == Some(batch.by)
        {
            let lag = (FIRST_DATE + Duration::from_micros(stamped.0)).saturating_sub(date);
            let has_commands = !applied.result.outcomes.is_empty();
            running.date_lag.applied(now, batch.by, stamped, lag, has_commands)?;
        }
        Ok(())
    }

    fn real_date(&self) -> Duration {
        FIRST_DATE + Duration::from_micros(self.real_time().0)
    }
}
