//! Planted bugs in trims, snapshot transfers and removals.

use paxos_core::internal::{Record, Restored};
use paxos_core::{
    Ballot, Effect, Envelope, LearnerMessage, LocalMessage, Message, RoleKind, Slot, Time,
};
use serde_json::json;

use crate::bug::Bug;
use crate::node::Node;
use paxos_checkers::role_state::edit;

/// An acceptor restarts without its trim point and the votes below it, and does not trim again.
pub(crate) struct ForgetsTrim;

impl Bug for ForgetsTrim {
    fn effects(&self, _kind: RoleKind, before: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        let allows_trim = |effect: &Effect| {
            let Effect::Send(Envelope { message, .. }) = effect else { return false };
            matches!(message, Message::Local(LocalMessage::SnapshotsDurable { .. }))
        };
        effects.retain(|effect| before.incarnation == 1 || !allows_trim(effect));
        effects
    }

    fn restarts(&self, incarnation: u64, records: Vec<Record>) -> (u64, Vec<Record>) {
        let trims = records.iter().filter_map(|record| match record {
            Record::Trimmed(below) => Some(*below),
            _ => None,
        });
        let below = trims.max().unwrap_or_default();
        let read = |record| match record {
            Record::Accepted { slot, ballot, .. } if slot < below => Some(Record::Promised(ballot)),
            Record::Trimmed(_) => None,
            other => Some(other),
        };
        (incarnation, records.into_iter().filter_map(read).collect())
    }
}

/// A node sends a further message to its own roles after each matching one.
pub(crate) struct AddsLocal(pub(crate) fn(&LocalMessage) -> Option<LocalMessage>);

impl AddsLocal {
    /// A replica trims the slots that it has applied, before a snapshot contains them.
    pub(crate) const TRIMS_APPLIED: Self = AddsLocal(|message| match *message {
        LocalMessage::Advanced { next, .. } => {
            Some(LocalMessage::SnapshotsDurable { end: next, oldest: next, checksum: 0 })
        }
        _ => None,
    });

    /// The snapshot of the leader alone allows witnesses to trim.
    pub(crate) const ONE_SNAPSHOT_IS_ENOUGH: Self = AddsLocal(|message| match *message {
        LocalMessage::SnapshotsDurable { end, .. } => {
            Some(LocalMessage::TrimAllowed { below: end })
        }
        _ => None,
    });
}

impl Bug for AddsLocal {
    fn effects(&self, _kind: RoleKind, before: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        let added = effects.iter().filter_map(|effect| match effect {
            Effect::Send(Envelope { message: Message::Local(message), .. }) => self.0(message),
            _ => None,
        });
        let added: Vec<_> = added.map(|message| Envelope::local(before.me, message)).collect();
        effects.extend(added.into_iter().map(Effect::Send));
        effects
    }
}

/// A learner continues after a snapshot as soon as its first chunk is written.
pub(crate) struct RestoresEarly;

impl Bug for RestoresEarly {
    fn effects(&self, _kind: RoleKind, before: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        if let (Some(Effect::WriteChunk { snapshot, .. }), Some(learner)) =
            (effects.first(), &before.learner)
        {
            let configurations = learner.configurations().clone();
            let restored = Restored { next: snapshot.end, clock: Time(0), configurations };
            effects
                .push(Effect::Send(Envelope::local(before.me, LocalMessage::Restored(restored))));
        }
        effects
    }
}

/// A learner that has trimmed the requested slots sends the values of later slots in their place.
pub(crate) struct FillsWithLaterValues;

impl Bug for FillsWithLaterValues {
    fn effects(&self, _kind: RoleKind, before: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        let Some(learner) = &before.learner else { return effects };
        let ballot = Ballot { round: 1, node: before.me, incarnation: 1 };
        for effect in &mut effects {
            if let Effect::Send(Envelope { message: Message::Learner(fill), .. }) = effect
                && let LearnerMessage::Fill { first, chosen, snapshot, .. } = fill
                && snapshot.take().is_some()
            {
                *first = Slot::FIRST;
                chosen.extend(learner.chosen(*first).map(|(_, value)| (ballot, value.clone())));
            }
        }
        effects
    }
}

/// A learner keeps its memberships when it continues after a fetched snapshot.
pub(crate) struct KeepsMemberships;

impl Bug for KeepsMemberships {
    fn handled(&self, _kind: RoleKind, before: &Node, after: &mut Node) {
        let (Some(was), Some(is)) = (&before.learner, &mut after.learner) else { return };
        if is.next() > was.next() && is.chosen(Slot::FIRST).next().is_none() {
            edit(is, |state| state["configurations"] = json!(was.configurations()));
        }
    }
}

/// A removal completes as soon as the node that reports it has a snapshot of the earlier slots.
pub(crate) struct SettlesAlone;

impl Bug for SettlesAlone {
    fn handled(&self, _kind: RoleKind, _before: &Node, after: &mut Node) {
        let (Some(learner), Some(store)) = (&mut after.learner, &after.store) else { return };
        let from = learner.configurations().newest().0;
        if !learner.membership_status().settled && store.snapshot_end() >= from {
            edit(learner, |state| state["settled"] = json!(from));
        }
    }
}
