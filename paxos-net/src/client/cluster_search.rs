//! Chooses the cluster that a list of peers leads to. Clients and waiting hosts use the same rule.
//!
//! A pin decides alone. Otherwise the only cluster that answers is chosen, or else the one with a
//! majority of the list. The order of the answers never decides between two clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use tokio::time::Instant;

use super::discovery::{
    ANSWER_TIMEOUT, Discovery, EntryAnswer, FURTHER_ANSWERS, FoundMember, PeerAnswer, PeerAnswers,
    Questions,
};
use crate::transport::dial::DialError;
use crate::wire::PeerList;

/// An answer that arrives between two rounds counts only if the next one begins within this time.
const LATE_ANSWER_LIFE: Duration = Duration::from_secs(1);

/// The result of one round of questions.
#[derive(Debug)]
pub struct ClusterSearch {
    /// The answer of each entry of the list. An entry that has not answered yet counts as silent.
    pub answers: PeerAnswers,
    /// A member of the chosen cluster, with the addresses of its nodes according to all answers.
    pub found: Result<Option<FoundMember>, SeveralClusters>,
    /// All clusters that have answered, if there are several. The caller warns of them if `found`
    /// has one that no pin has chosen.
    pub several: Option<SeveralClusters>,
}

/// The listed addresses lead to more than one cluster. The text names each with its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeveralClusters(BTreeMap<ClusterId, Vec<String>>);

/// The answers of one round so far.
struct Round<'a> {
    peers: &'a PeerList,
    pin: Option<ClusterId>,
    answers: PeerAnswers,
    /// The members that have answered, by their address.
    members: BTreeMap<String, FoundMember>,
}

impl Discovery {
    /// Asks all entries once, and chooses a cluster. With a pin, no other cluster counts.
    ///
    /// The round ends once the choice is certain, or 500 ms after the first member has answered.
    /// Without a member, it ends 500 ms after the first answer, and the next round takes over its
    /// open questions. So an answer can be older than this call: a founding needs
    /// [`Discovery::ask_all`].
    pub async fn find_cluster(
        &self,
        peers: &PeerList,
        pin: Option<ClusterId>,
        deadline: Option<Instant>,
    ) -> ClusterSearch {
        let limit = deadline.unwrap_or_else(|| Instant::now() + ANSWER_TIMEOUT);
        let mut questions = mem::take(&mut *self.open.lock());
        for entry in peers.addresses() {
            questions.ask(&self.asker, entry, limit);
        }
        let mut round = Round::new(peers, pin);
        let mut first_answer = None;
        let mut first_member = None;
        while !round.is_certain() {
            let patience = first_member.or(first_answer).map(|at: Instant| at + FURTHER_ANSWERS);
            let end = patience.map_or(limit, |patience| patience.min(limit));
            let Some(answer) = questions.next(end).await else { break };
            if answer.arrived.elapsed() > LATE_ANSWER_LIFE {
                questions.ask(&self.asker, &answer.entry, limit);
                continue;
            }
            if answer.answer.is_ok() {
                first_answer.get_or_insert_with(Instant::now);
            }
            round.add(answer);
            if round.candidates().next().is_some() {
                first_member.get_or_insert_with(Instant::now);
            }
        }
        if first_member.is_none() {
            *self.open.lock() = questions;
        }
        round.finish()
    }

    /// Like [`Discovery::find_cluster`], but waits for every entry until the deadline.
    pub async fn find_all_clusters(
        &self,
        peers: &PeerList,
        pin: Option<ClusterId>,
        deadline: Instant,
    ) -> ClusterSearch {
        let mut questions = Questions::default();
        for entry in peers.addresses() {
            questions.ask(&self.asker, entry, deadline);
        }
        let mut round = Round::new(peers, pin);
        while let Some(answer) = questions.next(deadline).await {
            round.add(answer);
        }
        round.finish()
    }
}

impl SeveralClusters {
    /// Each cluster, with the addresses at which its nodes have answered.
    pub fn addresses(&self) -> &BTreeMap<ClusterId, Vec<String>> {
        &self.0
    }
}

