//! Leaves dropped commands out of their slots.

use super::snapshot::Snapshot;
use super::{Applied, Replica, place};
use crate::base::ids::Slot;
use crate::encoding::marks;
use crate::encoding::survey::ContentHash;
use crate::protocol::drops::CommandPlace;
use crate::protocol::value::Value;
use crate::service::batch::Undecodable;
use crate::service::drop_history::DropHistory;
use crate::service::state_machine::{Context, RestoreError, StateMachine};

/// Gets the index of each command and scheduled message before it runs, and `None` after it. A
/// command includes its rule for access, the encoding of its reply, and with a key the end of its
/// session.
pub type CommandWatch<'a, S> = &'a mut dyn FnMut(&mut S, Option<u32>);

impl<S> Replica<S> {
    /// The dropped commands in the applied slots.
    pub fn drop_history(&self) -> &DropHistory {
        &self.drops
    }

    /// The replica will not run these commands. Places in applied slots are ignored.
    pub fn plan_drops(&mut self, places: impl IntoIterator<Item = CommandPlace>) {
        let next = self.next;
        self.planned_drops.extend(places.into_iter().filter(|place| place.slot >= next));
    }
}

/// The dropped commands in the slots of a snapshot.
///
/// # Errors
/// If the bytes are not a valid snapshot.
pub fn drops_in_snapshot(bytes: &[u8]) -> Result<Vec<CommandPlace>, RestoreError> {
    Ok(Snapshot::decode(bytes)?.drops.places().to_vec())
}

impl<S: StateMachine> Replica<S> {
    /// The reply to a command that must not run.
    #[inline]
    pub(super) fn reply_if_dropped(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
    ) -> Option<Vec<u8>> {
        if !self.take_planned_drop(context, command) && !self.drops.refuses(context, command) {
            return None;
        }
        self.replies = self.replies.plus(ContentHash::of(0).then(place(context)));
        Some(marks::dropped())
    }

    /// Whether the cluster has dropped the call at this place. If so, the history records it.
    #[inline]
    pub(super) fn take_planned_drop(&mut self, context: &Context<'_>, command: &[u8]) -> bool {
        let own = CommandPlace { slot: context.slot, index: context.index };
        let is_dropped = !self.planned_drops.is_empty() && self.planned_drops.remove(&own);
        if is_dropped {
            self.drops.add(context, command);
        }
        is_dropped
    }

    /// [`Replica::apply`] with a watch.
    ///
    /// # Errors
    /// As for [`Replica::apply`].
    pub fn apply_watched(
        &mut self,
        slot: Slot,
        value: &Value,
        watch: CommandWatch<'_, S>,
    ) -> Result<Applied, Undecodable> {
        self.apply_with(slot, value, Some(watch))
    }
}
