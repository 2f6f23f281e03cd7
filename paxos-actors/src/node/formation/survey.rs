//! Decides from the answers of its peers what a node without data does next.

use std::collections::BTreeMap;

use paxos_core::ClusterId;
use paxos_core::encoding::marks::printable;
use paxos_net::internal::{
    FormationTerms, FoundMember, PeerAnswer, PeerAnswers, WaitingPeer, describe_silence,
};

/// What the answers of one round show.
#[derive(Debug)]
pub(super) enum PeerSurvey {
    /// Members of exactly one cluster have answered.
    Cluster(FoundMember),
    /// All other peers are empty, and agree to a founding. These are their nonces.
    AllEmpty(Vec<u64>),
    /// Neither a founding nor a rejoin is safe, for this reason.
    Blocked(String),
}

impl PeerSurvey {
    /// `answers` are those of all other listed peers, and of the members that have dialled this
    /// node. `pinned` is the only cluster that the node may join.
    pub(super) fn of(
        answers: &PeerAnswers,
        terms: &FormationTerms,
        pinned: Option<ClusterId>,
    ) -> Self {
        let mut clusters = BTreeMap::<ClusterId, (&String, FoundMember)>::new();
        let mut nonces = Vec::new();
        let mut obstacles = Vec::new();
        for (address, answer) in answers {
            match answer {
                Ok(PeerAnswer::Member(member)) if pinned.is_some_and(|id| id != member.cluster) => {
                    obstacles.push(format!(
                        "{address} belongs to cluster {}, not to that of PAXOS_CLUSTER_ID: correct \
                         the variable, or the folder of that host",
                        member.cluster
                    ));
                }
                Ok(PeerAnswer::Member(member)) => {
                    let known =
                        FoundMember { nodes: member.addresses_in(answers), ..member.clone() };
                    clusters.entry(member.cluster).or_insert((address, known));
                }
                _ if !terms.peers.contains(address) => {
                    obstacles.push(format!(
                        "{address} dials this node as a member of a cluster: give both the same \
                         secret, or stop it to start over"
                    ));
                }
                Ok(PeerAnswer::Waiting(peer)) => match obstacle(address, peer, terms) {
                    Some(why) => obstacles.push(printable(why)),
                    None => nonces.push(peer.nonce),
                },
                Err(error) => obstacles.push(describe_silence(address, error)),
            }
        }
        if clusters.len() > 1 {
            let found = clusters.iter().map(|(id, (address, _))| format!("{id} at {address}"));
            return Self::Blocked(format!(
                "several clusters answer ({}): choose one with PAXOS_CLUSTER_ID, and stop the \
                 others",
                found.collect::<Vec<_>>().join(", ")
            ));
        }
        match clusters.pop_first() {
            Some((_, (_, member))) => Self::Cluster(member),
            None if obstacles.is_empty() => Self::AllEmpty(nonces),
            None => Self::Blocked(obstacles.join("; ")),
        }
    }
}

/// Why the answer of a waiting peer does not count towards a founding.
fn obstacle(address: &str, peer: &WaitingPeer, own: &FormationTerms) -> Option<String> {
    let FormationTerms { peers, service, policy, restores } = &peer.terms;
    let why = if peer.address != address {
        format!("answers as {}: each entry must reach its own node", peer.address)
    } else if *peers != own.peers {
        format!("has another list in PAXOS_PEERS: {peers}")
    } else if *service != own.service {
        format!("runs the service {service}, not {}", own.service)
    } else if *policy != own.policy {
        format!("has the election policy {policy}, not {}", own.policy)
    } else if *restores != own.restores {
        let has = if *restores { "has" } else { "lacks" };
        format!("{has} PAXOS_RESTORE: set it on all hosts or on none")
    } else {
        peer.objection.clone()?
    };
    Some(format!("{address} {why}"))
}

#[cfg(test)]
mod tests {
    use paxos_core::NodeId;
    use paxos_net::dial::DialError;

    use super::*;

    type Answer = Result<PeerAnswer, DialError>;

    fn terms() -> FormationTerms {
        let peers = "h1:1,h2:1,h3:1".parse().unwrap();
        FormationTerms { peers, service: "sum".into(), policy: "fixed".into(), restores: false }
    }

    fn waiting(address: &str, change: fn(&mut WaitingPeer)) -> Answer {
        let address = address.to_owned();
        let mut peer = WaitingPeer {
            address,
            nonce: 7,
            terms: terms(),
            objection: None,
            reason: String::new(),
        };
        change(&mut peer);
        Ok(PeerAnswer::Waiting(peer))
    }

    fn member(cluster: u128) -> Answer {
        let service = "sum".to_owned();
        let nodes = BTreeMap::new();
        Ok(PeerAnswer::Member(FoundMember {
            cluster: ClusterId(cluster),
            node: NodeId(2),
            service,
            nodes,
        }))
    }

    fn survey(second: Answer, third: Answer, pinned: Option<u128>) -> PeerSurvey {
        let answers = [("h2:1".to_owned(), second), ("h3:1".to_owned(), third)].into();
        PeerSurvey::of(&answers, &terms(), pinned.map(ClusterId))
    }

    #[test]
    fn one_peer_that_is_silent_or_differs_prevents_a_founding() {
        let with = |third| survey(waiting("h2:1", |_| ()), third, None);
        let agreeing = with(waiting("h3:1", |_| ()));
        assert!(matches!(agreeing, PeerSurvey::AllEmpty(nonces) if nonces == [7, 7]));
        for (third, text) in [
            (Err(DialError::Silent { address: "h3:1".into() }), "no answer from h3:1"),
            (Err(DialError::Certificate("unknown issuer".into())), "h3:1 has another secret"),
            (waiting("h2:1", |_| ()), "h3:1 answers as h2:1"),
            (waiting("h3:1", |peer| peer.terms.peers = "h3:1".parse().unwrap()), "another list"),
            (waiting("h3:1", |peer| peer.terms.service = "bank".into()), "service bank"),
            (waiting("h3:1", |peer| peer.terms.policy = "phi".into()), "policy phi"),
            (waiting("h3:1", |peer| peer.terms.restores = true), "has PAXOS_RESTORE"),
            (waiting("h3:1", |peer| peer.objection = Some("objects".into())), "h3:1 objects"),
        ] {
            let found = with(third);
            assert!(matches!(&found, PeerSurvey::Blocked(why) if why.contains(text)), "{found:?}");
        }
    }

    #[test]
    fn of_two_clusters_only_a_pinned_one_is_joined() {
        assert!(matches!(survey(member(1), member(2), None), PeerSurvey::Blocked(_)));
        let pinned = survey(member(1), member(2), Some(2));
        assert!(matches!(pinned, PeerSurvey::Cluster(found) if found.cluster == ClusterId(2)));
        assert!(matches!(survey(member(1), member(1), Some(2)), PeerSurvey::Blocked(_)));
    }
}