impl fmt::Display for SeveralClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.0.iter().map(|(cluster, at)| format!("{cluster} at {}", at.join(" and ")));
        write!(f, "several clusters answer: {}", each.collect::<Vec<_>>().join(", "))
    }
}

impl std::error::Error for SeveralClusters {}

impl<'a> Round<'a> {
    fn new(peers: &'a PeerList, pin: Option<ClusterId>) -> Self {
        Round { peers, pin, answers: PeerAnswers::new(), members: BTreeMap::new() }
    }

    fn add(&mut self, EntryAnswer { entry, answer, hosts, .. }: EntryAnswer) {
        if !self.peers.addresses().contains(&entry) {
            return;
        }
        if let Ok(PeerAnswer::Member(member)) = &answer
            && !hosts
                .values()
                .any(|host| (host.cluster, host.node) == (member.cluster, member.node))
        {
            self.members.insert(entry.clone(), member.clone());
        }
        self.members.extend(hosts);
        self.answers.insert(entry, answer);
    }

    /// The members that the pin allows.
    fn candidates(&self) -> impl Iterator<Item = &FoundMember> {
        self.members.values().filter(|member| self.pin.is_none_or(|pin| pin == member.cluster))
    }

    /// The cluster that no further answer can outweigh. A node counts once, even if two entries
    /// lead to it.
    fn certain_cluster(&self) -> Option<ClusterId> {
        let nodes: BTreeSet<(ClusterId, NodeId)> =
            self.candidates().map(|member| (member.cluster, member.node)).collect();
        let total = nodes.len().max(self.peers.addresses().len());
        let has_majority =
            |cluster| 2 * nodes.iter().filter(|(other, _)| *other == cluster).count() > total;
        let mut clusters = nodes.iter().map(|(cluster, _)| *cluster);
        clusters.find(|cluster| self.pin.is_some() || has_majority(*cluster))
    }

    /// Whether further answers can change neither the cluster nor the addresses of its nodes.
    fn is_certain(&self) -> bool {
        let Some(cluster) = self.certain_cluster() else { return false };
        let members = self.members.iter().filter(|(_, member)| member.cluster == cluster);
        let mut open = self.peers.addresses().iter().filter(|at| !self.answers.contains_key(*at));
        // If one node has moved, others may have too. Only their own answers show where they are.
        let is_recorded = |node: NodeId, address: &str| {
            members.clone().all(|(_, other)| {
                other.nodes.get(&node).is_some_and(|at| PeerList::is_same(at, address))
            })
        };
        members.clone().all(|(address, member)| is_recorded(member.node, address))
            && open.all(|address| {
                let mut nodes = members.clone().flat_map(|(_, member)| member.nodes.keys());
                nodes.any(|node| is_recorded(*node, address))
            })
    }

    fn finish(mut self) -> ClusterSearch {
        for entry in self.peers.addresses() {
            let silent = || Err(DialError::Silent { address: entry.clone() });
            self.answers.entry(entry.clone()).or_insert_with(silent);
        }
        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for (address, member) in &self.members {
            clusters.entry(member.cluster).or_default().push(address.clone());
        }
        let several = (clusters.len() > 1).then_some(SeveralClusters(clusters));
        let certain = self.certain_cluster();
        let found = match &several {
            Some(several) if certain.is_none() && self.pin.is_none() => Err(several.clone()),
            _ => {
                let mut candidates = self.candidates();
                let chosen =
                    candidates.find(|member| certain.is_none_or(|id| id == member.cluster));
                Ok(chosen.map(|member| self.with_all_addresses(member)))
            }
        };
        ClusterSearch { answers: self.answers, found, several }
    }

