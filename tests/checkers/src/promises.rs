//! A page of a promise hides no vote.

use paxos_core::{Ballot, Message, ProposerMessage, Slot};

/// Checks a message against synced votes of its sender. They may be newer than the message.
///
/// # Errors
/// A description of the violation.
pub fn check(message: &Message, votes: impl Iterator<Item = (Slot, Ballot)>) -> Result<(), String> {
    let Message::Proposer(ProposerMessage::Promise(page)) = message else { return Ok(()) };
    let promised = page.ballot;
    if let Some(later) = page.accepted.iter().find(|vote| vote.ballot > promised) {
        return Err(format!("promises: a page for {promised} has a later vote in {}", later.slot));
    }
    let slots = page.first.max(page.trimmed)..page.next.unwrap_or(Slot(u64::MAX));
    for (slot, ballot) in votes.filter(|(slot, ballot)| slots.contains(slot) && *ballot < promised)
    {
        if !page.accepted.iter().any(|vote| vote.slot == slot && vote.ballot >= ballot) {
            return Err(format!("promises: a page for {promised} lacks {ballot} in {slot}"));
        }
    }
    Ok(())
}
