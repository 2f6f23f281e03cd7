//! No proposal is beyond the window. The window ends `alpha` slots after the first slot that is not
//! known to be chosen. It limits the distance, not the number of open slots.

use paxos_core::{AcceptorMessage, Envelope, Message, Slot};

/// Checks a message of a node that has applied every slot below `next`.
///
/// # Errors
/// A description of the violation.
pub fn check(envelope: &Envelope, next: Slot, alpha: u64) -> Result<(), String> {
    let Message::Acceptor(AcceptorMessage::Accept { slot, .. }) = &envelope.message else {
        return Ok(());
    };
    let end = next.plus(alpha);
    if *slot < end {
        return Ok(());
    }
    Err(format!("window: {} proposes {slot}, but its window ends before {end}", envelope.from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::{Ballot, NodeId, Value};

    #[test]
    fn a_proposal_beyond_the_window_is_detected() {
        let node = NodeId(1);
        let accept = |slot| {
            let ballot = Ballot { round: 1, node, incarnation: 1 };
            let accept = AcceptorMessage::Accept { ballot, slot: Slot(slot), value: Value::Noop };
            Envelope { from: node, to: NodeId(2), message: Message::Acceptor(accept) }
        };
        assert!(check(&accept(9), Slot(6), 4).is_ok());
        assert!(check(&accept(10), Slot(6), 4).is_err());
    }
}