    fn with_all_addresses(&self, member: &FoundMember) -> FoundMember {
        let members = self.members.clone().into_iter();
        let answers = members.map(|(at, member)| (at, Ok(PeerAnswer::Member(member)))).collect();
        FoundMember { nodes: member.addresses_in(&answers), ..member.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record of each cluster has node N at `hN:1`.
    fn member(cluster: u128, node: u64, address: &str) -> FoundMember {
        let mut nodes: BTreeMap<_, _> =
            (1..=3).map(|id| (NodeId(id), format!("h{id}:1"))).collect();
        nodes.insert(NodeId(node), address.to_owned());
        let cluster = ClusterId(cluster);
        FoundMember { cluster, node: NodeId(node), service: String::new(), nodes, leader: None }
    }

    fn round<'a>(
        peers: &'a PeerList,
        pin: Option<u128>,
        answers: &[(&str, u128, u64)],
    ) -> Round<'a> {
        let mut round = Round::new(peers, pin.map(ClusterId));
        for &(entry, cluster, node) in answers {
            round.add(EntryAnswer {
                entry: entry.to_owned(),
                answer: Ok(PeerAnswer::Member(member(cluster, node, entry))),
                hosts: BTreeMap::new(),
                arrived: Instant::now(),
            });
        }
        round
    }

    fn three() -> PeerList {
        "h1:1,h2:1,h3:1".parse().unwrap()
    }

    #[test]
    fn one_member_ends_a_round_only_with_a_pin() {
        let peers = three();
        assert!(!round(&peers, None, &[("h1:1", 7, 1)]).is_certain());
        assert!(round(&peers, None, &[("h1:1", 7, 1), ("h2:1", 7, 2)]).is_certain());
        assert!(round(&peers, Some(7), &[("h1:1", 7, 1)]).is_certain());
        assert!(!round(&peers, Some(8), &[("h1:1", 7, 1), ("h2:1", 7, 2)]).is_certain());
        let search = round(&peers, None, &[("h1:1", 7, 1)]).finish();
        assert_eq!(search.found.unwrap().unwrap().cluster, ClusterId(7));
        assert_eq!((search.several, search.answers.len()), (None, 3));
    }

    #[test]
    fn a_majority_or_a_pin_decides_between_clusters() {
        let peers = three();
        let answers = [("h1:1", 7, 1), ("h2:1", 8, 2), ("h3:1", 8, 3)];
        for (pin, chosen) in [(None, Some(8)), (Some(7), Some(7)), (Some(9), None)] {
            let search = round(&peers, pin, &answers).finish();
            assert_eq!(search.found.unwrap().map(|member| member.cluster), chosen.map(ClusterId));
            assert_eq!(search.several.unwrap().addresses().len(), 2);
        }
        let error = round(&peers, None, &answers[..2]).finish().found.unwrap_err();
        let expected = format!("{} at h1:1, {} at h2:1", ClusterId(7), ClusterId(8));
        assert_eq!(error.to_string(), format!("several clusters answer: {expected}"));
    }

    #[test]
    fn two_entries_of_one_node_are_no_majority() {
        let answers = [("h1:1", 7, 1), ("h2:1", 7, 1), ("h3:1", 8, 3)];
        assert!(round(&three(), None, &answers).finish().found.is_err());
    }

    #[test]
    fn one_name_for_two_clusters_chooses_neither() {
        let peers = "all:1".parse().unwrap();
        let mut round = Round::new(&peers, None);
        let hosts = [(7, "192.0.2.1:1"), (8, "192.0.2.2:1")];
        round.add(EntryAnswer {
            entry: "all:1".to_owned(),
            answer: Ok(PeerAnswer::Member(member(7, 1, "all:1"))),
            hosts: hosts.map(|(cluster, at)| (at.to_owned(), member(cluster, 1, at))).into(),
            arrived: Instant::now(),
        });
        assert!(round.finish().found.unwrap_err().to_string().ends_with("at 192.0.2.2:1"));
    }

    #[test]
    fn a_moved_member_makes_the_round_wait_for_the_rest() {
        let peers = three();
        let cycle = [("h1:1", 7, 2), ("h2:1", 7, 3), ("h3:1", 7, 1)];
        assert!(!round(&peers, None, &cycle[..2]).is_certain());
        let found = round(&peers, None, &cycle).finish().found.unwrap().unwrap();
        assert!(found.nodes.values().eq(["h3:1", "h1:1", "h2:1"]));
        let with_new_address = "h1:1,h2:1,h9:1".parse().unwrap();
        assert!(!round(&with_new_address, None, &[("h1:1", 7, 1), ("h2:1", 7, 2)]).is_certain());
    }
}
