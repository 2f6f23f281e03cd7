//! Every promise and every vote is synced on the disk of its sender before it is sent.

use paxos_core::internal::Recovered;
use paxos_core::{LearnerMessage, Message, ProposerMessage};

/// Checks a message against the synced log of its sender.
///
/// # Errors
/// A description of the violation.
pub fn check(message: &Message, synced: &Recovered) -> Result<(), String> {
    match message {
        Message::Proposer(ProposerMessage::Promise(promise)) => {
            if synced.promised < promise.ballot {
                return Err(format!(
                    "durability: a promise of {} was sent before it was synced",
                    promise.ballot
                ));
            }
            if synced.trimmed < promise.trimmed {
                return Err(format!(
                    "durability: a promise reports slots below {} as trimmed before they are",
                    promise.trimmed
                ));
            }
            for accepted in &promise.accepted {
                let held = synced.accepted.get(&accepted.slot);
                let trimmed = accepted.slot < synced.trimmed;
                if !trimmed && held.is_none_or(|(ballot, _)| *ballot < accepted.ballot) {
                    return Err(format!(
                        "durability: a promise reports {} before it is synced",
                        accepted.slot
                    ));
                }
            }
            Ok(())
        }
        Message::Learner(LearnerMessage::Accepted { ballot, slot }) => {
            let held = synced.accepted.get(slot).is_some_and(|(held, _)| held >= ballot)
                || *slot < synced.trimmed;
            let promised = synced.promised >= *ballot;
            (held && promised).then_some(()).ok_or_else(|| {
                format!("durability: a vote for {slot} under {ballot} was sent before its sync")
            })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::internal::{Promise, Record};
    use paxos_core::{Ballot, NodeId, Slot, Value};

    #[test]
    fn promises_and_votes_ahead_of_the_disk_are_detected() {
        let ballot = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
        let first = Slot(1);
        let page = Promise { ballot, first, next: None, trimmed: Slot(0), accepted: vec![] };
        let promise = Message::Proposer(ProposerMessage::Promise(page));
        let vote = Message::Learner(LearnerMessage::Accepted { ballot, slot: first });
        let mut synced = Recovered::default();
        assert!(check(&promise, &synced).is_err());
        assert!(check(&vote, &synced).is_err());
        synced.absorb(Record::Accepted { slot: first, ballot, value: Value::Noop });
        assert!(check(&promise, &synced).is_ok());
        assert!(check(&vote, &synced).is_ok());
    }
}
