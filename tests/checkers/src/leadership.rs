//! Leaders without confirmation resign, and campaigns do not repeat endlessly. Both are computed
//! from the messages between nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use paxos_core::internal::{ElectionMessage, Heartbeat, Quorums};
use paxos_core::{AcceptorMessage, Ballot, Envelope, Message, NodeId, ProposerMessage, Time};

/// The maximum number of heartbeats with which a leader claims to lead without confirmation by a
/// phase 2 quorum. Heartbeats are counted by the clock of the leader, so a paused leader sends
/// none.
const UNCONFIRMED_MAX: u64 = 40;

/// The maximum number of campaigns that a node starts within [`PERIOD`].
const CAMPAIGNS_MAX: usize = 20;
const PERIOD: Duration = Duration::from_secs(1);

/// Checks the nodes that claim to lead, and the campaigns.
#[derive(Debug)]
pub struct Leadership {
    /// The quorums of every membership so far, since a leader may use any of them.
    quorums: Vec<Quorums>,
    claims: BTreeMap<NodeId, Claim>,
    campaigns: BTreeMap<NodeId, Campaigns>,
    unconfirmed_max: u64,
}

#[derive(Debug, Default)]
struct Claim {
    ballot: Ballot,
    /// The newest heartbeat when a quorum last confirmed the leader, and the newest one now.
    confirmed: u64,
    last: u64,
    confirmed_by: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct Campaigns {
    last: Ballot,
    started: VecDeque<Time>,
}

impl Leadership {
    /// A checker for a cluster that starts with these quorums.
    pub fn new(quorums: Quorums) -> Self {
        Leadership {
            quorums: vec![quorums],
            claims: BTreeMap::new(),
            campaigns: BTreeMap::new(),
            unconfirmed_max: UNCONFIRMED_MAX,
        }
    }

    /// Measurements have raised the quorum timeout of a node by this number of heartbeats.
    pub fn allow_further_heartbeats(&mut self, heartbeats: u64) {
        self.unconfirmed_max = self.unconfirmed_max.max(UNCONFIRMED_MAX + heartbeats);
    }

    /// The membership has changed. Each claim is counted from the next heartbeat on.
    pub fn add_quorums(&mut self, quorums: Quorums) {
        self.quorums.push(quorums);
        // Excluded: unconfirmed heartbeats before a membership change. A leader without peers sends
        // none, so the checker has not seen their number.
        self.claims.clear();
    }

    /// A message is sent, whether it arrives or not.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn sent(&mut self, now: Time, envelope: &Envelope) -> Result<(), String> {
        match &envelope.message {
            Message::Election(ElectionMessage::Heartbeat(heartbeat)) => match heartbeat.leading {
                Some(ballot) => self.claims(envelope.from, ballot, heartbeat),
                None => Ok(()),
            },
            Message::Acceptor(AcceptorMessage::Prepare { ballot, .. }) => {
                self.campaigns(now, envelope.from, *ballot)
            }
            _ => Ok(()),
        }
    }

    /// A message arrives.
    pub fn delivered(&mut self, envelope: &Envelope) {
        let Message::Proposer(ProposerMessage::Confirmed { ballot, .. }) = &envelope.message else {
            return;
        };
        let claim = self.claims.get_mut(&envelope.to).filter(|claim| claim.ballot == *ballot);
        let Some(claim) = claim else { return };
        claim.confirmed_by.insert(envelope.from);
        // Excluded: whether the quorum is that of the current membership. The checker does not know
        // which membership the leader uses, so it accepts all.
        if self.quorums.iter().any(|quorums| quorums.is_phase2(&claim.confirmed_by)) {
            claim.confirmed_by.clear();
            claim.confirmed = claim.last;
        }
    }

    fn claims(
        &mut self,
        node: NodeId,
        ballot: Ballot,
        heartbeat: &Heartbeat,
    ) -> Result<(), String> {
        let sequence = heartbeat.sequence;
        let claim = self.claims.entry(node).or_default();
        if claim.ballot != ballot {
            let confirmed = sequence;
            let last = sequence;
            *claim = Claim { ballot, confirmed, last, confirmed_by: BTreeSet::new() };
        }
        let new = sequence.saturating_sub(claim.last);
        claim.last += new;
        // Excluded: unconfirmed heartbeats during a transfer. They are ten times as frequent, and a
        // transfer has a timeout.
        claim.confirmed += if heartbeat.transferring { new } else { 0 };
        let unconfirmed = claim.last - claim.confirmed;
        if unconfirmed > self.unconfirmed_max {
            return Err(format!(
                "leadership: {node} has claimed {ballot} for {unconfirmed} heartbeats unconfirmed"
            ));
        }
        Ok(())
    }

    fn campaigns(&mut self, now: Time, node: NodeId, ballot: Ballot) -> Result<(), String> {
        let campaigns = self.campaigns.entry(node).or_default();
        if ballot == campaigns.last {
            return Ok(());
        }
        campaigns.last = ballot;
        campaigns.started.push_back(now);
        campaigns.started.retain(|started| now.since(*started) < PERIOD);
        let count = campaigns.started.len();
        if count > CAMPAIGNS_MAX {
            return Err(format!(
                "leadership: {node} has started {count} campaigns within a second"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::Slot;
    use paxos_core::internal::Heartbeat;

    const N: NodeId = NodeId(1);

    fn ballot(round: u64) -> Ballot {
        Ballot { round, node: N, incarnation: 1 }
    }

    fn checker() -> Leadership {
        Leadership::new(Quorums::majority((1..=3).map(NodeId)).expect("three nodes"))
    }

    fn heartbeat(sequence: u64) -> Envelope {
        let leading = Some(ballot(1));
        let heartbeat = Heartbeat {
            incarnation: 1,
            sequence,
            sent: Time(0),
            leading,
            leader: leading,
            next: Slot::FIRST,
            snapshot_end: Slot(0),
            can_lead: true,
            ..Heartbeat::default()
        };
        let message = Message::Election(ElectionMessage::Heartbeat(heartbeat));
        Envelope { from: N, to: NodeId(2), message }
    }

    fn confirmed(from: u64) -> Envelope {
        let message = ProposerMessage::Confirmed { ballot: ballot(1), round: 1, granted: false };
        Envelope { from: NodeId(from), to: N, message: Message::Proposer(message) }
    }

    #[test]
    fn a_leader_without_a_quorum_is_detected() {
        let mut checker = checker();
        for sequence in 0..200 {
            assert_eq!(checker.sent(Time(0), &heartbeat(sequence)), Ok(()));
            checker.delivered(&confirmed(1));
            checker.delivered(&confirmed(2));
        }
        let mut alone = (200..300).map(|sequence| {
            checker.delivered(&confirmed(1));
            checker.sent(Time(0), &heartbeat(sequence))
        });
        assert!(alone.any(|checked| checked.is_err()), "one of three is no quorum");
    }

    #[test]
    fn too_many_campaigns_are_detected() {
        let prepare = |round| {
            let prepare =
                AcceptorMessage::Prepare { ballot: ballot(round), first: Slot(1), given_up: None };
            Envelope { from: N, to: NodeId(2), message: Message::Acceptor(prepare) }
        };
        let mut checker = checker();
        for round in 1..100 {
            assert!(checker.sent(Time(round * 100_000), &prepare(round)).is_ok());
        }
        let mut storm = (100..200).map(|round| checker.sent(Time(10_000_000), &prepare(round)));
        assert!(storm.any(|checked| checked.is_err()));
    }
}
