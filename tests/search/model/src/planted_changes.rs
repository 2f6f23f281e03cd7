//! Planted bugs in membership changes.

use paxos_core::{AcceptorMessage, Effect, Input, LearnerMessage, Message, RoleKind, Slot, Value};
use serde_json::{Value as Json, json};

use super::bug::Bug;
use super::node::Node;
use paxos_checkers::role_state::{JsonState, edit};

/// Phase 1 asks only the acceptors that govern the first open slot. Once they have promised, the
/// leader assumes that the acceptors of the newest membership have promised too.
pub(super) struct PromisedOnce;

impl Bug for PromisedOnce {
    fn handled(&self, _kind: RoleKind, _before: &Node, after: &mut Node) {
        let (Some(learner), Some(proposer)) = (&after.learner, &mut after.proposer) else { return };
        if proposer.leads() {
            let acceptors: Vec<_> =
                learner.configurations().newest().1.quorums.acceptors().collect();
            edit(proposer, |state| {
                for acceptor in acceptors {
                    let promises = &mut state["leadership"]["promises"];
                    promises[acceptor.0.to_string()] = Json::Null;
                }
            });
        }
    }
}

/// The window limits the number of open slots instead of their distance from the first one.
pub(super) struct CountsOpenSlots;

impl Bug for CountsOpenSlots {
    fn handled(&self, _kind: RoleKind, _before: &Node, after: &mut Node) {
        let (Some(learner), Some(proposer)) = (&mut after.learner, &mut after.proposer) else {
            return;
        };
        let next = learner.next();
        let mut closed = 0;
        edit(learner, |state| {
            let ahead = state["ahead"].as_object().into_iter().flatten();
            closed = ahead.filter(|(_, candidate)| !candidate["chosen"].is_null()).count();
        });
        if closed > 0 {
            edit(proposer, |state| state["next"] = json!(next.plus(closed as u64)));
        }
    }
}

/// A learner counts the votes for all slots by the first membership.
pub(super) struct CountsByFirstMembership;

impl Bug for CountsByFirstMembership {
    fn handled(&self, _kind: RoleKind, before: &Node, after: &mut Node) {
        let (Some(was), Some(is)) = (&before.learner, &mut after.learner) else { return };
        if was.configurations() != is.configurations() {
            edit(is, |state| state["configurations"] = json!(was.configurations()));
        }
    }
}

/// A membership change takes effect as soon as it is known.
pub(super) struct TakesEffectAtOnce;

impl Bug for TakesEffectAtOnce {
    fn handled(&self, _kind: RoleKind, _before: &Node, after: &mut Node) {
        let (Some(learner), Some(proposer)) = (&mut after.learner, &mut after.proposer) else {
            return;
        };
        let next = learner.next();
        let take_effect = |state: &mut Json| {
            let known = state["configurations"].as_array_mut();
            if let Some(newest) = known.and_then(|known| known.last_mut())
                && newest[0].as_u64() > Some(next.0)
            {
                newest[0] = json!(next);
            }
        };
        edit(learner, take_effect);
        edit(proposer, take_effect);
    }
}

/// A membership change is valid whatever membership it is based on.
pub(super) struct AnyBase;

impl Bug for AnyBase {
    fn inputs(&self, kind: RoleKind, mut input: Input) -> Vec<Input> {
        let Input::Message(_, message) = &mut input else { return vec![input] };
        let received = match message {
            Message::Acceptor(AcceptorMessage::Accept { slot, value, .. }) => Some((slot, value)),
            Message::Learner(LearnerMessage::Chosen { slot, value: Some(value), .. }) => {
                Some((slot, value))
            }
            _ => None,
        };
        // The window is one slot and every slot contains a change, so the newest membership always
        // governs from the current slot on. A change based on its own slot therefore seems valid.
        if let (Some((slot, Value::Reconfigure(change))), RoleKind::Learner) = (received, kind) {
            change.base = *slot;
        }
        vec![input]
    }
}

/// A read waits only for the slots of the confirmation round that it was sent with, even if a
/// quorum has confirmed a later round.
pub(super) struct ReadsUseTheirOwnRound;

impl Bug for ReadsUseTheirOwnRound {
    fn effects(&self, _kind: RoleKind, before: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        for effect in &mut effects {
            if let Effect::ReadReady { ticket, next, .. } = effect {
                let state = before.proposer.as_ref().map(JsonState::to_json).unwrap_or_default();
                let open = state["leadership"]["rounds"]["open"].as_object().into_iter().flatten();
                let carries = |round: &&Json| {
                    round["reads"].as_array().is_some_and(|reads| reads.contains(&json!(ticket)))
                };
                let round = open.map(|(_, round)| round).find(carries);
                *next = round.and_then(|round| round["next"].as_u64()).map_or(*next, Slot);
            }
        }
        effects
    }
}
