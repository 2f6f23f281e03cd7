//! Converts the state in a snapshot from format 2 to format 4.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::{KeyedReplies, VersionEnvelope};
use paxos_core::migrated::StoredPart;
use paxos_core::{
    Ballot, FrameworkVersion, Membership, RestoreError, SessionId, Slot, StateMachine, Time,
};
use serde::{Deserialize, Serialize};

use super::membership::OldMembership;
use super::service::MigratedService;

/// The result of [`Snapshots::state_of`](crate::log::Snapshots::state_of), converted if release
/// 24bdc03 wrote it.
pub(crate) fn current_state<S: StateMachine>(state: &[u8]) -> Result<Cow<'_, [u8]>, RestoreError> {
    convert(state, &MigratedService::of::<S>())
}

pub(super) fn convert<'a>(
    state: &'a [u8],
    service: &MigratedService,
) -> Result<Cow<'a, [u8]>, RestoreError> {
    let Some(VersionEnvelope { version: FrameworkVersion::V0, body, .. }) =
        VersionEnvelope::split(state)
    else {
        return Ok(Cow::Borrowed(state));
    };
    let old: OldSnapshot<'_> =
        postcard::from_bytes(body).map_err(|error| RestoreError(error.to_string()))?;
    // Old data does not name its service, so the only check is that the state decodes completely.
    let converted = old.convert(service).and_then(|new| postcard::to_stdvec(&new).ok());
    match converted.filter(|state| (service.verify_snapshot)(state).is_ok()) {
        Some(state) => Ok(Cow::Owned(state)),
        None => Err(RestoreError(format!(
            "the service {} cannot decode this state of release 24bdc03. Use the program of the \
             service that wrote it; if its types have changed, implement `StateMachine::migrate`",
            service.name
        ))),
    }
}

#[derive(Deserialize)]
struct OldSnapshot<'a> {
    applied: Slot,
    time: Time,
    leader: Ballot,
    sessions_opened: u64,
    _session_uses: u64,
    sessions: BTreeMap<SessionId, OldSession>,
    sessions_by_use: BTreeSet<(u64, SessionId)>,
    configurations: Vec<(Slot, OldMembership)>,
    machine: &'a [u8],
}

#[derive(Deserialize)]
struct OldSession {
    identity: String,
    _used: u64,
    used_at: Time,
    sequence: u64,
    hash: u64,
    reply: Vec<u8>,
}

/// Format 4. A node without a snapshot replays its log in that format too.
#[derive(Serialize)]
struct NewSnapshot {
    next: Slot,
    time: Time,
    leader: Ballot,
    sessions_opened: u64,
    /// In the order of their last use.
    sessions: Vec<NewSession>,
    keyed_replies: KeyedReplies,
    configurations: Vec<(Slot, Membership)>,
    machine: Vec<u8>,
}

#[derive(Serialize)]
struct NewSession {
    id: SessionId,
    identity: String,
    used_at: Time,
    sequence: u64,
    hash: u64,
    reply: Vec<u8>,
}

impl OldSnapshot<'_> {
    fn convert(mut self, service: &MigratedService) -> Option<NewSnapshot> {
        let sessions = self.sessions_by_use.into_iter().map(|(_, id)| {
            let OldSession { identity, used_at, sequence, hash, reply, .. } =
                self.sessions.remove(&id)?;
            let reply = match sequence {
                0 => reply,
                _ => (service.migrate)(StoredPart::Reply, &reply)?,
            };
            Some(NewSession { id, identity, used_at, sequence, hash, reply })
        });
        let memberships = self.configurations.into_iter();
        Some(NewSnapshot {
            next: Slot(self.applied.0.checked_add(1)?),
            time: self.time,
            leader: self.leader,
            sessions_opened: self.sessions_opened,
            sessions: sessions.collect::<Option<_>>()?,
            keyed_replies: KeyedReplies::default(),
            configurations: memberships
                .map(|(from, old)| (from, old.convert(service.name)))
                .collect(),
            machine: (service.migrate)(StoredPart::State, self.machine)?,
        })
    }
}
