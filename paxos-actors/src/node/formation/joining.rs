//! Finds the id of a node without data in a running cluster. An unknown address gets a new one.

use std::collections::BTreeMap;

use paxos_core::internal::is_forming;
use paxos_core::{ClusterId, MemberRole, Membership, NodeId};
use paxos_net::wire::PeerList;
use paxos_net::{Client, ClientError};

use super::folder::{NodeFolder, PromotionIntent};
use crate::node::rejoin::Setback;

/// The id of the member with this address, and the newest membership. `client` is an admin's.
///
/// A lost answer is harmless: the next attempt finds the address among the members.
pub(super) async fn find_or_add(
    client: &Client,
    cluster: ClusterId,
    address: &str,
    folder: &NodeFolder,
) -> Result<(NodeId, Membership), Setback> {
    let next = client.read_index().await.map_err(without_quorum)?;
    let known = client.members_at(next).await.map_err(without_quorum)?;
    if let Some(node) = member_at(&known.membership, address) {
        return Ok((node, known.membership));
    }
    if is_forming(&known.genesis) && is_forming(&known.membership) {
        return Err(Setback::Wait(format!(
            "cluster {cluster} is still forming, without {address}"
        )));
    }
    let added = known.membership.added(MemberRole::Learner, address.to_owned());
    let added = added.map_err(|error| Setback::Wait(error.to_string()))?;
    folder.store_intent(PromotionIntent { cluster, requested: None })?;
    let changed = client.reconfigure(known.from, added.clone()).await;
    changed.map_err(|error| Setback::Wait(format!("it cannot add itself yet: {error}")))?;
    Ok((known.membership.next_id, added))
}

/// Whether the member at this address is the founder of a cluster that has never opened, as far as
/// the members that answer know.
pub(super) async fn is_lost_founder(client: &Client, address: &str) -> bool {
    client.members().await.is_ok_and(|known| {
        let membership = &known.membership;
        is_forming(membership)
            && member_at(membership, address).is_some_and(|node| membership.quorums.contains(node))
    })
}

pub(super) fn addresses_of(membership: &Membership) -> BTreeMap<NodeId, String> {
    membership.members.iter().map(|(node, member)| (*node, member.address.clone())).collect()
}

/// The members of a cluster that `init` has created have addresses in any spelling.
fn member_at(membership: &Membership, address: &str) -> Option<NodeId> {
    let mut members = membership.members.iter();
    let found =
        members.find(|(_, member)| PeerList::normalise(&member.address).as_deref() == Ok(address));
    found.map(|(node, _)| *node)
}

fn without_quorum(error: ClientError) -> Setback {
    Setback::Wait(format!(
        "it needs a quorum of the members, with their data ({error}). If too few are left, give \
         all hosts empty folders, and PAXOS_RESTORE with a backup or a remaining data directory"
    ))
}
