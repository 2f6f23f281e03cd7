//! The dropped commands in the applied slots. They are a part of the replicated state.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::base::ids::Time;
use crate::protocol::drops::CommandPlace;
use crate::service::context::Context;

/// After its verdict, the same command of the same caller is refused for this long.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// The number of drops that keep their [`DropRecord`].
const RECENT_MAX: usize = 64;

/// All drops of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropHistory {
    places: Vec<CommandPlace>,
    recent: Vec<DropRecord>,
}

/// One dropped command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropRecord {
    /// Its place in the log.
    pub place: CommandPlace,
    /// The identity of its caller.
    pub identity: String,
    /// The date of its slot.
    pub date: Option<Duration>,
    hash: u64,
    /// `None` before the slot of the verdict, which can be hours later.
    refused_until: Option<Time>,
}

impl DropHistory {
    /// The places of all drops, in order.
    pub fn places(&self) -> &[CommandPlace] {
        &self.places
    }

    /// The newest drops, oldest first.
    pub fn recent(&self) -> &[DropRecord] {
        &self.recent
    }

    pub(crate) fn add(&mut self, context: &Context<'_>, command: &[u8]) {
        let place = CommandPlace { slot: context.slot, index: context.index };
        self.places.push(place);
        if self.recent.len() >= RECENT_MAX {
            self.recent.remove(0);
        }
        self.recent.push(DropRecord {
            place,
            identity: context.identity.to_owned(),
            date: context.date,
            hash: XxHash3_64::oneshot(command),
            refused_until: None,
        });
    }

    pub(crate) fn on_verdict(&mut self, place: CommandPlace, now: Time) {
        if let Some(record) = self.recent.iter_mut().find(|record| record.place == place) {
            record.refused_until.get_or_insert(now.after(REFUSED_FOR));
        }
    }

    /// Whether this command repeats one that was dropped a moment ago. Verdicts have the order of
    /// their slots, so the search ends at the first record that has expired.
    #[inline]
    pub(crate) fn refuses(&self, context: &Context<'_>, command: &[u8]) -> bool {
        let is_current =
            |record: &&DropRecord| record.refused_until.is_none_or(|until| context.time < until);
        self.recent.iter().rev().take_while(is_current).any(|record| {
            record.identity == context.identity && record.hash == XxHash3_64::oneshot(command)
        })
    }
}
