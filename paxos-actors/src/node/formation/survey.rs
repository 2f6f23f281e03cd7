//! Decides from the answers of the listed hosts whether a cluster may be founded. The command
//! checks that before it sends its order, and the founder again before it publishes.
//!
//! A member that dials an empty host prevents a founding for 5 s. This protects the data of a
//! survivor that the list omits, but only if it runs and is connected.
//!
//! No single clock decides. The first slot comes from the founder's clock, so the command compares
//! the clock of each host with its own, and allows 60 s. A host can reboot before the order
//! arrives, so the founder also compares its clock with those of its peers. The leader announces no
//! date while it is the only voter.

use std::ops::RangeInclusive;
use std::time::Duration;

use paxos_core::internal::format_duration;
use paxos_net::PeerList;
use paxos_net::internal::{FormationTerms, PeerAnswer, WaitingPeer};

/// The most by which the clock of a host may differ from that of the command. The first slot and
/// the first date of the cluster come from those clocks, and neither ever goes back.
pub(super) const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(60);

/// What the hosts of a new cluster must fit.
pub(super) struct FoundingTerms<'a> {
    /// The list, the service and the election policy of the founder.
    pub(super) agreed: &'a FormationTerms,
    /// Whether the cluster begins with a backup.
    pub(super) has_backup: bool,
}

impl FoundingTerms<'_> {
    /// The host that has answered for an entry, or why no cluster may be founded with it.
    pub(super) fn check<'a>(
        &self,
        entry: &str,
        answer: &'a PeerAnswer,
    ) -> Result<&'a WaitingPeer, String> {
        let peer = match answer {
            PeerAnswer::Waiting(peer) => peer,
            PeerAnswer::Member(member) => {
                return Err(format!(
                    "cluster {} exists, and its node {} runs at {entry}",
                    member.cluster, member.node.0
                ));
            }
        };
        match self.obstacle(entry, peer) {
            // The text comes from another process.
            Some(why) => Err(format!("{entry} {}", why.replace(char::is_control, " "))),
            None => Ok(peer),
        }
    }

    fn obstacle(&self, entry: &str, peer: &WaitingPeer) -> Option<String> {
        let FormationTerms { peers, service, policy, restores } = &peer.terms;
        let Some(founding) = &peer.founding else {
            return Some("runs an older release, which takes no order: upgrade it".to_owned());
        };
        if !PeerList::is_same(&peer.address, entry) {
            Some(format!("answers as {}: each entry must reach its own node", peer.address))
        } else if *peers != self.agreed.peers {
            Some(format!("has another list in PAXOS_PEERS: {peers}"))
        } else if *service != self.agreed.service {
            Some(format!("runs the service {service}, not {}", self.agreed.service))
        } else if *policy != self.agreed.policy {
            Some(format!("has the election policy {policy}, not {}", self.agreed.policy))
        } else if *restores && !self.has_backup {
            Some(
                "has PAXOS_RESTORE or PAXOS_RESTORE_UNTIL, so it expects a backup: run `restore \
                 BACKUP`, or remove those variables"
                    .to_owned(),
            )
        } else {
            founding.obstacle.clone()
        }
    }
}

/// Refuses a host if its clock is further than `allowed` from that of `asker`. `asked` has the
/// dates that the clock of `asker` showed between the question and the answer.
pub(super) fn check_clock(
    peer: &WaitingPeer,
    asker: &str,
    asked: RangeInclusive<Duration>,
    allowed: Duration,
) -> Result<(), String> {
    let date = Duration::from_secs(peer.founding.as_ref().map_or(0, |founding| founding.date_s));
    let ahead = date.saturating_sub(*asked.end());
    let behind = asked.start().saturating_sub(date);
    if ahead.max(behind) <= allowed {
        return Ok(());
    }
    Err(format!(
        "the clock of {} is {} s {} that of {asker}, and at most {} are allowed: set the wrong \
         one, for example with NTP",
        peer.address,
        ahead.max(behind).as_secs(),
        if ahead > behind { "ahead of" } else { "behind" },
        format_duration(allowed)
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use paxos_core::NodeId;
    use paxos_core::internal::ClusterId;
    use paxos_net::internal::{FoundMember, FoundingStance};

    use super::*;

    fn terms() -> FormationTerms {
        let peers = "h1:1,h2:1,h3:1".parse().unwrap();
        FormationTerms { peers, service: "sum".into(), policy: "fixed".into(), restores: false }
    }

    fn waiting(change: fn(&mut WaitingPeer)) -> PeerAnswer {
        let stance = FoundingStance { obstacle: None, date_s: 0 };
        let mut peer = WaitingPeer::new("h3:1".to_owned(), 7, terms(), stance, String::new());
        change(&mut peer);
        PeerAnswer::Waiting(peer)
    }

    fn obstacle(answer: &PeerAnswer, has_backup: bool) -> Option<String> {
        FoundingTerms { agreed: &terms(), has_backup }.check("h3:1", answer).err()
    }

    #[test]
    fn a_host_that_differs_or_is_not_empty_prevents_a_founding() {
        assert_eq!(obstacle(&waiting(|_| ()), false), None);
        let member = PeerAnswer::Member(FoundMember {
            cluster: ClusterId(0xfeed),
            node: NodeId(2),
            service: "sum".to_owned(),
            nodes: BTreeMap::new(),
            leader: None,
        });
        let objects = |peer: &mut WaitingPeer| {
            peer.founding = Some(FoundingStance { obstacle: Some("objects".into()), date_s: 0 });
        };
        for (answer, text) in [
            (member, "feed exists"),
            (waiting(|peer| peer.address = "h2:1".into()), "h3:1 answers as h2:1"),
            (waiting(|peer| peer.terms.peers = "h3:1".parse().unwrap()), "another list"),
            (waiting(|peer| peer.terms.service = "bank".into()), "service bank"),
            (waiting(|peer| peer.terms.policy = "phi".into()), "policy phi"),
            (waiting(|peer| peer.founding = None), "older release"),
            (waiting(objects), "h3:1 objects"),
        ] {
            for has_backup in [false, true] {
                assert!(obstacle(&answer, has_backup).unwrap().contains(text), "{text}");
            }
        }
    }

    #[test]
    fn a_host_with_the_variable_of_a_restore_takes_only_a_backup() {
        let answer = waiting(|peer| peer.terms.restores = true);
        assert!(obstacle(&answer, false).unwrap().contains("run `restore BACKUP`"));
        assert_eq!(obstacle(&answer, true), None);
    }
}
