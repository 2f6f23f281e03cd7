//! Gives the sessions, the keys, the pending entries and the time of a replica to another service.

use std::any::TypeId;

use super::Replica;
use super::snapshot::ReplicaExtension;
use crate::base::version::FrameworkVersion;
use crate::cluster::membership::Configurations;
use crate::encoding::Encoding;
use crate::service::state_machine::StateMachine;

/// Returns the state of a replica in its newest version, and a replica of the service `New` with an
/// empty state. That replica is only fit for [`Replica::begin_cluster`].
pub fn change_service<Old: StateMachine, New: StateMachine>(
    mut old: Replica<Old>,
) -> (Old, Replica<New>) {
    let mut events = Vec::new();
    for to in old.version_in(old.next) + 1..=Old::VERSION {
        // The hook runs for the new cluster, so it may schedule messages.
        old.framework = FrameworkVersion::LATEST;
        old.call_upgrade(old.next, to, &mut events);
    }
    let membership = old.configurations.newest().1.clone().with_service(New::NAME, New::VERSION);
    let new = Replica {
        sessions: old.sessions,
        keyed_replies: old.keyed_replies,
        keys: old.keys,
        pending: old.pending,
        framework: old.framework,
        next: old.next,
        stamp: old.stamp,
        lineage: old.lineage,
        extension: ReplicaExtension { types: None, ..old.extension },
        ..Replica::new(Configurations::genesis(membership))
    };
    (old.machine, new)
}

/// Whether each message that `Old` has scheduled means the same to `New`. The caller checks the
/// names of two actors.
pub fn keeps_messages<Old: StateMachine, New: StateMachine>(replica: &Replica<New>) -> bool {
    let are_actors = Old::ACTOR.is_some() && New::ACTOR.is_some();
    let has_names = |content: &[u8]| are_actors && !Encoding::of(content).is_compact();
    TypeId::of::<Old::Command>() == TypeId::of::<New::Command>()
        || replica.pending.messages().all(|message| has_names(&message.content))
}
