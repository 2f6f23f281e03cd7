//! A node without data takes the place of the member that its cluster dials at its port.
//!
//! A dial proves nothing, because its handshake ends before the caller's certificate. It only
//! selects the node. The certificate of a listed peer must prove the cluster, and the leader still
//! guards the rejoin. If no listed peer has the cluster, the host asks the callers instead: its
//! list need not have the members that were added later.
//!
//! A host writes `cluster.toml` only after a quorum has answered. Otherwise one survivor without a
//! quorum would mark each emptied host again, and these would refuse the restore. The host creates
//! its data directory before that file, so a file without the directory shows a missing volume.

use std::collections::BTreeSet;

use paxos_core::internal::is_forming;
use paxos_core::{Membership, NodeId};
use paxos_net::internal::{FoundMember, MemberDial, PeerAnswer, PeerAnswers};
use paxos_net::{Client, ClientConfig, PeerList};

use super::host::PeerHost;
use crate::config::start_error::StartError;
use crate::node::rejoin::Setback;

/// The node as which a host at `address` may rejoin, or the reason why it waits. `former` is the
/// node whose data the host has, or has had in this process.
///
/// Invariant: a host rejoins only as a node that the members dial at its port. No member dials a
/// stranger, or a clone whose entry leads to another machine.
pub(super) fn dialled_node(
    found: &FoundMember,
    answers: &PeerAnswers,
    dials: &[MemberDial],
    address: &str,
    former: Option<NodeId>,
) -> Result<NodeId, String> {
    let cluster = found.cluster;
    let runs = |node: NodeId| {
        answers.values().flatten().any(|answer| {
            matches!(answer, PeerAnswer::Member(at) if at.cluster == cluster && at.node == node)
        })
    };
    // After a move, the members still try the old address of a node that runs elsewhere.
    let dialled = dials.iter().filter(|dial| dial.cluster == cluster && !runs(dial.node));
    let dialled: BTreeSet<_> = dialled.map(|dial| dial.node).collect();
    let mut members = found.nodes.iter();
    let listed = members.find(|(_, at)| PeerList::is_same(at, address)).map(|(node, _)| *node);
    let chosen = match dialled.first() {
        Some(only) if dialled.len() == 1 && former.is_none() => Some(*only),
        _ => former.or(listed).filter(|node| dialled.contains(node)),
    };
    chosen.ok_or_else(|| match (dialled.first(), former.or(listed)) {
        (Some(other), _) => format!(
            "cluster {cluster} dials this host as node {}, but it may be another one: correct the \
             addresses with `members move`",
            other.0
        ),
        (None, Some(node)) if runs(node) => format!(
            "node {} of cluster {cluster} runs on another host. If this one is to be a further \
             member, give it its own address, and run `members add` with that",
            node.0
        ),
        (None, Some(node)) => format!(
            "no member of cluster {cluster} has dialled this host as node {} yet. If this lasts, \
             check that {address} leads here, or run `members move`",
            node.0
        ),
        (None, None) => format!(
            "cluster {cluster} has no member at {address}: run `members add {address}` to add this \
             host, or `members move` if it replaces the host of a member"
        ),
    })
}

