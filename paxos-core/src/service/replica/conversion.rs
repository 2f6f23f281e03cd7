//! Gives the sessions, the keys, the pending entries and the time of a replica to another service.

use super::Replica;
use super::snapshot::ReplicaExtension;
use crate::cluster::membership::Configurations;
use crate::service::state_machine::StateMachine;

/// Returns the state of a replica in its newest version, and a replica of the service `New` with an
/// empty state. That replica is only fit for [`Replica::begin_cluster`].
pub fn change_service<Old: StateMachine, New: StateMachine>(
    mut old: Replica<Old>,
) -> (Old, Replica<New>) {
    let mut events = Vec::new();
    for to in old.version_in(old.next) + 1..=Old::VERSION {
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
