//! A node reports its own leadership as its proposer has it, in whichever order the messages of the
//! proposer reach the election role. Gateway and upgrader act on these reports.

use paxos_core::internal::ElectionPhase;
use paxos_core::{Ballot, LeaderChange, LocalMessage, NodeId};

/// Checks the reports of one process.
#[derive(Debug, Default)]
pub struct LeaderReports {
    /// The messages of the proposer that have not reached the election role.
    in_transit: u64,
    /// According to the proposer: the ballot under which it leads, and the last one that was ready.
    elected: Option<Ballot>,
    ready: Option<Ballot>,
    /// According to the election role: the leader, and the last ballot that was ready.
    reported_leader: Option<Ballot>,
    reported_ready: Option<Ballot>,
}

impl LeaderReports {
    /// A role sends a local message.
    pub fn sent(&mut self, message: &LocalMessage) {
        match *message {
            LocalMessage::Elected { ballot } => self.elected = Some(ballot),
            LocalMessage::Ready { ballot } => self.ready = Some(ballot),
            LocalMessage::Resigned { .. } => self.elected = None,
            _ => return,
        }
        self.in_transit += 1;
    }

    /// A local message reaches a role.
    pub fn delivered(&mut self, message: &LocalMessage) {
        use LocalMessage::{Elected, Ready, Resigned};
        self.in_transit -=
            u64::from(matches!(message, Elected { .. } | Ready { .. } | Resigned { .. }));
    }

    /// The election role reports its leader.
    pub fn reported(&mut self, change: &LeaderChange) {
        self.reported_leader = change.leader;
        if let Some(ElectionPhase::Ready(_)) = change.took {
            self.reported_ready = change.leader;
        }
    }

    /// Compares both roles, unless a message is in transit between them.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check(&self, node: NodeId) -> Result<(), String> {
        let claimed = self.reported_leader.filter(|ballot| ballot.node == node);
        match self.elected {
            _ if self.in_transit > 0 => Ok(()),
            elected if elected != claimed => Err(format!(
                "leadership: {node} leads under {}, but reports {}",
                elected.unwrap_or_default(),
                claimed.unwrap_or_default()
            )),
            Some(ballot) if self.ready == claimed && self.reported_ready != claimed => {
                Err(format!("leadership: {ballot} is ready, but {node} has not reported it"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::internal::Resignation;

    #[test]
    fn a_report_must_follow_the_proposer_once_its_messages_have_arrived() {
        let node = NodeId(1);
        let ballot = Ballot { round: 1, node, incarnation: 1 };
        let ready = Some(ElectionPhase::Ready(Default::default()));
        let mut checker = LeaderReports::default();
        for (message, leader, took) in [
            (LocalMessage::Elected { ballot }, Some(ballot), None),
            (LocalMessage::Ready { ballot }, Some(ballot), ready),
            (LocalMessage::Resigned { ballot, reason: Resignation::Requested }, None, None),
        ] {
            checker.sent(&message);
            assert_eq!(checker.check(node), Ok(()), "{message} is in transit");
            checker.delivered(&message);
            assert!(checker.check(node).is_err(), "{message} is not reported");
            checker.reported(&LeaderChange { leader, why: String::new(), took });
            assert_eq!(checker.check(node), Ok(()));
        }
    }
}