/// The newest membership, if a quorum confirms it and it lets this host rejoin as `node`.
pub(super) async fn confirm_membership(
    host: &PeerHost,
    client: &Client,
    node: NodeId,
    have_all_answered: bool,
) -> Result<Membership, Setback> {
    let confirmed = async { client.members_at(client.read_index().await?).await };
    let membership = match confirmed.await {
        Ok(known) => known.membership,
        // A silent peer may know that the cluster has opened.
        Err(_) if have_all_answered && is_lost_founder(client, node).await => {
            return Err(Setback::Wait(
                "this node has founded a cluster that has not opened, as far as the remaining \
                 disks show. Mount any missing volume. If none is missing, stop all hosts, empty \
                 their folders, start them, and repeat `init` or `restore`"
                    .to_owned(),
            ));
        }
        Err(error) => {
            return Err(Setback::Wait(format!(
                "it needs a quorum of the members, with their data ({error}). If too few are \
                 left, start all hosts with empty folders, and run `restore` with a backup or a \
                 remaining data directory"
            )));
        }
    };
    if !membership.members.contains_key(&node) {
        let address = &host.address;
        let why =
            format!("node {} was removed: run `members add {address}` to add this host", node.0);
        return Err(Setback::Wait(why));
    }
    // A new host begins as a learner, and has lost nothing.
    if membership.quorums.contains(node) && !host.rejoins()? {
        return Err(Setback::Wait(format!(
            "node {} has no data in {}, and `rejoin` is off: mount its volume. If the data is \
             lost, start it once with `serve --rejoin`",
            node.0,
            host.folder.data.display()
        )));
    }
    Ok(membership)
}

/// An admin's client of the cluster that has answered.
pub(super) fn client_of(host: &PeerHost, found: &FoundMember) -> Result<Client, StartError> {
    let config = ClientConfig::new(found.cluster, found.nodes.clone(), host.admin()?);
    let client = Client::new_on(config, &host.network).map_err(StartError::lacks("client"))?;
    Ok(client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS))
}

/// Whether this node is the founder of a cluster that has never opened, as far as the members that
/// answer know.
async fn is_lost_founder(client: &Client, node: NodeId) -> bool {
    let known = client.members().await;
    known
        .is_ok_and(|known| is_forming(&known.membership) && known.membership.quorums.contains(node))
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::ClusterId;

    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    /// The choice of the host at `address`, while node 1 runs at h1.
    fn choice(address: &str, dialled: &[(u128, u64)], former: Option<u64>) -> Result<u64, String> {
        let nodes = (1..=3).map(|node| (NodeId(node), format!("h{node}:1"))).collect();
        let found = FoundMember {
            cluster: CLUSTER,
            node: NodeId(1),
            service: "sum".into(),
            nodes,
            leader: None,
        };
        let answers = [("h1:1".to_owned(), Ok(PeerAnswer::Member(found.clone())))].into();
        let from = "192.0.2.1:1".parse().unwrap();
        let dial =
            |&(cluster, node)| MemberDial { cluster: ClusterId(cluster), node: NodeId(node), from };
        let dials: Vec<_> = dialled.iter().map(dial).collect();
        dialled_node(&found, &answers, &dials, address, former.map(NodeId)).map(|node| node.0)
    }

    #[test]
    fn the_dial_selects_the_node_whatever_the_host_calls_itself() {
        assert_eq!(choice("h3:1", &[(7, 3)], None), Ok(3));
        assert_eq!(choice("192.0.2.3:1", &[(7, 3)], None), Ok(3));
        assert_eq!(choice("h2:1", &[(7, 3)], None), Ok(3));
    }

    #[test]
    fn a_stranger_and_a_clone_wait_and_say_why() {
        assert!(choice("h4:1", &[], None).unwrap_err().contains("`members add h4:1`"));
        assert!(choice("h3:1", &[], None).unwrap_err().contains("has dialled this host as node 3"));
        assert!(choice("h3:1", &[(8, 3)], None).is_err());
        assert!(choice("h1:1", &[], None).unwrap_err().contains("runs on another host"));
        assert!(choice("h4:1", &[(7, 1)], None).is_err());
    }

    #[test]
    fn of_several_nodes_a_host_takes_that_of_its_data_or_its_entry() {
        assert_eq!(choice("h3.:1", &[(7, 2), (7, 3)], None), Ok(3));
        assert_eq!(choice("h3:1", &[(7, 2), (7, 3)], Some(2)), Ok(2));
        assert!(choice("h4:1", &[(7, 2), (7, 3)], None).unwrap_err().contains("`members move`"));
        assert!(choice("h3:1", &[(7, 3)], Some(2)).is_err());
    }
}
