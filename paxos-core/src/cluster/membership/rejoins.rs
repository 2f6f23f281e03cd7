//! Rejoins: membership changes that replace a member by its next [`Life`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ChangeError, Configurations, Reconfigure};
use crate::base::ids::{NodeId, Slot};
use crate::base::life::Life;

/// [`Reconfigure`] is frozen, so its field `by` marks a rejoin. No certificate has such a name.
const PREFIX: &str = "rejoin/";

/// The last rejoin of each member that has had one.
pub(super) type Rejoins = BTreeMap<NodeId, LastRejoin>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct LastRejoin {
    /// The first slot in which `new` counts instead of `former`.
    from: Slot,
    former: Life,
    new: Life,
}

impl Reconfigure {
    /// The value of [`Self::by`] that makes a change the rejoin of `node`. Its membership must be
    /// the present one. Propose it only after the log has switched to
    /// [`FrameworkVersion::V3`](crate::FrameworkVersion::V3): earlier releases would ignore it.
    pub fn by_rejoin_of(node: NodeId) -> String {
        format!("{PREFIX}{}", node.0)
    }

    /// The reverse of [`Self::by_rejoin_of`].
    pub fn rejoining_node(by: &str) -> Option<NodeId> {
        by.strip_prefix(PREFIX)?.parse().ok().map(NodeId)
    }
}

impl Configurations {
    /// The life of a node that is the member in `slot`. One of these memberships must govern it.
    #[doc(hidden)]
    pub fn life_at(&self, node: NodeId, slot: Slot) -> Life {
        let life = |last: &LastRejoin| if slot < last.from { last.former } else { last.new };
        self.0.rejoins.get(&node).map_or(Life::FIRST, life)
    }

    /// The life of a node in the newest membership.
    #[doc(hidden)]
    pub fn newest_life(&self, node: NodeId) -> Life {
        self.life_at(node, self.newest().0)
    }

    /// The nodes with a life that begins in a slot after `after`, each with that slot.
    pub(crate) fn lives_after(&self, after: Slot) -> impl Iterator<Item = (NodeId, Slot)> {
        let all = self.0.rejoins.iter().map(|(node, last)| (*node, last.from));
        all.filter(move |(_, from)| *from > after)
    }

    /// The rejoins after a change that takes effect in slot `from`.
    pub(super) fn rejoins_with(
        &self,
        change: &Reconfigure,
        from: Slot,
    ) -> Result<Rejoins, ChangeError> {
        let present = &self.newest().1;
        let mut rejoins = self.0.rejoins.clone();
        rejoins.retain(|node, _| present.members.contains_key(node));
        if let Some(node) = Reconfigure::rejoining_node(&change.by) {
            let is_valid = change.membership == *present && present.members.contains_key(&node);
            if !is_valid {
                return Err(ChangeError::Rejoin);
            }
            let former = self.newest_life(node);
            let new = former.next().ok_or(ChangeError::Rejoin)?;
            rejoins.insert(node, LastRejoin { from, former, new });
        }
        Ok(rejoins)
    }
}
