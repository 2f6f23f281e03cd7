//! Functions that plant a bug in one part of every node.

pub(super) use paxos_checkers::role_state::edit;
use paxos_core::internal::{
    Applied, Readings, Replica, Undecodable, Upkeep, UpkeepEffect, UpkeepInput,
};
use paxos_core::{
    Acceptor, Effect, Input, Learner, LocalMessage, Membership, Message, NodeId, Proposer, Role,
    RoleKind, Slot, Time, Value,
};

use crate::simulation::{AnyRole, Comparison, PlantedBug, Services};

/// The node, time and membership in which a role handles an input.
#[derive(Debug)]
pub(super) struct RoleContext<'a> {
    pub(super) me: NodeId,
    pub(super) now: Time,
    pub(super) membership: &'a Membership,
}

/// A bug in the roles: `handle` replaces the method of the same name.
struct RoleBug<F> {
    membership: Option<Membership>,
    handle: F,
}

impl<F> PlantedBug for RoleBug<F>
where
    F: FnMut(&RoleContext<'_>, &mut AnyRole<'_>, Input, &mut Vec<Effect>),
{
    fn on_start(&mut self, membership: &Membership) {
        self.membership = Some(membership.clone());
    }

    fn handle(
        &mut self,
        me: NodeId,
        role: &mut AnyRole<'_>,
        now: Time,
        input: Input,
        out: &mut Vec<Effect>,
    ) {
        let membership = self.membership.as_ref().expect("a run begins with a membership");
        (self.handle)(&RoleContext { me, now, membership }, role, input, out);
    }
}

/// Replaces `handle` of every role.
pub(super) fn roles(
    handle: impl FnMut(&RoleContext<'_>, &mut AnyRole<'_>, Input, &mut Vec<Effect>) + 'static,
) -> Box<dyn PlantedBug> {
    Box::new(RoleBug { membership: None, handle })
}

/// Replaces `handle` of the acceptors.
pub(super) fn acceptors(
    mut handle: impl FnMut(&RoleContext<'_>, &mut Acceptor, Input, &mut Vec<Effect>) + 'static,
) -> Box<dyn PlantedBug> {
    roles(move |context, role, input, out| match role {
        AnyRole::Acceptor(acceptor) => handle(context, acceptor, input, out),
        role => role.handle(context.now, input, out),
    })
}

/// Replaces `handle` of the proposers.
pub(super) fn proposers(
    mut handle: impl FnMut(&RoleContext<'_>, &mut Proposer, Input, &mut Vec<Effect>) + 'static,
) -> Box<dyn PlantedBug> {
    roles(move |context, role, input, out| match role {
        AnyRole::Proposer(proposer) => handle(context, proposer, input, out),
        role => role.handle(context.now, input, out),
    })
}

/// Replaces `handle` of the learners.
pub(super) fn learners(
    mut handle: impl FnMut(&RoleContext<'_>, &mut Learner, Input, &mut Vec<Effect>) + 'static,
) -> Box<dyn PlantedBug> {
    roles(move |context, role, input, out| match role {
        AnyRole::Learner(learner) => handle(context, learner, input, out),
        role => role.handle(context.now, input, out),
    })
}

/// Changes or removes effects of every role.
pub(super) fn effects(
    mut change: impl FnMut(&RoleContext<'_>, Effect) -> Vec<Effect> + 'static,
) -> Box<dyn PlantedBug> {
    roles(move |context, role, input, out| {
        let mut effects = Vec::new();
        role.handle(context.now, input, &mut effects);
        out.extend(effects.into_iter().flat_map(|effect| change(context, effect)));
    })
}

/// Changes the messages that roles send without a sync.
pub(super) fn sent(change: fn(&mut Message)) -> Box<dyn PlantedBug> {
    effects(move |_, mut effect| {
        if let Effect::Send(envelope) = &mut effect {
            change(&mut envelope.message);
        }
        vec![effect]
    })
}

/// Roles of one kind ignore the local messages that match.
pub(super) fn ignoring(kind: RoleKind, matches: fn(&LocalMessage) -> bool) -> Box<dyn PlantedBug> {
    roles(move |context, role, input, out| match &input {
        Input::Message(_, Message::Local(message)) if role.kind() == kind && matches(message) => {}
        _ => role.handle(context.now, input, out),
    })
}

/// A bug between the upkeep of every node and its driver. The function passes on the input.
pub(super) fn upkeeps(
    handle: impl FnMut(&mut Upkeep, Readings, UpkeepInput, &mut Vec<UpkeepEffect>) + 'static,
) -> Box<dyn PlantedBug> {
    Box::new(UpkeepBug(handle))
}

struct UpkeepBug<F>(F);

impl<F> PlantedBug for UpkeepBug<F>
where
    F: FnMut(&mut Upkeep, Readings, UpkeepInput, &mut Vec<UpkeepEffect>),
{
    fn upkeep(
        &mut self,
        upkeep: &mut Upkeep,
        readings: Readings,
        input: UpkeepInput,
        out: &mut Vec<UpkeepEffect>,
    ) {
        (self.0)(upkeep, readings, input, out);
    }
}

/// Replaces `apply` of the replicas.
pub(super) fn replicas(
    comparison: Comparison,
    apply: impl FnMut(NodeId, &mut Replica<Services>, Slot, &Value) -> Outcome + 'static,
) -> Box<dyn PlantedBug> {
    Box::new(ReplicaBug(comparison, apply))
}

type Outcome = Result<Applied, Undecodable>;

struct ReplicaBug<F>(Comparison, F);

impl<F: FnMut(NodeId, &mut Replica<Services>, Slot, &Value) -> Outcome> PlantedBug
    for ReplicaBug<F>
{
    fn comparison(&self) -> Comparison {
        self.0
    }

    fn apply(
        &mut self,
        node: NodeId,
        replica: &mut Replica<Services>,
        slot: Slot,
        value: &Value,
    ) -> Outcome {
        (self.1)(node, replica, slot, value)
    }
}
